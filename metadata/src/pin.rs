//! Ties commands to the bucket and the version for which a request was authorized.
//!
//! Commands name buckets and versions by names, which can be reused: another account may create a
//! bucket of the same name during a long upload, and every unversioned object has the id `null`.

use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::model::BucketId;

/// What the names in a command must resolve to. The default accepts anything.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Pin {
    pub(crate) bucket: Option<BucketId>,
    pub(crate) version: Option<Uuid>,
}

impl Pin {
    pub(crate) fn check_bucket(self, found: BucketId) -> Result<()> {
        match self.bucket {
            Some(pinned) if pinned != found => Err(MetadataError::NoSuchBucket),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_version(self, found: Option<Uuid>) -> Result<()> {
        match self.version {
            Some(pinned) if Some(pinned) != found => Err(MetadataError::NoSuchVersion),
            _ => Ok(()),
        }
    }
}
