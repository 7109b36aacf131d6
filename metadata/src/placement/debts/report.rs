//! Records the debts (pending repairs) that readers and workers report.

use std::collections::BTreeMap;

use holdfast_macros::boxed;

use crate::command::ReportDebts;
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::placement::{debts, placements};
use crate::sql::Tx;

/// Records each debt whose blob is live and whose placement (the record of the blob's drives) still
/// has the fragment on the reported drive. A fragment that has moved since needs no repair. The
/// blob and its placement stay locked until the debt is inserted. Otherwise the blob could be
/// deleted in between, and the debt would stay forever.
#[boxed]
impl Apply for ReportDebts {
    type Outcome = ();

    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let blobs = self.debts.iter().map(|it| it.fragment.blob).collect();
        let locked = placements::lock_all(tx, blobs).await?;
        let mut valid = BTreeMap::new();
        for debt in &self.debts {
            let (id, drive) = (&debt.fragment, tx.drives().stored_number(debt.drive)?);
            let drives = locked.drives(id.blob, &id.region, id.generation);
            if drives.and_then(|it| placements::number_at(it, id.index)) == Some(drive) {
                valid.entry(id).or_insert((drive, debt.kind));
            }
        }
        debts::insert_all(tx, &valid).await
    }
}
