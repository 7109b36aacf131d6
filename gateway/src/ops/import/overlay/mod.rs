//! Overlays: buckets that show objects for which they have no rows. These are forks (writable
//! clones of a bucket), buckets that are being imported from another S3 service, caches of such a
//! service, and past states (a bucket as of a snapshot or an earlier time).
//!
//! If the bucket has its own rows for a key, they take precedence. Otherwise the key is resolved in
//! its [`Base`]. The `read` module does lookups and listings, and `write` copies an object from the
//! base before a command changes it. See `docs/internals/adr/0026-imports-are-overlays.md`.

mod cache;
mod read;
mod write;

use holdfast_metadata::model::Bucket;

pub(crate) use self::write::{KeyWrite, Write};
use holdfast_s3::name::BucketName;

/// The layer beneath a bucket's own rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Base {
    /// A snapshot, or the state of a bucket at an earlier time. The database merges the layers.
    Snapshot,
    /// The source of an import. The gateway merges the layers.
    Source,
    /// The source of a cache. It alone decides the keys outside pins.
    Cache,
}

impl Base {
    /// Returns `None` for the current state of an ordinary bucket. The kinds never overlap,
    /// because a cache or a bucket that is being imported has no past states.
    fn of(name: &BucketName, bucket: &Bucket) -> Option<Self> {
        if name.point().is_some() || bucket.mode.is_fork() {
            Some(Self::Snapshot)
        } else if bucket.mode.is_cache() {
            Some(Self::Cache)
        } else {
            bucket.mode.is_importing().then_some(Self::Source)
        }
    }
}
