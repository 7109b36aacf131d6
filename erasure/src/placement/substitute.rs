//! Replaces unwanted drives of a plan where that costs no protection.
//!
//! A fragment goes only to a zone and a node that hold no more of the blob's other fragments than its planned zone and
//! node do. So the blob survives as many failures of zones and nodes as planned, whatever its policy requires.

use holdfast_types::Drive;
use parking_lot::Mutex;
use rand::Rng;

use super::{Group, Plan, Want, room_for, weighted};

impl Plan {
    /// Replaces each unwanted drive with an equally well placed one of `drives` that is wanted, if there is one.
    /// Unwanted drives become the last spares. Cost: a pass over `drives` for each.
    pub(crate) fn substitute(
        &mut self,
        drives: &[Drive],
        want: &Want<'_>,
        is_unwanted: impl Fn(&Drive) -> bool,
        rng: &Mutex<impl Rng>,
    ) {
        let room = room_for(want.layout.fragment_len(want.blob_len));
        let pool = || drives.iter().filter(|it| want.pool.admits(it));
        let planned = || self.chosen.iter().flatten().map(|it| it.id);
        let group = Group::of_set(pool().count(), planned());
        let mut free: Vec<&Drive> = pool()
            .filter(|it| want.pool.can_write(it, room) && !is_unwanted(it))
            .filter(|it| planned().all(|id| id != it.id))
            .collect();
        for index in 0..self.chosen.len() {
            let Some(old) = self.chosen[index].take_if(|it| is_unwanted(it)) else {
                continue;
            };
            let among = self.best_substitutes(&old, &free);
            if among.is_empty() {
                self.chosen[index] = Some(old);
                continue;
            }
            let at = match group {
                Some(group) => group.choose(&free, &among),
                None => {
                    let mut rng = rng.lock();
                    weighted(&free, &among, &mut *rng)
                }
            };
            let new = free.swap_remove(at);
            self.spares.retain(|spare| spare.id != new.id);
            self.spares.push(old);
            self.chosen[index] = Some(new.clone());
        }
        self.spares.sort_by_key(is_unwanted);
    }

    /// The positions in `free` of the best substitutes for `old`, which was taken out of the plan.
    fn best_substitutes(&self, old: &Drive, free: &[&Drive]) -> Vec<usize> {
        let (in_zone, on_node) = self.neighbours(old);
        let loads: Vec<_> = free.iter().map(|it| self.neighbours(it)).collect();
        let allowed = loads.iter().filter(|it| it.0 <= in_zone && it.1 <= on_node);
        let least = allowed.min();
        (0..free.len())
            .filter(|&at| Some(&loads[at]) == least)
            .collect()
    }

    /// How many fragments are in the drive's zone, and on its node.
    fn neighbours(&self, drive: &Drive) -> (usize, usize) {
        let chosen = self.chosen.iter().flatten();
        let in_zone = chosen.filter(|it| it.zone == drive.zone);
        in_zone.fold((0, 0), |(zone, node), it| {
            (zone + 1, node + usize::from(it.node == drive.node))
        })
    }
}
