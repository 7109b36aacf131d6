//! Seeded random fault schedules in one process. The real metadata, data path, drive format and
//! workers run on simulated disks.
//!
//! A schedule writes, copies, deletes and reads objects. Meanwhile drives are removed, returned
//! stale, wiped, swapped, corrupted and filled, syncs fail, the process is killed, and the power is
//! cut. At most two drives are affected at once. Then all faults are cleared, and the workers run
//! until redundancy is full. A deep verification must find nothing, and every object must have its
//! last acknowledged bytes.
//!
//! `HOLDFAST_FAULT_SEEDS` sets the number of seeds, and `HOLDFAST_FAULT_FIRST_SEED` the first. A
//! failing seed is printed, and should be added to the tests below.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod run;
mod world;

use run::run;

fn number(name: &str, otherwise: u64) -> u64 {
    std::env::var(name).map_or(otherwise, |text| text.parse().unwrap())
}

#[test]
fn random_fault_schedules_lose_nothing() {
    let first = number("HOLDFAST_FAULT_FIRST_SEED", 1);
    let seeds = number("HOLDFAST_FAULT_SEEDS", 25);
    for seed in first..first + seeds {
        run(seed);
    }
    println!("seed {first} to {}: nothing lost", first + seeds - 1);
}
