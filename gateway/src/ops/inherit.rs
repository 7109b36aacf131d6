//! Before a write changes a key of a fork, the fork copies in the object that it inherits under that key.
//!
//! Commands see only a bucket's own rows. Without the copy, a deleted object would stay visible and a condition would
//! miss it. `service.rs` calls [`Handler::inherit`] before every write, so a new write does not compile until its input
//! implements [`Write`].

use holdfast_metadata::identity::BucketContext;

use super::Handler;
use super::error::Target;
use crate::access::{self, Object};
use crate::s3::error::S3Error;
use crate::s3::name::{BucketName, ObjectKey, VersionId};
use crate::s3::op::{self, ObjectToDelete};

/// The input of an operation that writes.
pub(super) trait Write {
    /// The keys that it may change, and their bucket.
    fn changed_keys(&self) -> Option<(&BucketName, Keys<'_>)>;
}

/// The keys of a write, by how they are authorized.
#[derive(Clone, Copy)]
pub(super) enum Keys<'a> {
    /// A key that the request's head has authorized.
    One(&'a ObjectKey),
    /// The source and the destination of a rename.
    Two(&'a ObjectKey, &'a ObjectKey),
    /// An object whose ACL and tags decide.
    Stored(&'a ObjectKey, Option<&'a VersionId>),
    /// The keys of DeleteObjects, each of which is authorized by itself.
    Listed(&'a [ObjectToDelete]),
}

impl Handler {
    /// Does nothing unless the write changes keys of a fork.
    pub(super) async fn inherit(
        &self,
        changed: Option<(&BucketName, Keys<'_>)>,
    ) -> Result<(), S3Error> {
        let Some((name, keys)) = changed else {
            return Ok(());
        };
        let context = self.bucket_context(name).await?;
        if !context.bucket.history.is_fork {
            return Ok(());
        }
        Box::pin(self.inherit_in_fork(name, &context, keys)).await
    }

    async fn inherit_in_fork(
        &self,
        name: &BucketName,
        fork: &BucketContext,
        keys: Keys<'_>,
    ) -> Result<(), S3Error> {
        let keys = match keys {
            Keys::One(key) => vec![key],
            Keys::Two(source, key) => vec![source, key],
            Keys::Stored(key, version_id) => {
                self.find(name, key, version_id).await?;
                vec![key]
            }
            Keys::Listed(objects) => {
                let is_allowed = |object: &&ObjectToDelete| {
                    let listed = Object::named(name, fork, &object.key, object.version_id.as_ref());
                    access::authorize_listed_delete(&self.request, listed, &object.condition)
                        .is_ok()
                };
                objects
                    .iter()
                    .filter(is_allowed)
                    .map(|it| &it.key)
                    .collect()
            }
        };
        let mut keys: Vec<_> = keys.iter().map(|key| key.as_bytes().to_vec()).collect();
        keys.sort_unstable();
        keys.dedup();
        let inherited = self.metadata.inherit(&fork.bucket, &keys).await;
        inherited.map_err(|e| Target::bucket(name).error(e))
    }
}

/// Implements [`Write`] for each of the inputs by one expression.
macro_rules! changes {
    ($($input:ident),+ => |$it:pat_param| $keys:expr) => {
        $(impl Write for op::$input {
            fn changed_keys(&self) -> Option<(&BucketName, Keys<'_>)> {
                let $it = self;
                $keys
            }
        })+
    };
}

changes!(PutObjectInput, CopyObjectInput, CompleteMultipartUploadInput, DeleteObjectInput
    => |it| Some((&it.bucket, Keys::One(&it.key))));
changes!(RenameObjectInput => |it| Some((&it.bucket, Keys::Two(&it.source, &it.key))));
changes!(DeleteObjectsInput => |it| Some((&it.bucket, Keys::Listed(&it.objects))));
changes!(PutObjectTaggingInput, PutObjectAclInput, PutObjectRetentionInput, PutObjectLegalHoldInput
    => |it| Some((&it.object.bucket, Keys::Stored(&it.object.key, it.object.version_id.as_ref()))));
// An upload changes its key when it is completed. A group's keys were inherited when its writes were staged.
changes!(CreateMultipartUploadInput, UploadPartInput, UploadPartCopyInput, AbortMultipartUploadInput,
    CreateGroupInput, GroupInput => |_| None);
changes!(BucketInput, CreateBucketInput, DeleteBucketInput, PutBucketAclInput, PutBucketCorsInput,
    PutBucketEncryptionInput, PutBucketLifecycleInput, PutBucketNotificationConfigurationInput,
    PutBucketOwnershipControlsInput, PutBucketPolicyInput, PutBucketReplicationInput, PutBucketTaggingInput,
    PutBucketVersioningInput, PutBucketWebsiteInput, PutObjectLockConfigurationInput, PutPublicAccessBlockInput,
    SnapshotInput => |_| None);
