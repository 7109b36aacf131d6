//! Buckets that are being imported from another S3 service. See
//! `docs/internals/adr/0026-imports-are-overlays.md`.
//!
//! The other service's bucket is the *source*. The *switch* is the moment from which, according to
//! the operator, no client writes to the source any more. A command fails with `SourceChanged` if
//! the import is no longer in the state that the caller read.
//!
//! - **A key's versions arrive newest first,** at sequences below those of all local writes. So if
//!   a key has any version here, its newest one is here, and ordinary commands find the true
//!   current version without asking the source.
//! - **Removing or updating a version leaves an *override*,** a row that hides the source's version
//!   and keeps it from being imported again.
//! - **Once a client has changed a key, its local state is authoritative.** The gateway therefore
//!   imports all versions of a key before a client may delete one by its id.
//! - **Until the switch, the source is authoritative for all other keys,** including deletes.
//! - **A change at the source after a client's local change, or after the switch,** is recorded as
//!   a conflict.
//! - **The source may be the folders of a stopped MinIO.** If MinIO is run on them again, each
//!   local change from before that is a conflict too.

pub(crate) mod at_finish;
pub mod caches;
pub(crate) mod earlier_tags;
pub(crate) mod jobs;
mod methods;
mod model;
pub(crate) mod overrides;
pub(crate) mod place;
pub(crate) mod seen;

pub use at_finish::VersionDigest;
pub use model::{
    Import, ImportJob, ImportPhase, ImportProblem, KeyState, Pass, PassCursor, ReleaseSpace,
    SourceInfo, Tally, VolumeInfo,
};
pub use seen::{RecordReason, SeenSetting, SeenSettings, SourceState, VersionState};
