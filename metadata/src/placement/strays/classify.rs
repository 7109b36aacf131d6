//! Classifies a fragment that was found on a drive where no placement expects it, and records it as
//! a stray. The decision is made under the blob's lock, and the record starts the fragment's
//! quarantine.
//!
//! A *placement* records which drives hold a blob's fragments. A *stray* is a row that schedules an
//! unused fragment for deletion, and its *quarantine* is the waiting time until then. To *condemn*
//! a blob id is to make sure that no write can ever publish it.
//!
//! A blob id that has no row is condemned by inserting it into `blobs`, where a write would also
//! insert it. The primary key lets exactly one of the two inserts succeed. A recorded fragment is
//! not deleted before its quarantine ends, and even then only after
//! [`super::deletion::CheckStrays`] has repeated these checks.

use holdfast_macros::boxed;
use holdfast_types::mutant::{self, Mutant};

use crate::cleanup::horizon;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::placement::drive_numbers::UnknownNumber;
use crate::placement::{blobs, placements, strays};
use crate::repair::inventory::{ClassifyFragment, FragmentClass};
use crate::sql::Tx;

#[boxed]
impl Apply for ClassifyFragment {
    type Outcome = FragmentClass;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<FragmentClass> {
        let found = &self.found;
        if horizon::reconcile_pending(tx).await?.is_some() {
            // The metadata was restored from a backup, and the fragment may belong to an object
            // that was written after that backup. Record nothing until an operator has confirmed
            // the restore.
            return Ok(FragmentClass::Surplus { elsewhere: None });
        }
        let fragment = &found.fragment;
        let drive_number = tx.drives().stored_number(Some(found.drive))?;
        let mut state = blobs::lock(tx, &fragment.blob).await?;
        if state.is_none()
            && !mutant::active(Mutant::SkipCondemn)
            && !blobs::condemn_unknown(tx, &fragment.blob).await?
        {
            // The blob was published a moment ago.
            state = blobs::lock(tx, &fragment.blob).await?;
        }
        let placed = placements::drive_of(tx, fragment).await?;
        let (decision, is_new) = match (state.as_deref(), placed) {
            (_, Some(placed)) if placed == drive_number => return Ok(FragmentClass::Placed),
            // A generation that a re-encode has replaced is never used again.
            (Some("live"), None) if placements::is_superseded(tx, fragment).await? => (
                FragmentClass::NewStray,
                self.record_stray(tx, drive_number).await?,
            ),
            // A re-encode records its fragments before it writes them. An unrecorded fragment of a
            // later generation was therefore written after a backup that has since been restored.
            (Some("live"), None) if placements::raise_last_generation(tx, fragment).await? => (
                FragmentClass::NewStray,
                self.record_stray(tx, drive_number).await?,
            ),
            (Some("live"), placed) => {
                let elsewhere = match placed {
                    None | Some(0) => None,
                    Some(other) => {
                        tx.drives()
                            .drive(other)
                            .map_err(|UnknownNumber(drive_number)| {
                                MetadataError::Corrupt(format!(
                                    "there is no drive number {drive_number}"
                                ))
                            })?
                    }
                };
                // This may be the only copy of a live blob's fragment. It becomes a stray only if
                // the caller has just seen another copy on the drive that the placement names.
                if elsewhere.is_none() || elsewhere != self.seen_on {
                    return Ok(FragmentClass::Surplus { elsewhere });
                }
                (
                    FragmentClass::NewStray,
                    self.record_stray(tx, drive_number).await?,
                )
            }
            _ => (
                FragmentClass::NewStray,
                self.record_stray(tx, drive_number).await?,
            ),
        };
        Ok(if is_new {
            decision
        } else {
            FragmentClass::Known
        })
    }
}

impl ClassifyFragment {
    /// Records the fragment as a stray. Returns whether the record is new.
    async fn record_stray(&self, tx: &mut Tx<'_>, drive_number: u32) -> Result<bool> {
        let not_before_ms = tx.now_ms().saturating_add(self.quarantine_ms);
        strays::record_found_fragment(tx, drive_number, &self.found.fragment, not_before_ms).await
    }
}
