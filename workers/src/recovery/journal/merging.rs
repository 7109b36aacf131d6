//! Replaces *runs* (series of consecutive small files) of the metadata journal by merged files on
//! the drives. The journal's maintenance worker calls this.

use std::io;

use holdfast_metadata::recovery::row_journal::{JournalError, MergedFile, Run, Survey};
use holdfast_types::DriveId;

use super::JournalDrives;
use super::holders::{can_store_journal, choose, has_enough_copies};

/// Minimum age for merging. A recovery can stop only at the end of a file, so recent files stay
/// separate: a recent mistake can then be undone to within seconds.
pub(super) const MERGE_AGE_MS: u64 = 3 * 3_600_000;

impl JournalDrives {
    /// Merges a run of files. Deletes the originals only after all copies of their replacement were
    /// read back. Any originals that remain are no longer part of the journal, and the maintenance
    /// worker deletes them.
    pub(super) async fn merge(&self, mut run: Run, survey: &Survey) -> Result<(), JournalError> {
        let (copies, drives) = (self.wanted_copies().await?, self.drives.drives());
        let writable = Vec::from_iter(drives.iter().filter(|it| can_store_journal(it)));
        while let Some(merged) = run.merge_next(&*self.files, survey).await? {
            let holders = choose(
                Vec::new(),
                &writable,
                &survey.files[&merged.replaces[0]],
                copies,
            );
            if !has_enough_copies(&holders, &drives) {
                return Err(io::Error::other("too few nodes or drives are writable").into());
            }
            for drive in holders {
                self.store_merged(drive.id, &merged).await?;
            }
            for name in merged.replaces.iter().rev() {
                for &drive in &survey.files[name] {
                    self.files.remove(drive, &name.to_string()).await?;
                }
            }
        }
        Ok(())
    }

    async fn store_merged(&self, drive: DriveId, merged: &MergedFile) -> io::Result<()> {
        let name = merged.name.to_string();
        self.files
            .write(drive, &name, merged.content.clone())
            .await?;
        if self.files.read(drive, &name).await? == merged.content {
            return Ok(());
        }
        self.files.remove(drive, &name).await?;
        Err(io::Error::other(format!(
            "drive {drive} returned other bytes than were written"
        )))
    }
}

#[cfg(test)]
mod tests;
