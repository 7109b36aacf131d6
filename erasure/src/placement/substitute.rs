//! Replaces unwanted drives in a plan, if that does not reduce fault tolerance.
//!
//! A fragment moves only to a zone and a node that hold no more of the blob's other fragments than
//! its planned zone and node do. The blob therefore survives as many zone and node failures as
//! planned, whatever its policy requires.

use holdfast_types::Drive;
use parking_lot::Mutex;
use rand::Rng;

use super::{Group, PlacementRequest, Plan, space_needed, weighted};

impl Plan {
    /// Replaces each unwanted drive with an equally well placed drive from `drives`, if there is
    /// one. The replaced drives become the last spares. Cost: one pass over `drives` per unwanted
    /// drive.
    pub(crate) fn substitute(
        &mut self,
        drives: &[Drive],
        request: &PlacementRequest<'_>,
        is_unwanted: impl Fn(&Drive) -> bool,
        rng: &Mutex<impl Rng>,
    ) {
        let needed_bytes = space_needed(request.layout.fragment_len(request.blob_len));
        let pool = || drives.iter().filter(|it| request.pool.admits(it));
        let planned = || self.chosen.iter().flatten().map(|it| it.id);
        let group = Group::of_set(pool().count(), planned());
        let mut free: Vec<&Drive> = pool()
            .filter(|it| request.pool.can_write(it, needed_bytes) && !is_unwanted(it))
            .filter(|it| planned().all(|id| id != it.id))
            .collect();
        for index in 0..self.chosen.len() {
            let Some(old) = self.chosen[index].take_if(|it| is_unwanted(it)) else {
                continue;
            };
            let best_positions = self.best_substitutes(&old, &free);
            if best_positions.is_empty() {
                self.chosen[index] = Some(old);
                continue;
            }
            let at = match group {
                Some(group) => group.choose(&free, &best_positions),
                None => {
                    let mut rng = rng.lock();
                    weighted(&free, &best_positions, &mut *rng)
                }
            };
            let new = free.swap_remove(at);
            self.spares.retain(|spare| spare.id != new.id);
            self.spares.push(old);
            self.chosen[index] = Some(new.clone());
        }
        self.spares.sort_by_key(is_unwanted);
    }

    /// Returns the positions in `free` of the best substitutes for `old`, which was removed from
    /// the plan.
    fn best_substitutes(&self, old: &Drive, free: &[&Drive]) -> Vec<usize> {
        let (in_zone, on_node) = self.domain_load(old);
        let loads: Vec<_> = free.iter().map(|it| self.domain_load(it)).collect();
        let allowed = loads.iter().filter(|it| it.0 <= in_zone && it.1 <= on_node);
        let min_load = allowed.min();
        (0..free.len())
            .filter(|&at| Some(&loads[at]) == min_load)
            .collect()
    }

    /// Returns the numbers of planned fragments in the drive's zone and on its node.
    fn domain_load(&self, drive: &Drive) -> (usize, usize) {
        let chosen = self.chosen.iter().flatten();
        let in_zone = chosen.filter(|it| it.zone == drive.zone);
        in_zone.fold((0, 0), |(zone, node), it| {
            (zone + 1, node + usize::from(it.node == drive.node))
        })
    }
}
