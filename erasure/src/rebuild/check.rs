//! Verifies that a drive holds an intact fragment, and chooses target drives for fragments that
//! must be rebuilt.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_types::{
    BlobLocation, Drive, DriveId, FragmentHeader, FragmentIndex, Pool, StoreError,
};
use tokio::time::timeout;

use crate::blobs::Blobs;
use crate::location::BlobLocationExt as _;
use crate::placement::{Group, Order, pick, space_needed, weighted};
use crate::rebuild::background::{Reads, Runs};

/// Timeout for reading one run (a range of consecutive blocks) from a drive.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The result of verifying one fragment on a drive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FragmentCheck {
    /// The fragment is complete, and every block matches its checksum.
    Valid,
    /// The drive does not have the fragment.
    Missing,
    /// The fragment is damaged.
    Corrupt(String),
    /// The fragment's state is unknown, because it can't be read now.
    Unreadable(String),
}

impl Blobs {
    /// Verifies every block of a fragment, on its drive's node. Reserves the memory for one run (a
    /// range of consecutive blocks) from the read budget.
    #[boxed]
    pub async fn check_fragment(
        &self,
        location: &BlobLocation,
        index: FragmentIndex,
        drive: DriveId,
    ) -> FragmentCheck {
        if let Err(malformed) = location.check() {
            return FragmentCheck::Unreadable(malformed.to_string());
        }
        let header = location.header(usize::from(index.0));
        let mut runs = match Runs::reserve(self, location, Reads::OneFragment).await {
            Ok(runs) => runs,
            Err(busy) => return FragmentCheck::Unreadable(busy.to_string()),
        };
        while let Some(run) = runs.next_long() {
            let (store, count) = (&self.shared.store, run.end - run.start);
            let read = store.first_bad_block(drive, &header, run.start, count);
            match with_timeout(drive, read).await {
                Ok(None) => {}
                Ok(Some(number)) => return corrupt_block(number),
                Err(check) => return check,
            }
        }
        FragmentCheck::Valid
    }

    /// Reads and verifies a run of a fragment's blocks. The error describes what is wrong with the
    /// fragment.
    pub(crate) async fn read_run(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        run: Range<u64>,
    ) -> Result<Vec<Bytes>, FragmentCheck> {
        let (first, count) = (run.start, run.end - run.start);
        let read = self.shared.store.read_once(drive, header, first, count);
        let read = with_timeout(drive, read).await?;
        let mut blocks = Vec::with_capacity(read.blocks.len());
        for (block, number) in read.blocks.into_iter().zip(first..) {
            blocks.push(block.ok_or_else(|| corrupt_block(number))?);
        }
        Ok(blocks)
    }

    /// Returns whether enough of a blob's drives are readable, according to their last known state.
    /// This is only a hint. A caller that needs the blob should read it, which contacts the drives
    /// again.
    pub fn is_reachable(&self, location: &BlobLocation) -> bool {
        let drives = self.shared.store.known_drives();
        let placed = &location.placement.drives;
        let readable = drives
            .iter()
            .filter(|drive| drive.state.readable() && placed.contains(&Some(drive.id)));
        readable.count() >= usize::from(location.placement.layout.k())
    }

    /// Queries the drives and returns whether every fragment of a blob exists. Reads only headers,
    /// not blocks. The caller must set a timeout.
    #[boxed]
    pub async fn has_all_fragments(&self, location: &BlobLocation) -> bool {
        if location.check().is_err() {
            return false;
        }
        let store = &self.shared.store;
        let drives = location.placement.drives.iter().copied().enumerate();
        let results = drives.map(|(index, drive)| async move {
            let header = location.header(index);
            match drive {
                Some(drive) => store.stat(drive, &header.id).await.ok() == Some(header),
                None => false,
            }
        });
        !join_all(results).await.contains(&false)
    }

    /// Chooses drives in the blob's pool for the fragments `indices`.
    ///
    /// Skips the drives in `excluded` and the drives that already hold a fragment of the blob.
    /// Targets come from the zones and nodes with the fewest other fragments. If there are too few
    /// drives, the last indices get no target.
    ///
    /// In a small pool, the choice among those drives is random, weighted by free space. In a large
    /// pool, it follows a `Group`: a ranking of the drives that is derived from the blob's current
    /// drives. Blobs that share their drives thus get the same targets, so repairs do not multiply
    /// the number of distinct drive sets.
    pub fn choose_targets(
        &self,
        location: &BlobLocation,
        indices: &[FragmentIndex],
        excluded: &[DriveId],
    ) -> Vec<(FragmentIndex, DriveId)> {
        let drives = self.shared.store.known_drives();
        let placement = &location.placement;
        let pool = Pool::of(placement, &drives);
        let pool_drives = drives.iter().filter(|drive| pool.admits(drive)).count();
        let group = Group::of_set(pool_drives, placement.drives.iter().flatten().copied());
        let needed_bytes = space_needed(placement.layout.fragment_len(location.len));
        let holds_fragment = |drive: &&Drive| placement.drives.contains(&Some(drive.id));
        let is_allowed = |drive: &&Drive| !excluded.contains(&drive.id);
        // A fragment on a drive in `excluded` is leaving, so it does not count toward its zone.
        let staying_drives = drives.iter().filter(holds_fragment).filter(is_allowed);
        let eligible_drives = drives.iter().filter(|drive| {
            pool.can_write(drive, needed_bytes) && !holds_fragment(drive) && is_allowed(drive)
        });
        let (staying_drives, eligible_drives): (Vec<_>, Vec<_>) =
            (staying_drives.collect(), eligible_drives.collect());
        let mut rng = self.shared.rng.lock();
        let mut choose = |drives: &[&Drive], candidate_indices: &[usize]| match group {
            Some(group) => group.choose(drives, candidate_indices),
            None => weighted(drives, candidate_indices, &mut *rng),
        };
        let mut picked = pick(
            &eligible_drives,
            &staying_drives,
            indices.len(),
            Order::ByZone,
            &mut choose,
        );
        // Balancing by zone may put more than `m` fragments on one node. Balance by node instead if
        // that avoids it.
        let overloads_a_node = |picked: &[&Drive]| {
            picked.iter().any(|new| {
                let all = staying_drives.iter().chain(picked);
                let on_same_node = all.filter(|it| it.node == new.node && it.zone == new.zone);
                on_same_node.count() > usize::from(placement.layout.m())
            })
        };
        if overloads_a_node(&picked)
            && eligible_drives
                .iter()
                .any(|it| it.node != eligible_drives[0].node)
        {
            let by_node = pick(
                &eligible_drives,
                &staying_drives,
                indices.len(),
                Order::ByNode,
                &mut choose,
            );
            if !overloads_a_node(&by_node) {
                picked = by_node;
            }
        }
        let picked = picked.into_iter().map(|drive| drive.id);
        indices.iter().copied().zip(picked).collect()
    }
}

async fn with_timeout<T>(
    drive: DriveId,
    read: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, FragmentCheck> {
    match timeout(READ_TIMEOUT, read).await {
        Ok(read) => read.map_err(|error| check_from_error(&error)),
        Err(_) => Err(FragmentCheck::Unreadable(format!(
            "drive {drive} did not respond within {} s",
            READ_TIMEOUT.as_secs()
        ))),
    }
}

fn corrupt_block(number: u64) -> FragmentCheck {
    FragmentCheck::Corrupt(format!("block {number} is corrupt"))
}

fn check_from_error(error: &StoreError) -> FragmentCheck {
    match error {
        StoreError::NotFound { .. } => FragmentCheck::Missing,
        StoreError::Corrupt { what, .. } => FragmentCheck::Corrupt(what.clone()),
        StoreError::Unavailable { .. }
        | StoreError::Io { .. }
        | StoreError::Exists { .. }
        | StoreError::Contract(_) => FragmentCheck::Unreadable(error.to_string()),
    }
}
