//! Retries failed fragments on a spare drive or on the same drive, while their earlier blocks are
//! still in memory.

use bytes::Bytes;
use holdfast_types::Drive;

use super::{BlobWrite, Fragment, Stray};
use crate::location::fragment_index;
use crate::put::writer::Attempt;

impl BlobWrite<'_> {
    /// Restarts lost fragments on spare drives. If there are no spares and the put would fail,
    /// retries them once on their own drives. Returns the indices of the restarted fragments.
    pub(super) fn replace_lost(&mut self, sent: &[Vec<Bytes>]) -> Vec<usize> {
        let lost: Vec<usize> = (0..self.fragments.len())
            .filter(|&index| matches!(self.fragments[index], Fragment::Lost { drive: Some(_), .. }))
            .collect();
        let mut replaced = Vec::new();
        for index in lost {
            let Some(drive) = self.take_spare() else {
                break;
            };
            self.restart_on(index, &drive, backlog(sent, index));
            replaced.push(index);
        }
        replaced.extend(self.retry_on_same_drives(sent));
        replaced
    }

    /// Restarts a lost fragment on another drive.
    pub(super) fn restart_on(&mut self, index: usize, drive: &Drive, backlog: Vec<Bytes>) {
        if let Some(old) = self.fragments[index].committed_on() {
            self.strays.push(Stray {
                index: fragment_index(index),
                drive: old,
            });
        }
        let write = self.begin(index, drive.id, backlog, Attempt::First);
        self.rule.moved(index, drive);
        self.fragments[index] = Fragment::Open(write, drive.id);
        self.shared.counters.fragments_replaced.add(1);
    }

    /// Retries lost fragments on the drives that failed, if the write rule can't be met without
    /// them. A drive may have been offline only briefly. Returns the indices of the retried
    /// fragments.
    fn retry_on_same_drives(&mut self, sent: &[Vec<Bytes>]) -> Vec<usize> {
        let mut tried = Vec::new();
        if self.rule.is_met_by(self.not_lost()) {
            return tried;
        }
        for index in 0..self.fragments.len() {
            if let Fragment::Lost {
                drive: Some(drive), ..
            } = self.fragments[index]
                && !self.no_retry.contains(index)
            {
                self.no_retry.insert(index);
                let write = self.begin(index, drive, backlog(sent, index), Attempt::Last);
                self.fragments[index] = Fragment::Open(write, drive);
                tried.push(index);
            }
        }
        tried
    }

    /// Takes the spare whose failure domain holds the fewest of the remaining fragments.
    fn take_spare(&mut self) -> Option<Drive> {
        let surviving = self.not_lost();
        let best = (0..self.spares.len())
            .min_by_key(|&spare| self.rule.count_in_domain_of(&self.spares[spare], surviving))?;
        Some(self.spares.remove(best))
    }
}

/// Returns a fragment's blocks from the stripes sent so far.
fn backlog(sent: &[Vec<Bytes>], index: usize) -> Vec<Bytes> {
    sent.iter().map(|stripe| stripe[index].clone()).collect()
}
