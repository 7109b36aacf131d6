//! Snapshots, history windows, restores, forks and change feeds.
//!
//! A *cut* is a consistent state of a bucket: each key's visible object with its tags and ACL. A
//! snapshot is a named cut, and a window keeps a cut for each second with writes.
//!
//! The table `history` is an undo log: the first change of a key after a cut copies the key's old
//! state there. A key's state at cut C is therefore its first row at or after C, or else its
//! current version. No object bytes are copied. See
//! `docs/internals/adr/0024-history-is-an-undo-log.md` for the ordering rules.
//!
//! Objects that exist only in past states are still repaired, scrubbed, re-encoded and covered by
//! key rotation. Lifecycle transitions to another storage class skip them. The transition of a live
//! object also applies to the past states and forks that have it, but does not lower their
//! redundancy.

pub(crate) mod base_denies;
pub(crate) mod copies;
pub(crate) mod cuts;
pub(crate) mod diff;
pub(crate) mod feed;
pub(crate) mod forks;
pub(crate) mod histories;
pub(crate) mod kept;
mod last_state;
pub(crate) mod listing;
pub(crate) mod log;
mod methods;
mod model;
pub(crate) mod named;
mod paths;
pub(crate) mod prune;
pub(crate) mod quota_limit;
pub(crate) mod restore;
pub(crate) mod review;
pub(crate) mod safe_points;
pub(crate) mod take;
pub(crate) mod undo_log;
pub(crate) mod view;

pub use base_denies::BaseDenies;
pub use holdfast_model::history::error::HistoryError;
pub use holdfast_model::history::feed::{FeedCursor, FeedPage};
pub use holdfast_model::history::point::{Point, SnapshotName};
pub use holdfast_model::history::restore::{Restore, SkippedKey};
pub use holdfast_model::history::settings::{HistorySettings, Schedule};
pub use holdfast_model::history::snapshot::{Snapshot, SnapshotCopy};
pub use model::{
    DiffCursor, DiffEntry, DiffPage, Fork, ForkState, History, KeptVersions, NewSnapshot,
    RestoreRequest, RestoreState,
};
pub use paths::{Requester, RestoreCheck};
pub use restore::{ENCRYPTED_SINCE, loses_encryption};
pub use safe_points::advance::{Arrival, DuePoints};
pub use safe_points::recover::{
    LaterProtection, LossSnapshot, Recovered, Recovery, RestoredObject,
};
pub use safe_points::{RegionAvailability, SafePoint};
