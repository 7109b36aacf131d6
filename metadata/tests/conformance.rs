//! One suite of stories for both databases: each is told over SQLite and over PostgreSQL.
#![allow(clippy::unwrap_used)]

#[path = "conformance/postgres_server.rs"]
mod postgres_server;
#[path = "conformance/world.rs"]
mod world;
#[path = "conformance/wrapping_key.rs"]
mod wrapping_key;

/// Makes a test of each story for each database.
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

#[path = "conformance/access.rs"]
mod access;
#[path = "conformance/audit.rs"]
mod audit;
#[path = "conformance/backups.rs"]
mod backups;
#[path = "conformance/bounded.rs"]
mod bounded;
#[path = "conformance/buckets.rs"]
mod buckets;
#[path = "conformance/cached_contexts.rs"]
mod cached_contexts;
#[path = "conformance/changes.rs"]
mod changes;
#[path = "conformance/clock.rs"]
mod clock;
#[path = "conformance/console.rs"]
mod console;
#[path = "conformance/copied_parts.rs"]
mod copied_parts;
#[path = "conformance/copying.rs"]
mod copying;
#[path = "conformance/destinations.rs"]
mod destinations;
#[path = "conformance/drive_duty.rs"]
mod drive_duty;
#[path = "conformance/drive_races.rs"]
mod drive_races;
#[path = "conformance/failover.rs"]
mod failover;
#[path = "conformance/faults.rs"]
mod faults;
#[path = "conformance/forbidden.rs"]
mod forbidden;
#[path = "conformance/groups.rs"]
mod groups;
#[path = "conformance/heads.rs"]
mod heads;
#[path = "conformance/hooks.rs"]
mod hooks;
#[path = "conformance/iam.rs"]
mod iam;
#[path = "conformance/interleaving.rs"]
mod interleaving;
#[path = "conformance/invariants.rs"]
mod invariants;
#[path = "conformance/journal.rs"]
mod journal;
#[path = "conformance/journal_holders.rs"]
mod journal_holders;
#[path = "conformance/journal_terms.rs"]
mod journal_terms;
#[path = "conformance/kill.rs"]
mod kill;
#[path = "conformance/leases.rs"]
mod leases;
#[path = "conformance/lifecycle.rs"]
mod lifecycle;
#[path = "conformance/lifecycle_interleaving.rs"]
mod lifecycle_interleaving;
#[path = "conformance/lifecycle_model.rs"]
mod lifecycle_model;
#[path = "conformance/links.rs"]
mod links;
#[path = "conformance/listing.rs"]
mod listing;
#[path = "conformance/model.rs"]
mod model;
#[path = "conformance/multipart.rs"]
mod multipart;
#[path = "conformance/no_room.rs"]
mod no_room;
#[path = "conformance/notifications.rs"]
mod notifications;
#[path = "conformance/object_lock.rs"]
mod object_lock;
#[path = "conformance/object_lock_model.rs"]
mod object_lock_model;
#[path = "conformance/objects.rs"]
mod objects;
#[path = "conformance/paging.rs"]
mod paging;
#[path = "conformance/placement_index.rs"]
mod placement_index;
#[path = "conformance/policies.rs"]
mod policies;
#[path = "conformance/quotas.rs"]
mod quotas;
#[path = "conformance/races.rs"]
mod races;
#[path = "conformance/rate_limits.rs"]
mod rate_limits;
#[path = "conformance/read_modes.rs"]
mod read_modes;
#[path = "conformance/reencode.rs"]
mod reencode;
#[path = "conformance/reencode_races.rs"]
mod reencode_races;
#[path = "conformance/rename.rs"]
mod rename;
#[path = "conformance/repair.rs"]
mod repair;
#[path = "conformance/round_trips.rs"]
mod round_trips;
#[path = "conformance/row_checks.rs"]
mod row_checks;
#[path = "conformance/seals.rs"]
mod seals;
#[path = "conformance/secrets.rs"]
mod secrets;
#[path = "conformance/shared_locks.rs"]
mod shared_locks;
#[path = "conformance/snapshots.rs"]
mod snapshots;
#[path = "conformance/stage.rs"]
mod stage;
#[path = "conformance/sweep.rs"]
mod sweep;
#[path = "conformance/together.rs"]
mod together;
#[path = "conformance/transfer.rs"]
mod transfer;
#[path = "conformance/transitions.rs"]
mod transitions;
#[path = "conformance/versions.rs"]
mod versions;
