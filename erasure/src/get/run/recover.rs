//! Rebuilds failed or late blocks from other blocks of their stripe.
//!
//! This is the degraded path of a read. A *row* is one stripe of the run that is being read.

use std::collections::BTreeMap;

use super::{BlockState, Run};
use crate::get::reading::Unavailable;
use crate::health::Access;

impl Run {
    /// Rebuilds the wanted blocks that failed or are late, or requests the blocks needed to do so.
    /// Fails only if the stripe of the next block to return is unreadable. A later stripe's error
    /// is held back until the blocks before it have been returned.
    pub(super) async fn recover_blocks(&mut self) -> Result<(), Unavailable> {
        let to_rebuild = self.blocks_to_rebuild();
        for (&row, fragments) in &to_rebuild {
            let have = self.count(row, |state| matches!(state, BlockState::Received(_)));
            if have >= self.k() {
                self.rebuild(row, fragments).await;
            } else if let Err(unavailable) = self.request_rebuild_sources(row, &to_rebuild)
                && self
                    .wanted
                    .front()
                    .is_some_and(|front| self.row(front.stripe) == row)
            {
                return Err(unavailable); // Only the stripe of the next block fails the read.
            }
        }
        Ok(())
    }

    /// Returns the wanted blocks, by stripe, that failed, are late, or were not requested from
    /// their own drive.
    fn blocks_to_rebuild(&self) -> BTreeMap<usize, Vec<usize>> {
        let mut to_rebuild: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for wanted in &self.wanted {
            let row = self.row(wanted.stripe);
            if matches!(
                self.blocks_by_stripe[row][wanted.fragment],
                BlockState::NotRequested | BlockState::Late | BlockState::Failed(_)
            ) {
                to_rebuild.entry(row).or_default().push(wanted.fragment);
            }
        }
        to_rebuild
    }

    async fn rebuild(&mut self, row: usize, missing: &[usize]) {
        let sources = self.blocks_by_stripe[row]
            .iter()
            .enumerate()
            .filter_map(|(index, state)| match state {
                BlockState::Received(block) => Some((index, block.clone())),
                BlockState::NotRequested
                | BlockState::Requested
                | BlockState::Late
                | BlockState::Failed(_) => None,
            });
        let sources: Vec<_> = sources.take(self.k()).collect();
        let layout = self.reading.location.placement.layout;
        let coder = &self.reading.shared.coder;
        let blocks = coder.rebuild(layout, sources, missing.to_vec()).await;
        self.reading
            .shared
            .counters
            .blocks_rebuilt
            .add(blocks.len());
        for (&index, block) in missing.iter().zip(blocks) {
            self.blocks_by_stripe[row][index] = BlockState::Received(block);
        }
    }

    /// Requests enough other blocks that the stripe can be rebuilt if all of them arrive. If no
    /// block is left to request, the read waits for the late ones.
    fn request_rebuild_sources(
        &mut self,
        row: usize,
        to_rebuild: &BTreeMap<usize, Vec<usize>>,
    ) -> Result<(), Unavailable> {
        let rows: Vec<usize> = to_rebuild
            .keys()
            .copied()
            .filter(|&other| other >= row)
            .collect();
        loop {
            // Recount in each iteration, because a fragment that was about to be requested may turn
            // out to be lost.
            let have = self.count(row, |state| !matches!(state, BlockState::Failed(_)));
            if have < self.k() {
                if self.front_may_arrive() {
                    return Ok(());
                }
                return Err(Unavailable {
                    have,
                    need: self.k(),
                    reasons: self.reading.reasons(),
                });
            }
            let arriving = self.count(row, |state| {
                matches!(state, BlockState::Received(_) | BlockState::Requested)
            });
            if arriving >= self.k() {
                return Ok(());
            }
            let Some(other) = self.best_unrequested_fragment(row) else {
                return Ok(()); // Enough late blocks may still arrive.
            };
            self.request(other, &rows);
        }
    }

    /// Returns whether the next block to return may still arrive from its own drive.
    fn front_may_arrive(&self) -> bool {
        self.wanted.front().is_some_and(|front| {
            let state = &self.blocks_by_stripe[self.row(front.stripe)][front.fragment];
            matches!(state, BlockState::Requested | BlockState::Late)
        })
    }

    /// Returns the best fragment whose block was not requested yet. Prefers healthy drives, then
    /// near drives, then drives that were not recently late.
    fn best_unrequested_fragment(&self, row: usize) -> Option<usize> {
        let health = &self.reading.shared.health;
        let not_requested = self.blocks_by_stripe[row].iter().enumerate();
        let not_requested =
            not_requested.filter(|(_, state)| matches!(state, BlockState::NotRequested));
        not_requested.map(|(index, _)| index).min_by_key(|&index| {
            let drive = self.reading.drive(index);
            let is_suspect = drive.is_none_or(|drive| health.is_suspect(drive, Access::Read));
            let last_late = drive.and_then(|drive| health.last_late_read(drive));
            (is_suspect, !self.reading.near.contains(index), last_late)
        })
    }
}
