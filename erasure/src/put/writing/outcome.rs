//! Builds the result of a put: the receipt or the quorum error.
//!
//! The receipt lists the durable fragments, and the missing ones as *debts* for repair. *Strays*
//! are leftover copies on drives that the put gave up.

use holdfast_types::{DriveId, FragmentId, Placement};

use super::{BlobWrite, Fragment};
use crate::failure::FragmentFailure;
use crate::location::fragment_index;
use crate::put::quorum::FragmentSet;
use crate::put::{Debt, QuorumLost, Receipt};

impl BlobWrite<'_> {
    pub(super) fn quorum_lost(&self, durable: FragmentSet) -> QuorumLost {
        let reasons = self
            .fragments
            .iter()
            .enumerate()
            .filter_map(|(index, fragment)| {
                let Fragment::Lost { drive, reason, .. } = fragment else {
                    return None;
                };
                let index = fragment_index(index);
                Some(FragmentFailure {
                    index,
                    drive: *drive,
                    reason: reason.clone(),
                })
            });
        QuorumLost {
            left: self.leftovers(),
            layout: self.spec.layout,
            protect: self.spec.protect,
            needed: usize::from(self.spec.write_quorum()),
            durable: durable.len(),
            reasons: reasons.collect(),
        }
    }

    /// Returns the fragments that may remain on drives because they were asked to commit.
    fn leftovers(&self) -> Vec<(DriveId, FragmentId)> {
        let strays = self.strays.iter();
        let strays = strays.map(|stray| (stray.drive, self.header(usize::from(stray.index.0)).id));
        let placed = self.fragments.iter().enumerate();
        let placed = placed.filter_map(|(index, fragment)| {
            Some((fragment.committed_on()?, self.header(index).id))
        });
        placed.chain(strays).collect()
    }

    pub(super) fn receipt(self) -> Receipt {
        let mut drives = Vec::with_capacity(self.fragments.len());
        let mut debts = Vec::new();
        for (index, fragment) in self.fragments.into_iter().enumerate() {
            match fragment {
                Fragment::Durable(drive) => drives.push(Some(drive)),
                Fragment::Lost { drive, reason, .. } => {
                    drives.push(None);
                    debts.push(Debt {
                        index: fragment_index(index),
                        drive,
                        reason,
                    });
                }
                Fragment::Open(..) | Fragment::Committing(_) => {
                    unreachable!("all fragments are durable or lost when the commits are over")
                }
            }
        }
        let Self {
            shared,
            spec,
            strays,
            ..
        } = self;
        shared.counters.blobs_put.add(1);
        shared
            .counters
            .bytes_put
            .add(usize::try_from(spec.len).unwrap_or(usize::MAX));
        shared.counters.fragments_owed.add(debts.len());
        let placement = Placement {
            region: spec.pool.region,
            generation: spec.generation,
            layout: spec.layout,
            drives,
        };
        Receipt {
            blob: spec.blob,
            len: spec.len,
            placement,
            debts,
            strays,
        }
    }
}
