//! The recovery points and drill results of each region, as the status and the metrics show them.
//!
//! The *journal* is a continuous backup of the metadata on the drives. The *recovery point* is the
//! time up to which the journal is complete. A *drill* rehearses a recovery from the journal, one
//! range of tables at a time.

use std::collections::BTreeSet;

use holdfast_admin_api::status::cluster::{DrillView, RecoveryPointView};
use holdfast_admin_api::units::count;
use holdfast_metadata::recovery::drill::DrillPass;

use crate::findings::facts::Facts;

impl Facts {
    /// Returns the drill results of each region that has drives. Empty while the database does not
    /// respond.
    pub(crate) fn drills(&self) -> Vec<DrillView> {
        let Ok(records) = &self.records else {
            return Vec::new();
        };
        let regions = BTreeSet::from_iter(self.drives.iter().map(|it| it.region.as_str()));
        let views = regions.into_iter().map(|region| {
            let record = records.drills.get(region).cloned().unwrap_or_default();
            DrillView {
                region: region.to_owned(),
                passed_ms: record.passed.as_ref().map(|it| it.at_ms),
                covered: record.passed.as_ref().map(covered),
                completed_ms: record.completed_ms,
                failure: record.failure.map(|it| it.cause),
            }
        });
        views.collect()
    }

    /// Returns the recovery point of each region that has drives. Empty with SQLite, and while the
    /// database does not respond.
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

/// Describes the rows that a drill has checked.
fn covered(pass: &DrillPass) -> String {
    let rows = count(pass.rows, "row");
    let range = match (pass.from_table.as_deref(), pass.to_table()) {
        (None, None) => "all tables".to_owned(),
        (None, Some(to)) => format!("the first range, up to table {to}"),
        (Some(from), Some(to)) => format!("the range from table {from} to {to}"),
        (Some(from), None) => format!("the last range, from table {from}"),
    };
    match pass.changed_rows {
        0 => format!("{rows} in {range}"),
        changed => format!("{rows} in {range}, without {changed} that changed meanwhile"),
    }
}
