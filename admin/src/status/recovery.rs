//! The recovery points of PostgreSQL's journal, as the status and the metrics show them.

use std::collections::BTreeSet;

use holdfast_admin_api::status::cluster::RecoveryPointView;

use crate::findings::facts::Facts;

impl Facts {
    /// Of each region that has drives. Empty with SQLite, and while the database does not answer.
    pub(crate) fn recovery_points(&self) -> Vec<RecoveryPointView> {
        let (Some(_), Ok(records)) = (&self.database, &self.records) else {
            return Vec::new();
        };
        let regions = BTreeSet::from_iter(self.drives.iter().map(|it| &it.region));
        let views = regions.into_iter().map(|region| {
            let journal = records
                .journals
                .iter()
                .find(|it| it.region == *region && !self.is_offline(region));
            RecoveryPointView {
                region: region.to_string(),
                age_ms: journal.and_then(|it| it.recovery_point().age_ms),
            }
        });
        views.collect()
    }
}
