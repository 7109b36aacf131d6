//! The copies that a region is owed, as its copy worker reads them.
//!
//! The database may be in another region, so one round trip brings pages of several lists and, if blobs are shared, a second
//! one their owners. Each row then has all that a copy needs.

use holdfast_types::{BlobId, BlobLocation};

use crate::model::{BucketId, StoredChecksum};
use crate::reencode::BlobOwners;
use crate::regions::Turn;

/// The id under which the parts of a bucket's open uploads are queued. No bucket has it.
#[must_use]
pub const fn early_queue(bucket: BucketId) -> BucketId {
    BucketId(-bucket.0)
}

/// See [`early_queue`].
#[must_use]
pub const fn is_early_queue(queue: BucketId) -> bool {
    queue.0 < 0
}

/// What a region is owed of one bucket at one priority, oldest first.
pub type OwedList = (BucketId, Turn);

/// A position in an [`OwedList`]: since when a blob is owed, and its id.
pub type OwedCursor = (u64, BlobId);

/// Asks for a page of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OwedPage {
    /// The list.
    pub list: OwedList,
    /// `None`: from its beginning.
    pub after: Option<OwedCursor>,
}

/// A blob that a region is to get. Workers send it to each other as JSON.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct OwedCopy {
    /// The blob.
    pub blob: BlobId,
    /// Its length in bytes.
    pub len: u64,
    /// The bucket whose versions need it there.
    pub bucket: BucketId,
    /// The policy by which it is owed.
    pub policy: String,
    /// Its owners in all buckets, which decide its layout. Empty if its only owner is in `bucket`, or it is not needed.
    pub owners: BlobOwners,
    /// Since when.
    pub since_ms: u64,
    /// Whether a version has it, or the replaced version of its key that is to be copied next.
    pub is_needed: bool,
    /// Whether its bucket's policy, one of its replication rules or a pending snapshot names the region.
    pub is_named_by_bucket: bool,
    /// The key of one of the objects or uploads that have it.
    pub key: Vec<u8>,
    /// The checksum from its upload, if it is a whole object or part and not encrypted.
    pub checksum: Option<StoredChecksum>,
    /// Its newest placement in each region that has one.
    pub places: Vec<BlobLocation>,
}

impl OwedCopy {
    /// Its position in its list.
    #[must_use]
    pub const fn cursor(&self) -> OwedCursor {
        (self.since_ms, self.blob)
    }
}
