//! Copies an object from a bucket's *base* before a write changes its key. The base of a fork (a
//! writable clone) is a snapshot, and that of an importing bucket is another S3 service.
//!
//! The metadata's commands see only a bucket's own rows. Without the copy, a delete would leave the
//! base's object visible, and a write's condition would not see that object. `service.rs` calls
//! [`Handler::inherit`] before every write, so a new write operation does not compile until its
//! input implements [`Write`].

use futures::FutureExt;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::Bucket;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey, VersionId};
use holdfast_s3::op::{self, ObjectToDelete, WriteCondition};

use super::Base;
use crate::access::{self, Object};
use crate::ops::Handler;
use crate::ops::error::Target;

/// The input of an operation that writes.
pub(crate) trait Write {
    /// Returns the keys that the write may change, and their bucket.
    fn changed_keys(&self) -> Option<(&BucketName, Keys<'_>)>;
}

/// The keys of a write, grouped by how they are authorized.
#[derive(Clone, Copy)]
pub(crate) enum Keys<'a> {
    /// The key named in the request head.
    One(KeyWrite<'a>),
    /// The source and the destination of a rename.
    Two(&'a ObjectKey, &'a ObjectKey),
    /// The keys of DeleteObjects, which are authorized individually.
    Listed(&'a [ObjectToDelete]),
}

/// A write's effect on one key.
#[derive(Clone, Copy)]
pub(crate) enum KeyWrite<'a> {
    /// Writes or deletes the object, or deletes the version with this id.
    Replace(&'a ObjectKey, Option<&'a VersionId>, &'a WriteCondition),
    /// Either key of a rename.
    Rename(&'a ObjectKey),
    /// Changes a version's tags, ACL or lock. Authorization depends on the version's own ACL and
    /// tags.
    Update(&'a ObjectKey, Option<&'a VersionId>),
}

impl<'a> KeyWrite<'a> {
    pub(crate) const fn key(self) -> &'a ObjectKey {
        let (Self::Replace(key, ..) | Self::Rename(key) | Self::Update(key, _)) = self;
        key
    }
}

impl Handler {
    /// Copies the changed keys from the base of a fork or an import. Does nothing for other
    /// buckets.
    pub(crate) async fn inherit(
        &self,
        changed: Option<(&BucketName, Keys<'_>)>,
    ) -> Result<(), S3Error> {
        let Some((name, keys)) = changed else {
            return Ok(());
        };
        let context = self.bucket_context(name).await?;
        let bucket = &context.bucket;
        let writes = || self.allowed_writes(name, &context, keys);
        match Base::of(name, bucket) {
            None | Some(Base::Cache) => Ok(()),
            Some(Base::Snapshot) => self.inherit_in_fork(name, bucket, &writes()).boxed().await,
            Some(Base::Source) => self.import_before(name, bucket, &writes()).boxed().await,
        }
    }

    fn allowed_writes<'a>(
        &self,
        name: &BucketName,
        bucket: &BucketContext,
        keys: Keys<'a>,
    ) -> Vec<KeyWrite<'a>> {
        match keys {
            Keys::One(write) => vec![write],
            Keys::Two(source, key) => [source, key].map(KeyWrite::Rename).into(),
            Keys::Listed(objects) => {
                let is_allowed = |object: &&ObjectToDelete| {
                    let listed =
                        Object::named(name, bucket, &object.key, object.version_id.as_ref());
                    access::authorize_listed_delete(&self.request, listed, &object.condition)
                        .is_ok()
                };
                let allowed = objects.iter().filter(is_allowed);
                allowed
                    .map(|it| KeyWrite::Replace(&it.key, it.version_id.as_ref(), &it.condition))
                    .collect()
            }
        }
    }

    async fn inherit_in_fork(
        &self,
        name: &BucketName,
        fork: &Bucket,
        writes: &[KeyWrite<'_>],
    ) -> Result<(), S3Error> {
        if let [KeyWrite::Update(key, version_id)] = writes {
            self.find(name, key, *version_id).await?;
        }
        let mut keys: Vec<_> = writes
            .iter()
            .map(|it| it.key().as_bytes().to_vec())
            .collect();
        keys.sort_unstable();
        keys.dedup();
        let inherited = self.metadata.inherit(fork, &keys).await;
        inherited.map_err(|e| Target::bucket(name).error(e))
    }
}

/// Implements [`Write`] for several input types with the same expression.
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

changes!(PutObjectInput, CopyObjectInput, CompleteMultipartUploadInput
    => |it| Some((&it.bucket, Keys::One(KeyWrite::Replace(&it.key, None, &it.condition)))));
changes!(DeleteObjectInput
    => |it| Some((&it.bucket, Keys::One(KeyWrite::Replace(&it.key, it.version_id.as_ref(), &it.condition)))));
changes!(RenameObjectInput => |it| Some((&it.bucket, Keys::Two(&it.source, &it.key))));
changes!(DeleteObjectsInput => |it| Some((&it.bucket, Keys::Listed(&it.objects))));
changes!(PutObjectTaggingInput, PutObjectAclInput, PutObjectRetentionInput, PutObjectLegalHoldInput
    => |it| Some((&it.object.bucket, Keys::One(KeyWrite::Update(&it.object.key, it.object.version_id.as_ref())))));
// These operations change no key themselves. An upload changes its key only when it is completed.
// The keys of an atomic group (writes that become visible together) were copied from the base when
// each write was sent.
changes!(CreateMultipartUploadInput, UploadPartInput, UploadPartCopyInput, AbortMultipartUploadInput,
    CreateGroupInput, GroupInput => |_| None);
// A restore changes only keys that have been written in this bucket. In a fork, those keys were
// already copied from the base.
changes!(HistoryInput, HistoryWindowInput => |_| None);
changes!(BucketInput, CreateBucketInput, DeleteBucketInput, PutBucketAclInput, PutBucketCorsInput,
    PutBucketEncryptionInput, PutBucketLifecycleInput, PutBucketNotificationConfigurationInput,
    PutBucketOwnershipControlsInput, PutBucketPolicyInput, PutBucketReplicationInput, PutBucketTaggingInput,
    PutBucketVersioningInput, PutBucketWebsiteInput, PutObjectLockConfigurationInput, PutPublicAccessBlockInput,
    PinInput, SnapshotInput => |_| None);
