//! Opens the drives in parallel at startup, without waiting for a hung drive.
//!
//! A scan may take minutes as long as the disk keeps responding. An unresponsive drive continues to
//! open in the background, and joins when its disk responds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::LocalStore;
use crate::timeouts;

/// How long the store waits for the scans before it opens without the unfinished drives.
const SCAN_TIMEOUT: Duration = Duration::from_secs(300);
/// How often the store checks whether it must keep waiting.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

impl LocalStore {
    /// Opens the drives, and returns when each is open or unresponsive, or the scans time out.
    pub(super) async fn open_drives(&self) {
        self.open_drives_with_tick(POLL_INTERVAL).await;
    }

    /// Like `open_drives`, but each check advances the disk timeouts by `time`.
    async fn open_drives_with_tick(&self, time: Duration) {
        let drives = self.all();
        let mut opening = JoinSet::new();
        for drive in &drives {
            let drive = Arc::clone(drive);
            opening.spawn_blocking(move || {
                drive.refresh();
                drive.id()
            });
        }
        let mut waited = Duration::ZERO;
        let mut opened_drives = BTreeSet::new();
        while !opening.is_empty() && waited < SCAN_TIMEOUT {
            match tokio::time::timeout(POLL_INTERVAL, opening.join_next()).await {
                Ok(Some(Ok(drive))) => {
                    opened_drives.insert(drive);
                }
                // A panic was already logged.
                Ok(_) => {}
                Err(_) => {
                    waited += time;
                    self.pass(time);
                }
            }
            let late = drives
                .iter()
                .filter(|drive| !opened_drives.contains(&drive.id()));
            let (unresponsive, busy): (Vec<_>, Vec<_>) = late.partition(|drive| {
                drive.is_unresponsive() || timeouts::is_unresponsive(&drive.location())
            });
            // Keep waiting if most drives are unresponsive: the machine is probably busy, and the
            // store can't work without them.
            if busy.is_empty() && unresponsive.len() * 2 <= drives.len() {
                break;
            }
        }
        // Let the unfinished tasks continue. Dropping the set would cancel them.
        opening.detach_all();
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::{ClusterId, DriveId, DriveState, FragmentStore as _, Region};

    use DriveState::{NotResponding, Online};

    use super::*;
    use crate::disk::{Disk, Hang, SimDisk};
    use crate::{DriveConfig, DriveIdentity, StoreConfig, format_disk};

    /// Returns three formatted drives that have not been opened.
    fn drives(cluster: ClusterId) -> Vec<(DriveConfig, SimDisk)> {
        let drive = |number: u8| {
            let (id, disk) = (DriveId::from_bytes([number; 16]), SimDisk::new(64 << 20));
            format_disk(&disk, DriveIdentity { cluster, drive: id }).unwrap();
            let config = DriveConfig {
                id,
                path: format!("/nowhere/{number}").into(),
                region: Region::parse("local").unwrap(),
                zone: String::new(),
                node: String::new(),
            };
            (config, disk)
        };
        (1..=3).map(drive).collect()
    }

    fn states(store: &LocalStore) -> Vec<DriveState> {
        store.drives().iter().map(|drive| drive.state).collect()
    }

    async fn wait_for_states(store: &LocalStore, wanted: [DriveState; 3]) {
        for _ in 0..1000 {
            if states(store) == wanted {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
            store.refresh().await;
        }
        panic!("{:?} and not {wanted:?}", store.drives());
    }

    #[tokio::test]
    async fn a_hung_drive_does_not_block_startup_and_joins_later() {
        for hang in [Hang::Everything, Hang::Changes] {
            let cluster = ClusterId::generate();
            let drives = drives(cluster);
            let hanging = drives[1].1.hang(hang);
            let disks = drives.iter().map(|(config, disk)| {
                let disk: Arc<dyn Disk> = Arc::new(disk.clone());
                (config.clone(), disk)
            });
            let config = StoreConfig {
                reserve_bytes: 0,
                ..StoreConfig::default()
            };
            let store = LocalStore::unopened(cluster, disks.collect(), config).unwrap();
            // Two checks of 20 s exceed the timeout of a disk call.
            store.open_drives_with_tick(Duration::from_secs(20)).await;
            wait_for_states(&store, [Online, NotResponding, Online]).await;
            drop(hanging);
            wait_for_states(&store, [Online; 3]).await;
        }
    }
}
