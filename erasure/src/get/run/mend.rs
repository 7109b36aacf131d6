//! Rebuilds failed or late blocks from other blocks of their stripe.
//!
//! This is the degraded path of a read. A *row* is one stripe of the run that is being read.

use std::collections::BTreeMap;

use super::{Cell, Run};
use crate::get::reading::Unavailable;
use crate::health::Use;

impl Run {
    /// Rebuilds the wanted blocks that failed or are late, or requests the blocks needed to do so.
    pub(super) async fn mend(&mut self) -> Result<(), Unavailable> {
        let troubled = self.troubled();
        for (&row, fragments) in &troubled {
            let have = self.count(row, |cell| matches!(cell, Cell::Have(_)));
            if have >= self.k() {
                self.rebuild(row, fragments).await;
            } else if let Err(unavailable) = self.ask_others(row, &troubled)
                && self
                    .wanted
                    .front()
                    .is_some_and(|front| self.row(front.stripe) == row)
            {
                return Err(unavailable); // In a later stripe: not before what comes first is out.
            }
        }
        Ok(())
    }

    /// Returns the wanted blocks, by stripe, that failed, are late, or were not requested from
    /// their own drive.
    fn troubled(&self) -> BTreeMap<usize, Vec<usize>> {
        let mut troubled: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for wanted in &self.wanted {
            let row = self.row(wanted.stripe);
            if matches!(
                self.cells[row][wanted.fragment],
                Cell::Unasked | Cell::Late | Cell::Bad(_)
            ) {
                troubled.entry(row).or_default().push(wanted.fragment);
            }
        }
        troubled
    }

    async fn rebuild(&mut self, row: usize, missing: &[usize]) {
        let sources = self.cells[row]
            .iter()
            .enumerate()
            .filter_map(|(index, cell)| match cell {
                Cell::Have(block) => Some((index, block.clone())),
                Cell::Unasked | Cell::Asked | Cell::Late | Cell::Bad(_) => None,
            });
        let sources: Vec<_> = sources.take(self.k()).collect();
        let layout = self.reading.location.placement.layout;
        let coder = &self.reading.shared.coder;
        let blocks = coder.rebuild(layout, sources, missing.to_vec()).await;
        self.reading
            .shared
            .counting
            .blocks_rebuilt
            .add(blocks.len());
        for (&index, block) in missing.iter().zip(blocks) {
            self.cells[row][index] = Cell::Have(block);
        }
    }

    /// Requests enough other blocks that the stripe can be rebuilt if all of them arrive.
    fn ask_others(
        &mut self,
        row: usize,
        troubled: &BTreeMap<usize, Vec<usize>>,
    ) -> Result<(), Unavailable> {
        let rows: Vec<usize> = troubled
            .keys()
            .copied()
            .filter(|&other| other >= row)
            .collect();
        loop {
            // Recount in each iteration, because a fragment that was about to be requested may turn
            // out to be lost.
            let have = self.count(row, |cell| !matches!(cell, Cell::Bad(_)));
            if have < self.k() {
                if self.front_may_come() {
                    return Ok(());
                }
                return Err(Unavailable {
                    have,
                    need: self.k(),
                    reasons: self.reading.reasons(),
                });
            }
            let coming = self.count(row, |cell| matches!(cell, Cell::Have(_) | Cell::Asked));
            if coming >= self.k() {
                return Ok(());
            }
            let Some(other) = self.best_other(row) else {
                return Ok(()); // Those that are late will do: there are enough of them.
            };
            self.ask(other, &rows);
        }
    }

    /// Returns whether the next block to return may still arrive from its own drive.
    fn front_may_come(&self) -> bool {
        self.wanted.front().is_some_and(|front| {
            let cell = &self.cells[self.row(front.stripe)][front.fragment];
            matches!(cell, Cell::Asked | Cell::Late)
        })
    }

    /// Returns the best fragment whose block was not requested yet. Prefers healthy drives, then
    /// near drives, then drives that were not recently late.
    fn best_other(&self, row: usize) -> Option<usize> {
        let health = &self.reading.shared.health;
        let unasked = self.cells[row].iter().enumerate();
        let unasked = unasked.filter(|(_, cell)| matches!(cell, Cell::Unasked));
        unasked.map(|(index, _)| index).min_by_key(|&index| {
            let drive = self.reading.drive(index);
            let is_suspect = drive.is_none_or(|drive| health.suspect(drive, Use::Read));
            let last_late = drive.and_then(|drive| health.last_late_read(drive));
            (is_suspect, !self.reading.near.contains(index), last_late)
        })
    }
}
