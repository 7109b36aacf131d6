//! Creates metadata handles whose commands change only the bucket or version that was authorized.

use holdfast_identity::AccountId;
use uuid::Uuid;

use super::Metadata;
use crate::model::BucketId;

impl Metadata {
    /// A handle whose commands fail with `NoSuchBucket` if the bucket that they name has another
    /// id.
    #[must_use]
    pub fn for_bucket(&self, bucket: BucketId) -> Self {
        let mut pinned = self.clone();
        pinned.pin.bucket = Some(bucket);
        pinned
    }

    /// A handle whose commands fail with `Conflict` if the bucket that they name belongs to another
    /// account.
    #[must_use]
    pub fn for_owner(mut self, owner: AccountId) -> Self {
        self.pin.owner = Some(owner);
        self
    }

    /// A handle whose changes of tags and locks fail with `NoSuchVersion` if the version that they
    /// name has another `uid`.
    #[must_use]
    pub fn for_version(&self, uid: Uuid) -> Self {
        let mut pinned = self.clone();
        pinned.pin.version = Some(uid);
        pinned
    }
}
