//! Replication to other buckets. See `docs/internals/adr/0027-links-replicate-state.md`.
//!
//! A *route* is a bucket and one destination. A *visit* brings one key up to date there. Each
//! version that the destination has acknowledged has a *receipt*, which records its state there.
//! "Here" means this store and "there" means the destination.
//!
//! `route` processes a route's queue, and `visit` hands each key to `in_order`, `replicas` or
//! `mirror`. Those change existing objects only through `current` and `tags_and_lock`, which
//! replace only state that this store last saw or wrote there. Every other difference goes into the
//! `report`. If the destination is a Holdfast, its gateway's `ops/put/replica.rs` handles the
//! writes.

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
