//! Adopts drives of this store that restored metadata does not know, because they were added after
//! its backup.
//!
//! Repair and drains have moved fragments to such drives. Once the drives are recorded, the
//! *inventory* (the daily comparison of the metadata with the drives) records those fragments
//! again.

use std::collections::HashSet;

use holdfast_macros::boxed;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_remote::RemoteStore;
use holdfast_types::{ClusterId, Drive, FragmentStore as _};
use holdfast_workers::read_members;

use super::{DriveSet, failed};
use crate::maintenance::orders::CommandError;

impl DriveSet {
    /// Records adopted `drives`. A drive that has the folder of an `offline` drive has replaced
    /// that drive, and gets its class.
    ///
    /// # Errors
    /// The metadata could not be changed. The call can be repeated.
    #[boxed]
    pub async fn record_adopted(
        metadata: &Metadata,
        drives: Vec<Drive>,
        offline: &[Drive],
    ) -> Result<(), MetadataError> {
        for mut drive in drives {
            for old in offline {
                if (&old.node, &old.path) == (&drive.node, &drive.path) {
                    drive.class = old.class.clone();
                    let from = [DriveDuty::InUse];
                    let replaced = metadata.set_drive_duty(old.id, &from, DriveDuty::Draining);
                    replaced.await?;
                }
            }
            metadata.upsert_drives(vec![drive.clone()]).await?;
            tracing::warn!(drive = %drive.id, node = drive.node, path = drive.path, "adopted a drive that the restored metadata did not know");
        }
        Ok(())
    }

    /// While a restore waits for its confirmation, adopts the drives of `cluster` that its nodes
    /// report and that the metadata has no record of. Sends no request if `store` knows all drives.
    ///
    /// # Errors
    /// The metadata could not be read or changed. The call can be repeated.
    #[boxed]
    pub async fn adopt_from_nodes(
        metadata: &Metadata,
        store: &RemoteStore,
        cluster: ClusterId,
    ) -> Result<(), MetadataError> {
        let views = store.nodes().into_iter().filter_map(|it| it.1.ok());
        let own = views.filter(|it| it.cluster == Some(cluster));
        let (mut reported, known) = (Vec::from_iter(own.flat_map(|it| it.drives)), store.drives());
        let ids: HashSet<_> = known.iter().map(|it| it.id).collect();
        reported.retain(|it| it.state.readable() && !ids.contains(&it.id));
        if reported.is_empty() || metadata.reconcile_pending().await?.is_none() {
            return Ok(());
        }
        let records = metadata.drive_records().await?;
        reported.retain(|drive| records.iter().all(|it| it.id != drive.id));
        let offline = Vec::from_iter(known.into_iter().filter(|it| !it.state.readable()));
        Self::record_adopted(metadata, reported, &offline).await?;
        read_members(metadata, store).await
    }

    /// Returns whether the metadata was ever restored or moved, which raises its epoch above 1, or
    /// has just been rolled back.
    pub(super) async fn was_restored(&self) -> Result<bool, CommandError> {
        let is_pending = self.metadata.reconcile_pending().await.map_err(failed)?;
        Ok(is_pending.is_some() || self.metadata.epoch().await.map_err(failed)? > 1)
    }
}
