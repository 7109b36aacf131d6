//! PutObject: checks the request, makes its body durable (`write.rs`), and commits the new version.
//! The SQL of that commit is in `metadata/src/objects/publish.rs`.
//!
//! The publishing command evaluates a write condition under the key's lock. The condition is also
//! checked before the body is read, so that a request that already fails it need not upload its
//! data.

pub(crate) mod from_stream;
pub(crate) mod replica;
pub(crate) mod streamed;

use futures::FutureExt;
use holdfast_metadata::command::{Published, PutObject};
use holdfast_metadata::model::{Attributes, Bucket, ChangeCause, VersionSelector};
use holdfast_metadata::objects::foreign::ForeignWrite;
use holdfast_metadata::regions::destinations::Candidate;
use holdfast_metadata::{MetadataError, may_have_committed};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::ObjectKey;
use holdfast_s3::op::{
    ObjectBody, ObjectChecksum, PutObjectInput, PutObjectOutput, WriteCondition,
};

use super::Handler;
use super::convert;
use super::error::Target;
use super::handler::WriteMode;
use super::object_lock::UploadKind;
use super::write::WrittenBody;
use super::write::quota::WriteTarget;
use crate::pipeline::Arrival;

/// For a body up to this size, a gateway that is far from the database leader may skip the early
/// check of a condition. Writing the body is faster than the round trip to the leader.
const SMALL_BODY_LEN: u64 = 1 << 20;

impl Handler {
    pub(super) async fn put_object(
        &self,
        input: PutObjectInput,
        body: ObjectBody,
    ) -> Result<PutObjectOutput, S3Error> {
        match &self.request.arrival {
            Some(arrival) => self.put_streamed(arrival, input, body).await,
            None => self.put_of_known_length(input, body).await,
        }
    }

    pub(super) async fn put_of_known_length(
        &self,
        input: PutObjectInput,
        body: ObjectBody,
    ) -> Result<PutObjectOutput, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let bucket = &context.bucket;
        let access = self.new_object_access(&context, input.acl.as_ref()).await?;
        let policy = self
            .policy(&input.bucket, bucket, input.storage_class.as_ref())
            .await?;
        let attributes =
            convert::stored_attributes(input.attributes, None, input.storage_class.as_ref());
        let mut object = Candidate::new(input.key.as_bytes(), &attributes, body.len);
        if self.origin.cause == ChangeCause::Form {
            // The length of a form's file is known only at its end.
            object.sizes = 0..=body.len;
        }
        let plan = self.plan(policy, bucket, &object)?;
        self.check_lock(bucket, &input.lock)?;
        let has_lock = !input.lock.is_empty();
        self.check_digest(bucket, has_lock, &input.claims, UploadKind::Object)?;
        let target = Target::object(&input.bucket, &input.key, None);
        let chosen = self
            .encryption_of_write(bucket, &input.encryption, &target)
            .await?;
        let skips_early_check = body.len <= SMALL_BODY_LEN
            && matches!(self.mode, WriteMode::Direct)
            && self.metadata.should_skip_early_condition_check();
        if !skips_early_check {
            self.check_early(bucket, &input.key, &input.condition, target)
                .await?;
        }
        self.check_group(bucket)
            .await
            .map_err(|e| target.error(e))?;
        let write_target = WriteTarget::Object(&input.key);
        self.check_quota(bucket, body.len, write_target, target)
            .await?;

        let WrittenBody {
            op,
            blob,
            digests,
            unpublished,
            prefix_len,
        } = self.write(&plan, body, &chosen).await?;
        let etag = chosen.etag(op, &digests.md5);
        let checksum = ObjectChecksum::full_object(digests.checksum);
        let attributes = Attributes {
            access,
            encryption: chosen.stored(),
            checksum: Some(convert::stored_checksum(&checksum)),
            ..attributes
        };
        let tags = attributes.tags.clone();
        let command = PutObject {
            op,
            bucket: input.bucket.as_str().to_owned(),
            key: input.key.as_bytes().to_vec(),
            blob,
            prefix_len,
            etag: etag.as_str().to_owned(),
            attributes,
            condition: convert::stored_condition(&input.condition),
            lock: convert::stored_lock(input.lock),
            origin: self.origin.clone(),
        };
        let published = self.publish(unpublished, self.commit_object(command)).await;
        if let Err(MetadataError::PreconditionFailed { .. } | MetadataError::NoSuchKey) = published
        {
            self.metadata.note_refused_condition();
        }
        let published = published.map_err(|e| target.error(e))?;
        let (key, written_ms) = (input.key.as_bytes(), published.last_modified_ms);
        let expiration = self
            .expiration(bucket, key, digests.object_len, &tags, written_ms)
            .await;
        Ok(PutObjectOutput {
            expiration,
            etag,
            version_id: convert::maybe_version_id(published.version_id.as_ref())?,
            checksum: Some(checksum),
            encryption: chosen.shown(),
        })
    }

    /// Commits the metadata of an object whose bytes are durable. In an atomic group, the object
    /// stays invisible until the group is committed. A replica or an imported version keeps its
    /// original version id, time and ETag.
    pub(super) async fn commit_object(&self, put: PutObject) -> Result<Published, MetadataError> {
        match &self.mode {
            WriteMode::Direct => {
                let stream_position = self.position_among_streams(&put.bucket, &put.key);
                Arrival::commit_unstreamed(
                    stream_position,
                    self.metadata.put_object(put),
                    may_have_committed,
                )
                .await
            }
            WriteMode::Staged(group) => self.metadata.stage_put(*group, put).await,
            WriteMode::Foreign(foreign) => {
                let write = ForeignWrite::Put(Box::new(put));
                self.insert_foreign(foreign, write).boxed().await
            }
        }
    }

    /// Fails if the condition is false now. Success is no guarantee, because the commit evaluates
    /// it again.
    pub(super) async fn check_early(
        &self,
        bucket: &Bucket,
        key: &ObjectKey,
        condition: &WriteCondition,
        target: Target<'_>,
    ) -> Result<(), S3Error> {
        if *condition == WriteCondition::Always {
            return Ok(());
        }
        let current = self
            .metadata
            .version(bucket.id, key.as_bytes(), &VersionSelector::Current)
            .await;
        let current = match current {
            Ok(version) => Some(version),
            Err(MetadataError::NoSuchKey) => None,
            Err(error) => return Err(target.error(error)),
        };
        let checked = convert::stored_condition(condition).check_early(current.as_ref());
        let checked = checked.inspect_err(|_| self.metadata.note_refused_condition());
        checked.map_err(|e| target.error(e))
    }
}
