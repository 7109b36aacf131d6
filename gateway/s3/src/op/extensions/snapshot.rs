//! Inputs and outputs of two extensions of S3. A *snapshot* is a read-only state of a bucket at one
//! moment. The *change feed* lists a bucket's changes in order, from a cursor.

use holdfast_model::history::feed::{FeedCursor, FeedPage};
use holdfast_model::history::point::SnapshotName;
use holdfast_model::history::snapshot::Snapshot;

use crate::name::BucketName;
use crate::op::{Encoding, ListPosition};

/// CreateSnapshot and DeleteSnapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The snapshot.
    pub name: SnapshotName,
}

/// The response to CreateSnapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateSnapshotOutput {
    /// The bucket.
    pub bucket: BucketName,
    /// The new snapshot.
    pub snapshot: Snapshot,
}

/// ListSnapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListSnapshotsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// Maximum number of snapshots per page, from 1 to 1,000.
    pub max_keys: u32,
    /// Where the previous page ended.
    pub continuation: Option<ListPosition>,
}

/// A page of snapshots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListSnapshotsOutput {
    /// The snapshots, newest first.
    pub snapshots: Vec<Snapshot>,
    /// Where the next page begins, if there is one.
    pub next: Option<ListPosition>,
}

/// ListChanges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListChangesInput {
    /// The bucket.
    pub bucket: BucketName,
    /// `None` starts at the oldest change of the feed.
    pub after: Option<FeedCursor>,
    /// Maximum number of changes per page, from 1 to 1,000.
    pub max_keys: u32,
    /// The encoding of keys in the response.
    pub encoding: Encoding,
}

/// The response to ListChanges: a page of changes. The response omits who made each change and from
/// which IP address.
pub type ListChangesOutput = FeedPage;
