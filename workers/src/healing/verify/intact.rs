//! Verifies that one version has its full redundancy, for a caller that is about to delete another
//! copy of it.

use holdfast_erasure::{Blobs, FragmentCheck, ParityCheck};
use holdfast_macros::boxed;
use holdfast_metadata::command::ReportDebts;
use holdfast_metadata::model::{Debt, DebtKind, Version};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::BlobLocation;

use crate::healing::debt_on;

/// Reads every fragment of a version and compares the parity with the data. Returns the first
/// damage found, or `None` if all fragments are intact. Queues missing and damaged fragments for
/// repair.
///
/// # Errors
/// A metadata query or command failed.
#[boxed]
pub async fn first_damage(
    metadata: &Metadata,
    blobs: &Blobs,
    version: &Version,
) -> Result<Option<String>, MetadataError> {
    let mut first = None;
    for slice in metadata.slices(version.uid, 0..version.size).await? {
        let damage = match blobs.check_parity(&slice.blob).await {
            ParityCheck::Consistent => continue,
            ParityCheck::Wrong { .. } => "its parity does not match its data".to_owned(),
            ParityCheck::Incomplete(cause) => {
                let debts = debts_of(blobs, &slice.blob).await;
                if !debts.is_empty() {
                    metadata.report_debts(ReportDebts { debts }).await?;
                }
                cause
            }
        };
        first.get_or_insert(damage);
    }
    Ok(first)
}

/// Returns debts (pending repairs) for a blob's missing and corrupt fragments. An unwritten
/// fragment already has a debt, and `lost-drives` handles offline drives.
async fn debts_of(blobs: &Blobs, location: &BlobLocation) -> Vec<Debt> {
    let mut debts = Vec::new();
    for (drive, fragment) in location.fragments().collect::<Vec<_>>() {
        let kind = match blobs.check_fragment(location, fragment.index, drive).await {
            FragmentCheck::Missing => DebtKind::Missing,
            FragmentCheck::Corrupt(_) => DebtKind::Corrupt,
            FragmentCheck::Valid | FragmentCheck::Unreadable(_) => continue,
        };
        debts.push(debt_on(drive, fragment, kind));
    }
    debts
}
