//! RenameObject, which AWS has only in directory buckets.

use super::condition::ReadConditions;
use crate::name::{BucketName, ObjectKey};

/// RenameObject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RenameObjectInput {
    /// The bucket of both keys.
    pub bucket: BucketName,
    /// The destination key.
    pub key: ObjectKey,
    /// The source key; never the destination key.
    pub source: ObjectKey,
    /// The conditions on the destination.
    pub conditions: ReadConditions,
    /// The conditions on the source.
    pub source_conditions: ReadConditions,
    /// Makes a repeated request succeed without effect.
    pub client_token: Option<String>,
}
