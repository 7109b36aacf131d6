//! Replication to other buckets. See `docs/internals/adr/0027-links-replicate-state.md`.
//!
//! A *route* is a bucket and one destination. A *visit* brings one key up to date at the
//! destination. Each version that the destination has acknowledged has a *receipt*, which records
//! its id, ETag, tags and lock there. "Here" means this store and "there" means the destination.
//!
//! `route` processes a route's queue of changed keys. `visit` hands each key to one of three
//! modules:
//!
//! - `in_order`, for an ordinary S3 destination.
//! - `replicas`, for a versioned bucket of another Holdfast. That store's gateway handles the
//!   writes in `ops/put/replica.rs`.
//! - `mirror`, for sending an imported bucket's changes back to its source.
//!
//! These modules change existing objects only through `current` and `tags_and_lock`, which replace
//! only state that this store last saw or wrote there. Every other difference is collected by
//! `report` for the operator.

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
