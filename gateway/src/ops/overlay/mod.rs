//! Buckets that show objects for which they have no rows: forks, imports and past states.
//!
//! A bucket's own rows decide about a key if it has any, and otherwise its [`Base`] does. Operations look up and list
//! through `read`, and `write` copies an object up before a command changes it.
//! See `docs/internals/adr/0026-imports-are-overlays.md`.

mod read;
mod write;

use holdfast_metadata::model::Bucket;

pub(super) use self::write::{KeyWrite, Write};
use holdfast_s3::name::BucketName;

/// The layer beneath a bucket's own rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Base {
    /// A snapshot or another point in a history. The database merges the layers.
    Snapshot,
    /// The source of an import. The gateway merges the layers.
    Source,
}

impl Base {
    /// `None` for the present state of an ordinary bucket. A bucket that is being imported has no history.
    fn of(name: &BucketName, bucket: &Bucket) -> Option<Self> {
        if name.point().is_some() || bucket.mode.is_fork() {
            Some(Self::Snapshot)
        } else {
            bucket.mode.is_importing().then_some(Self::Source)
        }
    }
}
