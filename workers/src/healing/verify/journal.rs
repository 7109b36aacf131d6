//! Verifies the metadata journal by reading all of it. Each drive that holds the journal has an
//! *image* (a full copy of the metadata) and the changes since then.

use std::sync::Arc;

use holdfast_metadata::recovery::journal::{CheckThrottle, FileStore, JournalCheck, check};
use holdfast_model::verification::{Depth, Finding, Invariant};
use holdfast_types::DriveId;

use super::blob_problems::Severity;
use super::{Run, VerifyError};

impl Run<'_> {
    /// Checks each drive's journal. A damaged file counts only as degraded while another drive has
    /// an intact image.
    pub(super) async fn journal(&mut self) -> Result<(), VerifyError> {
        if self.report.depth == Depth::Quick {
            return Ok(());
        }
        let mut checks: Vec<(DriveId, JournalCheck)> = Vec::new();
        for file_store in (self.verifier.journal)() {
            let drive = file_store.drive();
            // An unreadable drive is already reported in the list of drives.
            if let Some(check) = self.read(file_store).await {
                checks.push((drive, check));
            }
            self.throttle_or_stop().await?;
        }
        let is_intact = |check: &JournalCheck| check.has_image && check.damaged.is_empty();
        let severity = match checks.iter().any(|(_, check)| is_intact(check)) {
            true => Severity::Degraded,
            false => Severity::Broken,
        };
        let remedy = match self.verifier.is_live {
            true => "the server is replacing it",
            false => "the next start replaces it",
        };
        for (drive, check) in checks {
            if self.verifier.is_live && !check.damaged.is_empty() {
                let damage = check.damaged.join("; ");
                self.verifier.metadata.report_journal_damage(drive, damage);
            }
            for damage_text in check.damaged {
                let finding = Finding {
                    invariant: Invariant::Journal,
                    what: format!("{damage_text} ({remedy})"),
                    objects: Vec::new(),
                    blob: None,
                    drive: Some(drive.to_string()),
                    fragment: None,
                };
                self.add(severity, finding);
            }
        }
        Ok(())
    }

    async fn read(&self, file_store: Arc<dyn FileStore>) -> Option<JournalCheck> {
        let (pace, throttle_guard) = match self.verifier.is_live {
            true => {
                let (pace, guard) = CheckThrottle::beside_requests();
                (pace, Some(guard))
            }
            false => (CheckThrottle::default(), None),
        };
        let reading = tokio::task::spawn_blocking(move || check(&*file_store, &pace).ok());
        let checks = tokio::select! {
            checks = reading => checks.ok().flatten(),
            () = self.stop.cancelled() => None,
        };
        drop(throttle_guard);
        checks
    }
}
