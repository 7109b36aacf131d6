//! Handles one fragment that is missing from a drive, or that no placement expects there.
//!
//! A missing fragment is recorded as a *debt*, the row that queues its repair. An unexpected one is
//! quarantined, unless it is young or may be the only intact copy.

use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::DebtKind;
use holdfast_metadata::repair::inventory::{ClassifyFragment, FoundFragment, FragmentClass};
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{DriveId, FragmentId, StoreError};

use super::{Inventory, InventoryReport};
use crate::healing::debt_on;
use crate::worker::WorkError;

impl Inventory {
    /// Returns whether an online drive reports that it lacks the fragment. Returns `None` if the
    /// drive is offline or fails.
    pub(super) async fn is_missing(&self, drive: DriveId, fragment: &FragmentId) -> Option<bool> {
        match self.store.stat(drive, fragment).await {
            Err(StoreError::NotFound { .. }) => self.is_online(drive).then_some(true),
            // The fragment arrived after the listing, or it is corrupt, which the scrub reports.
            Ok(_) | Err(StoreError::Corrupt { .. }) => Some(false),
            Err(_) => None,
        }
    }

    pub(super) async fn report_missing(
        &self,
        drive: DriveId,
        fragment: &FragmentId,
    ) -> Result<(), WorkError> {
        let debt = debt_on(drive, fragment.clone(), DebtKind::Missing);
        // The debt is recorded only if the placement still names the drive.
        let report = ReportDebts { debts: vec![debt] };
        Ok(self.metadata.report_debts(report).await?)
    }

    /// Handles a fragment that no placement expected when the page was read.
    pub(super) async fn classify_unexpected(
        &self,
        drive: DriveId,
        fragment: &FragmentId,
        report: &mut InventoryReport,
    ) -> Result<(), WorkError> {
        if !self.is_old(fragment) {
            report.young += 1;
            return Ok(());
        }
        if mutant::active(Mutant::DeleteByAbsence) {
            let _ = self.store.delete(drive, fragment).await;
        }
        let elsewhere = match self
            .record_unexpected(drive, fragment, None, report)
            .await?
        {
            FragmentClass::Surplus { elsewhere } => elsewhere,
            _ => return Ok(()),
        };
        if let Some(other) = elsewhere
            && self.is_online(other)
            && self.is_intact(other, fragment).await
            && !matches!(
                self.record_unexpected(drive, fragment, Some(other), report)
                    .await?,
                FragmentClass::Surplus { .. }
            )
        {
            return Ok(());
        }
        report.surplus_kept += 1;
        Ok(())
    }

    /// Returns whether the blob's id is too old to belong to a running write. Returns false for an
    /// id without a timestamp, which Holdfast did not generate, and for one from the future.
    fn is_old(&self, fragment: &FragmentId) -> bool {
        let now_ms = self.metadata.trusted_ms();
        fragment.blob.made_ms().is_some_and(|made_ms| {
            now_ms.saturating_sub(made_ms) >= self.periods.unknown_age_ms && made_ms <= now_ms
        })
    }

    async fn record_unexpected(
        &self,
        drive: DriveId,
        fragment: &FragmentId,
        seen_on: Option<DriveId>,
        report: &mut InventoryReport,
    ) -> Result<FragmentClass, WorkError> {
        let note = ClassifyFragment {
            found: FoundFragment {
                drive,
                fragment: fragment.clone(),
            },
            seen_on,
            quarantine_ms: self.periods.quarantine_ms,
        };
        let decision = self.metadata.record_found_fragment(note).await?;
        match decision {
            FragmentClass::NewStray => {
                tracing::info!(%drive, %fragment, "quarantined an unreferenced fragment");
                report.noted += 1;
            }
            FragmentClass::Known => report.in_quarantine += 1,
            FragmentClass::Placed | FragmentClass::Surplus { .. } => {}
        }
        Ok(decision)
    }

    /// Returns whether the drive has the fragment with every block intact. If not, another copy may
    /// be the only good one.
    pub(super) async fn is_intact(&self, drive: DriveId, fragment: &FragmentId) -> bool {
        let Ok(header) = self.store.stat(drive, fragment).await else {
            return false;
        };
        let at_once = (READ_BYTES / u64::from(header.layout.block_len()).max(1)).max(1);
        let mut first = 0;
        while first < header.blocks() {
            let count = at_once.min(header.blocks() - first);
            match self.store.read(drive, &header, first, count).await {
                Ok(read) if read.blocks.iter().all(Option::is_some) => first += count,
                _ => return false,
            }
        }
        true
    }
}

/// Bytes per read when a fragment is verified.
const READ_BYTES: u64 = 1 << 20;
