//! The API for named snapshots.

use serde::{Deserialize, Serialize};

use crate::endpoint::endpoints;
use crate::regions::safe_points::SafePointView;
use crate::status::CountView;

endpoints! {
    /// Takes a snapshot of 1 to 100 buckets at one consistent point.
    CreateSnapshot: POST "/admin/v1/snapshots",
        SnapshotRequest => SnapshotsView, created(), slow();
    /// Lists a bucket's snapshots, newest first, 500 a page. `automatic` adds its history window and safe points.
    ListSnapshots(bucket; after, limit, automatic): GET "/admin/v1/buckets/{bucket}/snapshots",
        () => SnapshotsView;
    /// Shows a snapshot.
    GetSnapshot(bucket, name): GET "/admin/v1/buckets/{bucket}/snapshots/{name}",
        () => SnapshotView;
    /// Shows the newest snapshot that is complete in a region.
    GetNewestSnapshotInRegion(bucket, region): GET "/admin/v1/buckets/{bucket}/newest-snapshot/{region}",
        () => SnapshotView;
    /// Locks a snapshot, or extends its lock. Nothing can shorten a lock.
    LockSnapshot(bucket, name): POST "/admin/v1/buckets/{bucket}/snapshots/{name}/lock",
        LockRequest => SnapshotView;
    /// Starts to copy a snapshot's data to regions.
    CopySnapshot(bucket, name): POST "/admin/v1/buckets/{bucket}/snapshots/{name}/copy",
        CopyRequest => SnapshotView;
    /// Computes the space that deleting snapshots would free. Returns 409 if one is locked.
    PreviewSnapshotDeletion(bucket): POST "/admin/v1/buckets/{bucket}/preview-snapshot-deletion",
        SnapshotNames => FreedView, slow();
    /// Deletes up to 1,000 snapshots, all or none.
    DeleteSnapshots(bucket): POST "/admin/v1/buckets/{bucket}/delete-snapshots",
        SnapshotNames => SnapshotNames;
}

/// A snapshot to take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SnapshotRequest {
    /// 1 to 100 buckets.
    pub buckets: Vec<String>,
    /// Its name in each of them: 1 to 48 of `a-z`, `0-9` and single hyphens.
    pub name: String,
    /// How long it can't be deleted.
    #[serde(default)]
    pub lock: Option<LockRequest>,
    /// The regions that get all its bytes.
    #[serde(default)]
    pub regions: Vec<String>,
}

/// The end of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum LockRequest {
    /// This many seconds from now, by the server's clock.
    ForSeconds(u64),
    /// This time, in milliseconds since 1970.
    UntilMs(u64),
}

impl LockRequest {
    /// Returns the time at which the lock ends if it starts at `now_ms`.
    pub const fn end_ms(self, now_ms: u64) -> u64 {
        match self {
            Self::ForSeconds(seconds) => now_ms.saturating_add(seconds.saturating_mul(1000)),
            Self::UntilMs(until_ms) => until_ms,
        }
    }
}

/// Where a snapshot is to be copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CopyRequest {
    /// Regions, in addition to those that it already names.
    pub regions: Vec<String>,
}

/// Snapshots of one bucket.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SnapshotNames {
    /// Up to 1,000 names.
    pub names: Vec<String>,
}

impl SnapshotNames {
    /// Maximum number of names in one request.
    pub const MAX: usize = 1000;
}

/// The space that deleting snapshots would free.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FreedView {
    /// The versions that nothing else holds. Their bytes are an upper bound, because copies share bytes.
    pub freed: CountView,
}

/// A page of snapshots.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SnapshotsView {
    /// The snapshots.
    pub snapshots: Vec<SnapshotView>,
    /// The value of `after` for the next page; `null` on the last.
    pub next: Option<String>,
    /// Only on request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatic: Option<AutomaticSnapshotsView>,
}

/// The snapshots of a bucket that have no name and advance by themselves.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AutomaticSnapshotsView {
    /// Every second since this time can be read, in milliseconds since 1970; `null` without a history window.
    pub window_from_ms: Option<u64>,
    /// One for each region that the bucket is copied to.
    pub safe_points: Vec<SafePointView>,
    /// Whether overwritten versions are kept because a region lacks their successors.
    pub has_fallbacks: bool,
}

/// A snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SnapshotView {
    /// Its bucket.
    pub bucket: String,
    /// Its name.
    pub name: String,
    /// The bucket name under which S3 clients read it.
    pub alias: String,
    /// When it was taken, in milliseconds since 1970.
    pub taken_ms: u64,
    /// Until then it can't be deleted; `null` if it has no lock or the lock has ended.
    pub locked_until_ms: Option<u64>,
    /// The interval of the schedule that took it; `null` if no schedule did.
    pub every_seconds: Option<u64>,
    /// The regions that it names.
    pub copies: Vec<SnapshotCopyView>,
}

/// A snapshot in a region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SnapshotCopyView {
    /// The region.
    pub region: String,
    /// When the region was found to have all its bytes; `null` until then.
    pub complete_ms: Option<u64>,
}
