//! The [spool](holdfast_types::spool) of a process that has its own drives. It is a node's spool,
//! without the requests in between.

use std::collections::HashSet;
use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_storage_node::folders::FileSystems;
use holdfast_types::spool::{self, Claim, Extent, Spooled, Wait};
use holdfast_types::{BlobId, DriveState, FragmentStore};
use parking_lot::Mutex;

use super::Spool;
use super::index::Checksum;
use crate::frame::checksum;
use crate::spool::{CACHED, CLAIM_TIMEOUT, CLAIMED, Lookup, NO_CLAIM, Renewal, block_number};

const MAINTAIN_EVERY: Duration = Duration::from_millis(500);
const _: () = assert!(4 * MAINTAIN_EVERY.as_millis() <= CLAIM_TIMEOUT.as_millis());

/// The spool on the drives of this process. It does nothing until its first lookup.
pub struct LocalSpool(Arc<Shared>);

struct Shared {
    spool: Spool,
    drives: Arc<dyn FragmentStore>,
    file_systems: Arc<FileSystems>,
    /// The ids of the claims that readers hold.
    held: Mutex<HashSet<u64>>,
    started: Once,
}

impl LocalSpool {
    /// Creates the spool on `drives`, which must be folders of this machine.
    pub fn new(drives: Arc<dyn FragmentStore>, file_systems: Arc<FileSystems>) -> Self {
        Self(Arc::new(Shared {
            spool: Spool::new(),
            drives,
            file_systems,
            held: Mutex::default(),
            started: Once::new(),
        }))
    }
}

impl Shared {
    async fn store(&self, blob: BlobId, blocks: Vec<(Extent, Bytes)>) -> Option<()> {
        blocks.first()?;
        let with_checksum = |(extent, block): &(Extent, Bytes)| {
            let mut sum = Checksum::default();
            sum.copy_from_slice(&checksum(block_number(blob, extent.offset), block));
            (*extent, sum)
        };
        let stored = Vec::from_iter(blocks.iter().map(with_checksum));
        self.spool.put(blob, NO_CLAIM, stored, blocks).await.ok()
    }

    fn maintain(&self) {
        let held = self.held.lock().iter().copied().collect();
        self.spool.renew(&Renewal {
            held,
            ..Renewal::default()
        });
        // Folders on one file system all report its whole capacity, so only one of them is used.
        let (mut drives, mut disks) = (self.drives.known_drives().to_vec(), HashSet::new());
        drives.retain(|it| {
            let disk = self.file_systems.disk(it.id);
            it.state == DriveState::Online && disk.is_none_or(|disk| disks.insert(disk))
        });
        self.spool.maintain(&drives);
    }
}

async fn keep_maintaining(shared: Weak<Shared>) {
    loop {
        tokio::time::sleep(MAINTAIN_EVERY).await;
        let Some(shared) = shared.upgrade() else {
            return;
        };
        shared.maintain();
    }
}

#[boxed]
impl spool::Spool for LocalSpool {
    async fn look_up(
        &self,
        blob: BlobId,
        blocks: &[Extent],
        wait: Wait,
    ) -> Option<(Vec<Spooled>, Box<dyn Claim>)> {
        let (shared, id) = (&self.0, rand::random::<u64>());
        shared.started.call_once(|| {
            shared.maintain();
            tokio::spawn(keep_maintaining(Arc::downgrade(shared)));
        });
        shared.held.lock().insert(id);
        let claim = LocalClaim {
            shared: Arc::clone(shared),
            blob,
            id,
        };
        let lookup = Lookup {
            claim: id,
            blocks: blocks.to_vec(),
            wait,
        };
        let (states, pieces) = shared.spool.find(blob, lookup).await.ok()?;
        let (mut pieces, mut found) = (pieces.into_iter(), Vec::new());
        for (state, extent) in states.iter().zip(blocks) {
            found.push(match *state {
                CACHED => {
                    let (expected, block) = (pieces.next()?, pieces.next()?);
                    if checksum(block_number(blob, extent.offset), &block) != expected {
                        tracing::warn!(%blob, "a block in the spool is damaged: reading its source");
                        self.discard(blob, 0);
                        return None;
                    }
                    Spooled::Here(block)
                }
                CLAIMED => Spooled::Claimed,
                _ => Spooled::Pending,
            });
        }
        Some((found, Box::new(claim)))
    }

    async fn store(&self, blob: BlobId, blocks: Vec<(Extent, Bytes)>) -> Option<()> {
        self.0.store(blob, blocks).await
    }

    fn discard(&self, blob: BlobId, _len: u64) {
        self.0.spool.renew(&Renewal {
            damaged: vec![blob],
            ..Renewal::default()
        });
    }

    fn release(&self, blob: BlobId, _len: u64) {
        self.0.spool.renew(&Renewal {
            released: vec![blob],
            ..Renewal::default()
        });
    }
}

struct LocalClaim {
    shared: Arc<Shared>,
    blob: BlobId,
    id: u64,
}

impl Claim for LocalClaim {
    fn store(self: Box<Self>, blocks: Vec<(Extent, Bytes)>) {
        tokio::spawn(async move {
            let _fetched_again_if_lost = self.shared.store(self.blob, blocks).await;
            drop(self);
        });
    }
}

impl Drop for LocalClaim {
    fn drop(&mut self) {
        self.shared.held.lock().remove(&self.id);
        self.shared.spool.renew(&Renewal {
            ended: vec![self.id],
            ..Renewal::default()
        });
    }
}
