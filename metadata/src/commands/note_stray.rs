//! A fragment was found on a drive that no placement names with it: what it is, decided under the
//! blob's lock, and a durable note of it that begins its quarantine.
//!
//! An id that has no row is condemned in the very table whose primary key a publish inserts, so
//! that exactly one of the two can win. What is noted is deleted by nobody before its quarantine is
//! over, and then only after [`super::strays::JudgeStrays`] has asked all of this again.

use async_trait::async_trait;
use holdfast_types::mutant::{self, Mutant};

use crate::commands::Apply;
use crate::drive_numbers::UnknownNumber;
use crate::error::{MetadataError, Result};
use crate::inventory::{FoundVerdict, NoteFound};
use crate::queries::horizon;
use crate::sql::Tx;
use crate::tables::{blobs, placements, strays};

#[async_trait]
impl Apply for NoteFound {
    type Outcome = FoundVerdict;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<FoundVerdict> {
        let found = &self.found;
        if horizon::reconcile_pending(tx).await?.is_some() {
            // It may be of an object that is newer than the backup: an operator decides first.
            return Ok(FoundVerdict::Surplus { elsewhere: None });
        }
        let fragment = &found.fragment;
        let number = tx.drives().stored_number(Some(found.drive))?;
        let mut state = blobs::lock(tx, &fragment.blob).await?;
        if state.is_none()
            && !mutant::active(Mutant::SkipCondemn)
            && !blobs::condemn_unknown(tx, &fragment.blob).await?
        {
            // It was published a moment ago.
            state = blobs::lock(tx, &fragment.blob).await?;
        }
        let placed = placements::drive_of(tx, fragment).await?;
        let (verdict, is_new) = match (state.as_deref(), placed) {
            (_, Some(placed)) if placed == number => return Ok(FoundVerdict::Placed),
            // A generation that a re-encode has left behind never comes back.
            (Some("live"), None) if placements::is_past(tx, fragment).await? => {
                (FoundVerdict::Noted, self.note(tx, number).await?)
            }
            // A re-encode has noted what it writes before it does: what is of a later generation and
            // not noted was written after a backup that was restored since.
            (Some("live"), None) if placements::raise_last_generation(tx, fragment).await? => {
                (FoundVerdict::Noted, self.note(tx, number).await?)
            }
            (Some("live"), placed) => {
                let elsewhere = match placed {
                    None | Some(0) => None,
                    Some(other) => tx.drives().drive(other).map_err(|UnknownNumber(number)| {
                        MetadataError::Corrupt(format!("there is no drive number {number}"))
                    })?,
                };
                // Of a live blob only what another drive has for certain is one too many.
                if elsewhere.is_none() || elsewhere != self.seen_on {
                    return Ok(FoundVerdict::Surplus { elsewhere });
                }
                (FoundVerdict::Noted, self.note(tx, number).await?)
            }
            _ => (FoundVerdict::Noted, self.note(tx, number).await?),
        };
        Ok(if is_new { verdict } else { FoundVerdict::Known })
    }
}

impl NoteFound {
    /// Whether there was no note of it yet.
    async fn note(&self, tx: &mut Tx<'_>, number: u32) -> Result<bool> {
        let not_before_ms = tx.now_ms().saturating_add(self.quarantine_ms);
        strays::note_found(tx, number, &self.found.fragment, not_before_ms).await
    }
}
