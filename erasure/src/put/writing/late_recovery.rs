//! A put's last resort: recomputes fragments whose drives failed too late for a spare, before the
//! put returns. Repair does not use this module: its rebuild is `erasure/src/rebuild.rs`.
//!
//! When a whole zone fails, running uploads lose more fragments than the *write rule* (`quorum.rs`)
//! allows, and their earlier stripes are no longer in memory. Once the body has ended and `k`
//! fragments are durable, however, the missing fragments can be rebuilt from those, as in a repair.
//! That reads the whole blob, so it is done only if the put would otherwise fail. If no drives can
//! take the missing fragments, the put fails as soon as that is known.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_types::{BlobLocation, Drive, DriveId, Placement};
use tokio::time::{Instant, timeout, timeout_at};

use super::{BlobWrite, Fragment};
use crate::get::reading::{ReadState, Unavailable, WantedBlock};
use crate::get::run::{ResponseBegun, Run};
use crate::health::Access;
use crate::placement::{Order, pick, space_needed, weighted};
use crate::put::quorum::FragmentSet;
use crate::put::writer::Message;
use crate::put::{STALL_TIMEOUT, SpareDrives};

impl BlobWrite<'_> {
    /// Returns whether the put can still succeed with only the fragments in `surviving`, by rebuilding
    /// the others on other drives.
    pub(super) fn can_rebuild_from(&mut self, surviving: FragmentSet) -> bool {
        // This runs for every stripe, so a positive result is cached. It expires after a second.
        // When a zone fails, its other drives still look usable at first, and are known to be
        // offline only after the next drive check.
        let is_known = |(checked_set, at): (FragmentSet, Instant)| {
            checked_set == surviving && at.elapsed() < DRIVE_CHECK_INTERVAL
        };
        if !self.rebuildable.is_some_and(is_known) {
            self.rebuildable = self.targets(surviving).map(|_| (surviving, Instant::now()));
        }
        self.rebuildable.is_some()
    }

    /// Chooses new drives for the fragments outside `surviving`. Returns `None` if they can't be
    /// rebuilt, or if the write rule would not be met even then.
    pub(super) fn targets(&self, surviving: FragmentSet) -> Option<Vec<(usize, Drive)>> {
        let (layout, shared) = (self.spec.layout, self.shared);
        if self.spare_policy == SpareDrives::Forbidden || surviving.len() < usize::from(layout.k())
        {
            return None;
        }
        let needed_bytes = space_needed(layout.fragment_len(self.spec.len));
        let drives = shared.store.drives();
        let holds_surviving_fragment = |drive: &&Drive| {
            let mut fragments = self.fragments.iter().enumerate();
            fragments.any(|(at, it)| surviving.contains(at) && it.drive() == Some(drive.id))
        };
        let occupied: Vec<&Drive> = drives.iter().filter(holds_surviving_fragment).collect();
        let is_free = |drive: &&Drive| {
            self.spec.pool.can_write(drive, needed_bytes)
                && !holds_surviving_fragment(drive)
                && !self.may_hold_leftover(drive.id)
                && !shared.health.is_suspect(drive.id, Access::Write)
        };
        let free: Vec<&Drive> = drives.iter().filter(is_free).collect();
        let missing = (0..self.fragments.len()).filter(|&index| !surviving.contains(index));
        let missing: Vec<usize> = missing.collect();
        let mut rng = shared.rng.lock();
        let mut choose =
            |drives: &[&Drive], positions: &[usize]| weighted(drives, positions, &mut *rng);
        [Order::ByZone, Order::ByNode]
            .into_iter()
            .find_map(|order| {
                let picked = pick(&free, &occupied, missing.len(), order, &mut choose);
                let (mut rule, mut durable) = (self.rule.clone(), surviving);
                for (&index, drive) in missing.iter().zip(&picked) {
                    rule.moved(index, drive);
                    durable.insert(index);
                }
                let picked = picked.into_iter().cloned();
                rule.is_met_by(durable)
                    .then(|| missing.iter().copied().zip(picked).collect())
            })
    }

    /// Returns whether the drive may hold a leftover fragment of this blob. It must then not
    /// receive another one.
    fn may_hold_leftover(&self, drive: DriveId) -> bool {
        let mut fragments = self.fragments.iter();
        fragments.any(|it| it.committed_on() == Some(drive))
            || self.strays.iter().any(|stray| stray.drive == drive)
    }

    /// Rebuilds and commits the fragments that the write rule still needs, if that is possible
    /// before `deadline`.
    pub(super) async fn rebuild_lost(&mut self, deadline: Instant) {
        let in_time = timeout_at(deadline, self.rebuild_until_enough()).await;
        if let Ok(Err(unavailable)) = in_time {
            let (blob, have) = (self.spec.blob, unavailable.have);
            tracing::debug!(%blob, have, "can't read back the fragments just written");
        }
        for index in 0..self.fragments.len() {
            if matches!(self.fragments[index], Fragment::Open(..)) {
                self.abandon_fragment(index, "its rebuild timed out");
            }
        }
        self.mark_pending_commits_lost();
    }

    async fn rebuild_until_enough(&mut self) -> Result<(), Unavailable> {
        self.find_committed().await;
        if self.rule.is_met_by(self.durable()) {
            return Ok(());
        }
        // The known drive states may predate the failures.
        self.shared.store.probe_offline_drives().await;
        while !self.rule.is_met_by(self.durable())
            && let Some(targets) = self.targets(self.durable())
        {
            self.rebuild_on(targets).await?;
        }
        Ok(())
    }

    /// Checks whether drives whose commits appeared to fail have the fragment anyway, because only
    /// the response may have been lost.
    async fn find_committed(&mut self) {
        let lost = self.fragments.iter().enumerate();
        let lost = lost.filter_map(|(index, fragment)| match fragment {
            Fragment::Lost { .. } => Some((index, fragment.committed_on()?)),
            _ => None,
        });
        let lost: Vec<_> = lost
            .map(|(index, drive)| (index, drive, self.header(index)))
            .collect();
        let store = &self.shared.store;
        let checks = lost.into_iter().map(async |(index, drive, header)| {
            let found = timeout(STALL_TIMEOUT, store.stat(drive, &header.id)).await;
            let has_it = found.is_ok_and(|found| found.is_ok_and(|found| found == header));
            has_it.then_some((index, drive))
        });
        let found = join_all(checks).await;
        for (index, drive) in found.into_iter().flatten() {
            self.fragments[index] = Fragment::Durable(drive);
        }
    }

    /// Rebuilds fragments on the target drives. A fragment that fails is marked lost again, and the
    /// others continue.
    ///
    /// Memory: one stripe that is being read, and two blocks per rebuilt fragment.
    async fn rebuild_on(&mut self, targets: Vec<(usize, Drive)>) -> Result<(), Unavailable> {
        let drives = self.fragments.iter().map(|fragment| match fragment {
            Fragment::Durable(drive) => Some(*drive),
            _ => None,
        });
        let location = BlobLocation {
            blob: self.spec.blob,
            len: self.spec.len,
            placement: Placement {
                region: self.spec.pool.region.clone(),
                generation: self.spec.generation,
                layout: self.spec.layout,
                drives: drives.collect(),
            },
        };
        let (blob, fragments) = (self.spec.blob, targets.len());
        tracing::info!(%blob, fragments, "drives failed during a write: rebuilding their fragments on other drives");
        let indices: Vec<usize> = targets.iter().map(|target| target.0).collect();
        for (index, drive) in &targets {
            self.restart_on(*index, drive, Vec::new());
        }
        let reading = Arc::new(ReadState::new(Arc::clone(self.shared), location, &indices));
        let result = self.write_rebuilt(&reading, &indices).await;
        for index in reading.found_damaged() {
            if let Fragment::Durable(drive) = self.fragments[index] {
                self.mark_lost(
                    index,
                    drive,
                    "it was found damaged right after the write".to_owned(),
                    true,
                );
            }
        }
        result
    }

    /// Writes the rebuilt blocks of the restarted fragments, and commits them.
    async fn write_rebuilt(
        &mut self,
        reading: &Arc<ReadState>,
        restarted: &[usize],
    ) -> Result<(), Unavailable> {
        for stripe in 0..self.spec.layout.stripes(self.spec.len) {
            let blocks = rebuild_stripe(reading, restarted, stripe).await?;
            self.deliver(|index| Message::Block(blocks[&index].clone()))
                .await;
            let mut fragments = self.fragments.iter();
            if !fragments.any(|it| matches!(it, Fragment::Open(..))) {
                return Ok(());
            }
        }
        self.commit_open().await;
        Ok(())
    }
}

/// The interval at which fragment stores check their drives.
const DRIVE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Rebuilds the blocks of these fragments in one stripe.
async fn rebuild_stripe(
    reading: &Arc<ReadState>,
    fragments: &[usize],
    stripe: u64,
) -> Result<BTreeMap<usize, Bytes>, Unavailable> {
    let wanted = fragments
        .iter()
        .map(|&fragment| WantedBlock { fragment, stripe });
    let mut run = Run::start(
        Arc::clone(reading),
        stripe..stripe + 1,
        wanted,
        ResponseBegun::Yes,
    );
    let mut blocks = BTreeMap::new();
    while let Some(block) = run.next().await {
        let (wanted, block) = block?;
        blocks.insert(wanted.fragment, block);
    }
    Ok(blocks)
}
