//! The conformance suite. Each test runs on both SQLite and PostgreSQL.
#![allow(clippy::unwrap_used)]

use holdfast_test_support::postgres_server;

mod world;
mod wrapping_key;

/// Defines a test for each given function and each database.
macro_rules! on_both {
    ($($story:ident),* $(,)?) => {
        mod sqlite {
            $(#[test]
            fn $story() {
                crate::world::on_sqlite(super::$story);
            })*
        }
        mod postgres {
            $(#[test]
            fn $story() {
                crate::world::on_postgres(super::$story);
            })*
        }
    };
}
use on_both;

mod access;
mod audit;
mod backups;
mod bounded;
mod bucket_moves;
mod buckets;
mod cached_contexts;
mod caches;
mod changes;
mod clock;
mod console;
mod copied_parts;
mod copying;
mod destinations;
mod drills;
mod drive_duty;
mod drive_races;
mod failover;
mod far;
mod faults;
mod forbidden;
mod groups;
mod heads;
mod hooks;
mod iam;
mod interleaving;
mod invariants;
mod journal;
mod journal_holders;
mod journal_quorum;
mod journal_terms;
mod kill;
mod leases;
mod lifecycle;
mod lifecycle_interleaving;
mod lifecycle_model;
mod links;
mod listing;
mod model;
mod multipart;
mod no_room;
mod notifications;
mod object_lock;
mod object_lock_model;
mod objects;
mod open_snapshot;
mod paging;
mod placement_index;
mod policies;
mod quotas;
mod races;
mod rate_limits;
mod read_modes;
mod reencode;
mod reencode_races;
mod rename;
mod repair;
mod round_trips;
mod row_checks;
mod row_journal;
mod row_journal_faults;
mod seals;
mod secrets;
mod sets;
mod shared_locks;
mod snapshots;
mod stage;
mod sweep;
mod together;
mod transfer;
mod transitions;
mod upgrade;
mod usage;
mod versions;
mod write_order;
