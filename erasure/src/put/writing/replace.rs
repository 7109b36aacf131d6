//! Another chance for fragments that were not written, while the blocks they have missed are at hand:
//! on a spare drive, or on their own.

use bytes::Bytes;
use holdfast_types::Drive;

use super::{Fragment, Stray, Writing};
use crate::location::fragment_index;
use crate::writer::Attempt;

impl Writing<'_> {
    /// Gives lost fragments to spare drives, from their first block on; where there are none and the
    /// put would fail, to their own drives once more. Returns which.
    pub(super) fn replace_lost(&mut self, sent: &[Vec<Bytes>]) -> Vec<usize> {
        let lost: Vec<usize> = (0..self.fragments.len())
            .filter(|&index| matches!(self.fragments[index], Fragment::Lost { drive: Some(_), .. }))
            .collect();
        let mut replaced = Vec::new();
        for index in lost {
            let Some(drive) = self.take_spare() else {
                break;
            };
            self.hand_over(index, &drive, backlog(sent, index));
            replaced.push(index);
        }
        replaced.extend(self.try_again(sent));
        replaced
    }

    /// Begins a lost fragment anew on another drive.
    pub(super) fn hand_over(&mut self, index: usize, drive: &Drive, backlog: Vec<Bytes>) {
        if let Some(old) = self.fragments[index].committed_on() {
            self.strays.push(Stray {
                index: fragment_index(index),
                drive: old,
            });
        }
        let write = self.begin(index, drive.id, backlog, Attempt::First);
        self.rule.moved(index, drive);
        self.fragments[index] = Fragment::Open(write, drive.id);
        self.shared.counting.fragments_replaced.add(1);
    }

    /// Gives lost fragments to the drives that failed to take them, if the write rule can't be met
    /// without: a drive may have been away for a moment only. Returns which.
    fn try_again(&mut self, sent: &[Vec<Bytes>]) -> Vec<usize> {
        let mut tried = Vec::new();
        if self.rule.met_by(self.kept()) {
            return tried;
        }
        for index in 0..self.fragments.len() {
            if let Fragment::Lost {
                drive: Some(drive), ..
            } = self.fragments[index]
                && !self.given_up.contains(index)
            {
                self.given_up.insert(index);
                let write = self.begin(index, drive, backlog(sent, index), Attempt::Last);
                self.fragments[index] = Fragment::Open(write, drive);
                tried.push(index);
            }
        }
        tried
    }

    /// The spare whose failure domain has the fewest of the fragments that are not lost.
    fn take_spare(&mut self) -> Option<Drive> {
        let kept = self.kept();
        let best = (0..self.spares.len())
            .min_by_key(|&spare| self.rule.shared_with(&self.spares[spare], kept))?;
        Some(self.spares.remove(best))
    }
}

/// A fragment's blocks of the stripes that were sent.
fn backlog(sent: &[Vec<Bytes>], index: usize) -> Vec<Bytes> {
    sent.iter().map(|stripe| stripe[index].clone()).collect()
}
