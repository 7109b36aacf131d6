//! Live import: a bucket serves its missing objects from another store (the *source*) while a
//! worker copies them.
//!
//! A *pass* is one walk over the source's listing. The *switch* is the moment when clients stop
//! writing to the source. In this module, "here" means this store and "there" means the source.
//!
//! - `serve` handles the gateway's calls, using `read_through` and `listing`.
//! - `pass` walks the source and calls `sync_key` for each key. That calls `copy` for missing
//!   versions, and `labels` to merge tags and object locks.
//! - `choices` records the differences that remain, and carries out the operator's choice for each.
//! - `cache` is an import that copies only what is read or pinned.
//! - `deleted` handles copies that the source no longer has.
//! - `volume` imports from the drive folders of a stopped MinIO (its *volume*). It copies as much
//!   as the free space allows, and in a *release* also deletes MinIO's files. It also finds the
//!   conflicts after MinIO has run again.
//!
//! [`holdfast_metadata::imports`] states the rules that all of these modules rely on.

mod cache;
mod choices;
mod copy;
mod deleted;
mod emptied;
mod identity;
mod labels;
mod late_writes;
mod listing;
mod mirrored;
mod pass;
mod read_through;
mod serve;
mod settings;
mod source;
mod start;
mod steps;
mod sync_key;
mod volume;

pub use cache::CacheOptions;
pub(crate) use cache::Caches;
pub use deleted::set_aside_bucket;
pub use late_writes::LateWrites;
pub use settings::refused_setting;
pub use start::{ImportOptions, ImportPreview};
pub use steps::ImportStep;
pub use volume::release::{
    OWN_VOLUME_LINK, ReleaseForecast, ReleaseOutlook, TAKEOVER_SETTING, VolumeEnd, users_activity,
};
pub use volume::release_space::SpaceForecast;
pub(crate) use volume::space::SpaceLedger;
pub use volume::space::{Room, RoomGauge};
