//! RestoreObject. Objects of every storage class are readable at once, so there is never anything to restore.

use crate::name::{BucketName, ObjectKey, VersionId};

/// RestoreObject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreObjectInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
    /// The version, or `None` for the current one.
    pub version_id: Option<VersionId>,
}
