//! Replication to other buckets. See `docs/internals/adr/0027-links-replicate-state.md`.
//!
//! `route` works off a queue, and `visit` hands each key to `in_order`, `replicas` or `mirror`. Those change existing
//! objects only through `current` and `tags_and_lock`, which replace only what this store last saw or put there.
//! Everything else goes into the `report`. The gateway's `receive` is the other end at a Holdfast.

mod current;
mod extra_keys;
mod fetch;
mod in_order;
mod leased;
mod mirror;
mod observe;
mod replicas;
mod report;
mod route;
mod send;
mod tags_and_lock;
mod visit;
