//! The handle's methods for marks and claims. A drive's *mark* is a counter that both the drive and
//! the database record, to detect that either was rolled back. The *claim* says whether the drives
//! belong to this database. The *epoch* rises each time the metadata is restored or moved to
//! another database. See [`crate::cluster::marks`].

use std::sync::atomic::Ordering;

use holdfast_macros::boxed;

use super::queries;
use crate::cluster::marks::MarkRecords;
use crate::cluster::marks::commands::decide_claim;
use crate::error::Result;
use crate::handle::{Metadata, run_command, run_query};

/// Marks.
impl Metadata {
    /// The epoch and the records of all drives; `None` before [`Metadata::ensure_epoch_id`].
    #[boxed]
    pub async fn mark_records(&self) -> Result<Option<MarkRecords>> {
        // The flag says that an asynchronous PostgreSQL standby was promoted, which may have lost
        // commits. Such a promotion causes a hold, during which S3 requests are refused. The flag
        // is cleared only if it was set before the query, because only then is the query sure to
        // see the hold.
        let promoted_flag = self.found_promoted().filter(|it| it.load(Ordering::SeqCst));
        let records = run_query!(self.reader, queries::records())?;
        *self.inner.hold.write() = records.as_ref().and_then(|it| it.hold);
        if let Some(promoted_flag) = promoted_flag {
            promoted_flag.store(false, Ordering::SeqCst);
        }
        Ok(records)
    }

    /// Begins a new epoch with this number. Returns false, without a change, if the claim has
    /// changed since `expected`.
    #[boxed]
    pub async fn grant_claim(&self, expected: &MarkRecords, number: u64) -> Result<bool> {
        self.decide_claim(expected, Some(number)).await
    }

    /// Records that the drives belong to another database. Returns false, without a change, if the
    /// claim has changed since `expected`.
    #[boxed]
    pub async fn refuse_claim(&self, expected: &MarkRecords) -> Result<bool> {
        self.decide_claim(expected, None).await
    }

    async fn decide_claim(&self, expected: &MarkRecords, granted: Option<u64>) -> Result<bool> {
        let epoch = expected.epoch;
        let claim = expected.claim;
        run_command!(self, decide_claim(epoch, claim, granted))
    }
}
