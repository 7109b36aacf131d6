//! Finds the drives of `serve` that are missing from restored metadata, because they were added
//! after the backup was taken.
//!
//! They are opened together with the known drives. Otherwise there may be too few drives for the
//! *journal*, the log on several drives to which each commit is written. *Adopting* them records
//! them in the metadata.

use std::collections::BTreeMap;
use std::path::PathBuf;

use holdfast_admin::storage::drives::DriveSet;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_storage_node::folders::{FoundDrive, identities};
use holdfast_storage_node::read_identity;
use holdfast_types::{ClusterId, Drive, DriveClass, DriveState};

use crate::start::data_folder::DataFolder;

/// Returns the drives of this store that the metadata does not know. It searches `DATA/drives` and
/// the folders of the `known` drives, of which there must be at least one. Returns no drives unless
/// a restore is still waiting for the operator's confirmation.
pub(crate) async fn unknown_drives(
    metadata: &Metadata,
    data: &DataFolder,
    cluster: ClusterId,
    known: &[Drive],
) -> anyhow::Result<Vec<Drive>> {
    if metadata.reconcile_pending().await?.is_none() {
        return Ok(Vec::new());
    }
    let records = metadata.drive_records().await?;
    let recorded = known.iter().map(|it| PathBuf::from(&it.path));
    let recorded = recorded.filter_map(|path| Some((path.clone(), read_identity(&path).ok()?)));
    let mut unknown = BTreeMap::new();
    for (path, identity) in recorded.chain(identities(data.root())?) {
        if identity.cluster == cluster && records.iter().all(|it| it.id != identity.drive) {
            unknown.entry(identity.drive).or_insert(path);
        }
    }
    let described = unknown.into_iter().map(|(id, path)| Drive {
        id,
        path: path.display().to_string(),
        class: DriveClass::DEFAULT,
        state: DriveState::Online,
        reason: String::new(),
        ..known[0].clone()
    });
    Ok(described.collect())
}

/// Drives to be recorded, and the recorded ones that they may have replaced.
#[derive(Default)]
pub(crate) struct Adoption {
    drives: Vec<Drive>,
    offline: Vec<Drive>,
}

impl Adoption {
    /// Prepares the adoption of the `unknown` drives, with the folders in which they were `found`.
    pub(crate) fn new(mut unknown: Vec<Drive>, known: &[Drive], found: &[FoundDrive]) -> Self {
        if unknown.is_empty() {
            return Self::default();
        }
        let mut offline = known.to_vec();
        for FoundDrive { id, path } in found {
            if let Some(drive) = unknown.iter_mut().find(|it| it.id == *id) {
                drive.path = path.display().to_string();
            } else if read_identity(path).is_ok_and(|it| it.drive == *id) {
                offline.retain(|it| it.id != *id);
            }
        }
        Self {
            drives: unknown,
            offline,
        }
    }

    pub(crate) async fn record(&self, metadata: &Metadata) -> Result<(), MetadataError> {
        DriveSet::record_adopted(metadata, self.drives.clone(), &self.offline).await
    }
}
