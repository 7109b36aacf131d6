//! Records the results of a live verification in the metadata, for repair and for the status.

use holdfast_macros::boxed;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind};
use holdfast_metadata::repair::audit::BlobAudit;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{FragmentId, Region};
use serde::{Deserialize, Serialize};

use super::blob_problems::{self, FragmentState, ObservedFragment};
use super::{Depth, Invariant, Run};

/// Broken items that a verification found in this region, and that rebuilding fragments does not fix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Inconsistencies {
    /// Number of broken items.
    pub count: u64,
    /// The verification's depth. Only a verification that is at least as deep replaces the result.
    pub depth: Depth,
}

impl Inconsistencies {
    /// Reads the recorded result.
    ///
    /// # Errors
    /// The metadata can't be read.
    #[boxed]
    pub async fn read(metadata: &Metadata) -> Result<Self, MetadataError> {
        let text = metadata.setting(&setting(metadata)).await?;
        let recorded = text.and_then(|text| serde_json::from_str(&text).ok());
        Ok(recorded.unwrap_or_default())
    }

    async fn save(self, metadata: &Metadata) -> Result<(), MetadataError> {
        if !self.replaces(Self::read(metadata).await?) {
            return Ok(());
        }
        let text = serde_json::to_string(&self).expect("a number and a name are valid JSON");
        metadata.put_setting(&setting(metadata), &text).await
    }

    fn replaces(self, recorded: Self) -> bool {
        match recorded.count {
            0 => self.count > 0,
            _ => self.depth as u8 >= recorded.depth as u8,
        }
    }
}

fn setting(metadata: &Metadata) -> String {
    format!("verification {}", metadata.region())
}

impl Run<'_> {
    /// Queues repairs. If the database rejects writes, the verification continues and its report
    /// mentions the failure.
    pub(super) async fn record_debts(&mut self, debts: Vec<Debt>) {
        if !debts.is_empty()
            && let Err(error) = self
                .verifier
                .metadata
                .report_debts(ReportDebts { debts })
                .await
        {
            self.record_error = Some(error);
        }
    }

    pub(super) async fn record_result(&mut self) {
        let counts = &self.report.broken.count;
        let row_findings: u64 = ROW_INVARIANTS.iter().filter_map(|it| counts.get(it)).sum();
        let result = Inconsistencies {
            count: row_findings + self.wrong_hashes,
            depth: self.report.depth,
        };
        let saved = result.save(&self.verifier.metadata).await;
        if let Some(error) = self.record_error.take().or(saved.err()) {
            let reason = format!(
                "some results did not reach repair and the status ({error}): verify again when \
                 the metadata accepts writes"
            );
            self.report.skip(Invariant::I1, &reason);
        }
    }
}

/// Returns debts (pending repairs) for the blob's missing and damaged fragments that have none yet.
/// `lost-drives` handles offline drives.
pub(super) fn new_debts(
    blob: &BlobAudit,
    observed: &[ObservedFragment],
    region: &Region,
) -> Vec<Debt> {
    let Some((placement, _)) = blob_problems::current(blob) else {
        return Vec::new();
    };
    let generation = placement.generation;
    let debt = |observed: &ObservedFragment| {
        let kind = match observed.state {
            FragmentState::Missing => DebtKind::Missing,
            FragmentState::Damaged(_) | FragmentState::WrongFragment(_) => DebtKind::Corrupt,
            FragmentState::Valid | FragmentState::Unreadable(_) => return None,
        };
        let mut known = blob.debts.iter();
        let has_debt = known.any(|it| it.generation == generation && it.index == observed.index);
        (!has_debt).then(|| Debt {
            fragment: FragmentId {
                blob: blob.blob,
                region: region.clone(),
                generation,
                index: observed.index,
            },
            drive: Some(observed.drive),
            kind,
        })
    };
    observed.iter().filter_map(debt).collect()
}

/// The invariants whose violations are recorded as [`Inconsistencies`]. Bad fragments and a damaged
/// journal are left out: the status reports them separately, until they are repaired.
const ROW_INVARIANTS: [Invariant; 5] = [
    Invariant::I5,
    Invariant::I6,
    Invariant::I7,
    Invariant::I12,
    Invariant::Rows,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_verification_as_deep_clears_a_result() {
        let result = |count, depth| Inconsistencies { count, depth };
        assert!(result(1, Depth::Quick).replaces(result(0, Depth::Deep)));
        assert!(!result(0, Depth::Deep).replaces(result(0, Depth::Quick)));
        assert!(!result(0, Depth::Headers).replaces(result(1, Depth::Deep)));
        assert!(result(0, Depth::Headers).replaces(result(1, Depth::Headers)));
    }
}
