//! A region's pending copies, as its copy worker reads them.
//!
//! A pending (*owed*) copy is a blob that the region should have and lacks. Each bucket has one
//! queue per priority. A blob's *owners* are the versions and parts that refer to it.
//!
//! The database may be in another region, so one round trip fetches pages of several queues. A
//! second fetches the owners of shared blobs, if there are any. Each entry then has everything
//! needed to make the copy.

pub(crate) mod attempts;
mod commands;
mod methods;
mod queries;
pub(crate) mod table;

use holdfast_types::{BlobId, BlobLocation};

use crate::model::{BucketId, StoredChecksum};
use crate::placement::reencode::BlobOwners;
use crate::regions::CopyPriority;

/// Returns the id under which the parts of a bucket's open uploads are queued. No bucket has this
/// id.
pub const fn upload_parts_queue(bucket: BucketId) -> BucketId {
    BucketId(-bucket.0)
}

/// Whether `queue` is an id from [`upload_parts_queue`].
pub const fn is_upload_parts_queue(queue: BucketId) -> bool {
    queue.0 < 0
}

/// Identifies a region's queue of pending copies for one bucket and priority. It is ordered oldest
/// first.
pub type CopyQueueId = (BucketId, CopyPriority);

/// A position in a queue: the time since which a blob is pending, and its id.
pub type CopyQueueCursor = (u64, BlobId);

/// A request for a page of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyPageRequest {
    /// The queue.
    pub list: CopyQueueId,
    /// The cursor, or `None` to start at the beginning.
    pub after: Option<CopyQueueCursor>,
}

/// A pending copy of a blob to a region. Workers send it to each other as JSON.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct QueuedCopy {
    /// The blob.
    pub blob: BlobId,
    /// Its length in bytes.
    pub len: u64,
    /// The bucket whose versions need the blob in the region.
    pub bucket: BucketId,
    /// The policy under which the copy was queued.
    pub policy: String,
    /// The blob's owners in all buckets, which determine its layout. Empty if its only owner is in
    /// `bucket` or the copy is not needed.
    pub owners: BlobOwners,
    /// The time since which the copy is pending.
    pub since_ms: u64,
    /// Whether the copy is still needed. It is if a version uses the blob. It also is if the blob
    /// belongs to a *fallback* (an overwritten version that is kept for a lagging region), and that
    /// fallback is the next one of its key to be copied.
    pub is_needed: bool,
    /// Whether its bucket's policy, one of its replication rules or an unfinished snapshot copy
    /// sends objects to the region.
    pub is_named_by_bucket: bool,
    /// The key of one of the objects or uploads that use the blob.
    pub key: Vec<u8>,
    /// The checksum from its upload, if it is a whole object or part and not encrypted.
    pub checksum: Option<StoredChecksum>,
    /// Its newest placement (layout and drives) in each region that has one.
    pub places: Vec<BlobLocation>,
}

impl QueuedCopy {
    /// Returns the copy's position in its queue.
    pub const fn cursor(&self) -> CopyQueueCursor {
        (self.since_ms, self.blob)
    }
}
