//! Ties commands to the bucket and the version for which a request was authorized.
//!
//! Commands refer to buckets and versions by names, which can be reused. Another account may create
//! a bucket with the same name during a long upload, and every unversioned object has the id
//! `null`. The bucket may also move to another account meanwhile.

use holdfast_identity::AccountId;
use uuid::Uuid;

use crate::error::{MetadataError, Result};
use crate::model::BucketId;
use crate::objects::write_order::WriteOrder;

/// The ids to which the names in a command must resolve. The default accepts anything.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AuthorizedTarget {
    pub(crate) bucket: Option<BucketId>,
    pub(crate) owner: Option<AccountId>,
    pub(crate) version: Option<Uuid>,
    /// Set for a client's write, which must not change a key that a later request has changed.
    pub(crate) write_order: Option<WriteOrder>,
}

impl AuthorizedTarget {
    /// Returns the write's arrival time, or 0 for a change that is not ordered among the clients'
    /// writes.
    pub(crate) fn arrived_ms(self) -> u64 {
        self.write_order.map_or(0, |it| it.arrived_ms)
    }

    /// Whether a request that arrived after this write has already changed the key.
    pub(crate) fn is_overtaken(self, last_arrived_ms: Option<u64>) -> bool {
        self.write_order
            .is_some_and(|it| it.is_overtaken(last_arrived_ms))
    }

    pub(crate) fn check_bucket(self, found: BucketId, owner: AccountId) -> Result<()> {
        match (self.bucket, self.owner) {
            (Some(authorized), _) if authorized != found => Err(MetadataError::NoSuchBucket),
            (_, Some(authorized)) if authorized != owner => Err(MetadataError::conflict(
                "the bucket was moved to another account during this request: repeat the request",
            )),
            _ => Ok(()),
        }
    }

    pub(crate) fn check_version(self, found: Option<Uuid>) -> Result<()> {
        match self.version {
            Some(authorized) if Some(authorized) != found => Err(MetadataError::NoSuchVersion),
            _ => Ok(()),
        }
    }
}
