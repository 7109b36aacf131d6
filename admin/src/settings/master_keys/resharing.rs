//! Keeps the secret shares of a single server's master keys consistent with its drives and its
//! storage policies.
//!
//! A *pass* checks the shares and generates new ones if needed. They must survive the *promised
//! loss*: the number of drives that the policies allow to fail. The layouts of the stored objects
//! count too, and come from the *census*, the background count of all blobs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin_api::status::promise::ProtectionView;
use holdfast_macros::boxed;
use holdfast_metadata::MetadataError;
use holdfast_metadata::cluster::drives::DriveDuty;
use holdfast_storage_node::folders::FoundDrive;
use holdfast_types::{Drive, DriveId, Layout};
use tokio::time::Instant;

use super::error::{MASTER_KEYS_VARIABLE, error_chain};
use super::plan::{ShapeSource, StoreShape, promised_layouts};
use crate::state::Admin;

/// Interval for checking the drives' states and the census, which are in memory.
const POLL: Duration = Duration::from_secs(1);
/// Delay before repeating a pass whose shares do not survive the promised loss.
const RETRY: Duration = Duration::from_secs(30);
/// Interval between passes while nothing changes. These passes replace damaged shares.
const RECHECK: Duration = Duration::from_secs(600);

/// The state whose change triggers a pass. Commands that change policies, or add or remove drives,
/// run a pass themselves.
#[derive(PartialEq, Eq)]
struct Trigger {
    /// Whether each drive can be read.
    drives: BTreeMap<DriveId, bool>,
    lost: BTreeSet<DriveId>,
    census: Option<(Option<Layout>, u8)>,
}

impl Admin {
    /// Keeps the shares up to date until the future is dropped. A drive that is offline for
    /// `lost_after` is no longer expected to return.
    #[boxed]
    pub async fn maintain_key_shares(self: Arc<Self>, lost_after: Duration) {
        let (mut offline_since, mut last, mut due) = (BTreeMap::new(), None, Instant::now());
        loop {
            let drives = self.drives.drives().into_iter();
            let drives = BTreeMap::from_iter(drives.map(|it| (it.id, it.state.readable())));
            offline_since.retain(|id, _| drives.get(id) == Some(&false));
            for (id, _) in drives.iter().filter(|it| !it.1) {
                offline_since.entry(*id).or_insert_with(Instant::now);
            }
            let lost = (offline_since.iter()).filter(|it| it.1.elapsed() >= lost_after);
            let lost = BTreeSet::from_iter(lost.map(|it| *it.0));
            self.master_keys.lost_drives.lock().clone_from(&lost);
            let trigger = Some(Trigger {
                drives,
                lost,
                census: self.stored_layouts(),
            });
            if trigger != last || Instant::now() >= due {
                // The upgrade to this release stays unfinished if the server started with missing
                // drives or a full disk. Retry it here, because the old key files can't be erased
                // before it is finished.
                let is_upgraded = self.metadata.finish_upgrade().await.unwrap_or(false);
                let is_done = self.reshare_keys().await && is_upgraded;
                (last, due) = (
                    trigger,
                    Instant::now() + if is_done { RECHECK } else { RETRY },
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Generates new shares if the drives or the policies have changed. Returns whether the shares
    /// survive the promised loss.
    pub(crate) async fn reshare_keys(&self) -> bool {
        let done = self.master_keys.reshare(self).await;
        let warn = |error| {
            tracing::warn!(
                "can't update the shares of the master keys: {}",
                error_chain(&error)
            )
        };
        done.map_err(warn).unwrap_or(false)
    }

    /// Returns the layout of the weakest stored object, and the highest parity of any object.
    fn stored_layouts(&self) -> Option<(Option<Layout>, u8)> {
        let census = self.risk.borrow();
        (census.as_ref()).map(|it| (it.weakest.map(|it| it.1), it.max_parity))
    }

    /// Lowers the reported number of survivable drive losses if the master keys survive fewer than
    /// the data. Also adds a warning if a single disk reveals the keys.
    pub(crate) fn with_key_promise(&self, mut protection: ProtectionView) -> ProtectionView {
        let online = self.drives.drives().into_iter();
        let online = BTreeSet::from_iter(online.filter(|it| it.state.readable()).map(|it| it.id));
        let coverage = self.master_keys.coverage.lock();
        let data_tolerance = [
            protection.new_objects,
            protection.stored_objects,
            protection.metadata,
        ];
        let data_tolerance = data_tolerance.into_iter().flatten().min().unwrap_or(0);
        if let Some(key_tolerance) = coverage
            .spares(&online)
            .filter(|it| *it < data_tolerance.cast_signed())
        {
            protection.survives = protection
                .survives
                .map(|_| key_tolerance.max(0).unsigned_abs());
            protection.sentences.push(match key_tolerance {
                ..0 => "The online drives can't rebuild the master keys.".to_owned(),
                0 => "Without a key file, the master keys survive no loss of a drive.".to_owned(),
                _ => format!("Without a key file, the master keys survive the loss of any {key_tolerance} of the drives."),
            });
        }
        if coverage.is_exposed_by_one_disk {
            let sentence = format!(
                "A single disk reveals the master keys. {MASTER_KEYS_VARIABLE} keeps them off the disks."
            );
            protection.sentences.push(sentence);
        }
        protection
    }
}

#[boxed]
impl ShapeSource for Admin {
    async fn shape_for_keys(&self) -> Result<(StoreShape, Vec<FoundDrive>), MetadataError> {
        let (records, mut drives) = (self.metadata.drive_records().await?, self.drives.drives());
        // A drive that was replaced or drained is not expected back.
        drives.retain(|drive| {
            match records
                .iter()
                .find(|it| it.id == drive.id)
                .map(|it| it.duty)
            {
                Some(DriveDuty::Removed) => false,
                Some(DriveDuty::Draining) => drive.state.readable(),
                Some(DriveDuty::InUse) | None => true,
            }
        });
        let stored = self.stored_layouts();
        let layouts = promised_layouts(&self.metadata, stored.and_then(|it| it.0)).await?;
        let lost = self.master_keys.lost_drives.lock().clone();
        let is_lost = |it: &&Drive| !it.state.readable() && lost.contains(&it.id);
        let shape = StoreShape {
            drives: drives.len(),
            lost: drives.iter().filter(is_lost).count(),
            layouts,
            stored_parity: stored.map(|it| it.1.into()),
        };
        let readable = drives.into_iter().filter(|it| it.state.readable());
        let found = readable.map(|it| FoundDrive {
            id: it.id,
            path: it.path.into(),
        });
        Ok((shape, found.collect()))
    }
}
