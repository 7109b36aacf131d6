//! A stray is doomed under its blob's lock before it is deleted, so that a repair and a sweep can't
//! both have it.

use async_trait::async_trait;
use holdfast_types::mark::Mark;
use holdfast_types::mutant::{self, Mutant};

use crate::commands::Apply;
use crate::error::MetadataError;
use crate::queries::{horizon, marks};
use crate::repair::{Stray, StrayVerdict};
use crate::sql::Tx;
use crate::tables::{blobs, debts, placements, strays};

/// Asks whether a stray may be deleted from a drive that has this mark.
pub(crate) struct JudgeStray(pub(crate) Stray, pub(crate) Option<Mark>);

/// Says that a doomed stray is gone from its drive.
pub(crate) struct ForgetStray(pub(crate) Stray);

#[async_trait]
impl Apply for JudgeStray {
    type Outcome = StrayVerdict;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<StrayVerdict, MetadataError> {
        let Stray { drive, fragment } = &self.0;
        if let Some(mark) = self.1
            && !marks::is_current(tx, *drive, mark).await?
        {
            return Ok(StrayVerdict::Kept);
        }
        let number = tx.drives().stored_number(Some(*drive))?;
        let state = blobs::lock(tx, &fragment.blob).await?;
        // An id whose row has expired is condemned again, so that nobody can publish it now.
        if state.is_none() && !blobs::condemn_unknown(tx, &fragment.blob).await? {
            return Ok(StrayVerdict::Kept);
        }
        let is_live = state.as_deref() == Some("live");
        let placed = placements::drive_of(tx, fragment).await?;
        // Of a blob that is not live, or a generation that is past, nothing is needed. (A stray
        // is recorded only for a blob that was published or condemned, and a dead or condemned id
        // never lives.)
        if let (true, Some(placed)) = (is_live, placed) {
            if placed == number {
                strays::forget_placed(tx, number, fragment).await?;
                return Ok(StrayVerdict::Placed);
            }
            // While the fragment is owed, this may be the only one there is.
            let owed = debts::meant_for(tx, fragment).await?;
            let is_nowhere = placed == 0;
            if (owed.is_some() || is_nowhere) && !mutant::active(Mutant::IgnoreOwed) {
                return Ok(StrayVerdict::Kept);
            }
        }
        // A generation before a re-encode, or after a backup that was restored: while anything of the
        // one that is known is missing, it may be all that there is of the blob.
        if is_live && debts::is_other_generation_owed(tx, fragment).await? {
            return Ok(StrayVerdict::Kept);
        }
        let due_ms = horizon::due_ms(tx).await?;
        if due_ms == horizon::NOTHING {
            return Ok(StrayVerdict::Kept);
        }
        let due_ms = if mutant::active(Mutant::IgnoreIntents) {
            u64::MAX >> 1
        } else {
            due_ms
        };
        Ok(if strays::doom(tx, number, fragment, due_ms).await? {
            StrayVerdict::Doomed
        } else {
            StrayVerdict::Kept
        })
    }
}

#[async_trait]
impl Apply for ForgetStray {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(), MetadataError> {
        let number = tx.drives().stored_number(Some(self.0.drive))?;
        strays::forget_deleted(tx, number, &self.0.fragment).await
    }
}
