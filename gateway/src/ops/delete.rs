//! DeleteObject and DeleteObjects.
//!
//! Only the metadata changes. The data stays on the drives for the grace period, and then the
//! garbage collector (the *sweep*) deletes it. The deletes of one request run concurrently, so that
//! they share a few transactions.

use futures::FutureExt;
use futures::future::join_all;
use holdfast_metadata::command::{DeleteObject, WriteCondition};
use holdfast_metadata::model::{Bypass, OpId};
use holdfast_metadata::objects::foreign::ForeignWrite;
use holdfast_metadata::{MetadataError, may_have_committed};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::{
    DeleteObjectInput, DeleteObjectOutput, DeleteObjectsInput, DeleteObjectsOutput, DeleteResult,
    ObjectToDelete,
};

use super::Handler;
use super::convert;
use super::error::Target;
use super::handler::WriteMode;
use crate::access::{self, Object};
use crate::pipeline::Arrival;

/// Number of concurrent deletes per request. It is enough to fill one batched metadata transaction,
/// but leaves space in the commit queue for other requests.
const CONCURRENT_DELETES: usize = 64;

impl Handler {
    pub(super) async fn delete_object(
        &self,
        input: DeleteObjectInput,
    ) -> Result<DeleteObjectOutput, S3Error> {
        let object = ObjectToDelete {
            key: input.key,
            version_id: input.version_id,
            condition: input.condition,
        };
        let bypass = self.bypass(input.bypass);
        self.delete_one(&input.bucket, &object, bypass).await
    }

    pub(super) async fn delete_objects(
        &self,
        input: DeleteObjectsInput,
    ) -> Result<DeleteObjectsOutput, S3Error> {
        // A missing bucket fails the whole request, not each object.
        let context = &*self.bucket_context(&input.bucket).await?;
        let bucket = &input.bucket;
        let bypass = self.bypass(input.bypass);
        self.check_group(&context.bucket)
            .await
            .map_err(|e| Target::bucket(bucket).error(e))?;
        let delete = |object: ObjectToDelete| async move {
            let listed = Object::named(bucket, context, &object.key, object.version_id.as_ref());
            let outcome =
                match access::authorize_listed_delete(&self.request, listed, &object.condition) {
                    Ok(()) => self.delete_one(bucket, &object, bypass).await,
                    Err(denied) => Err(denied),
                };
            DeleteResult {
                key: object.key,
                version_id: object.version_id,
                outcome,
            }
        };
        let (mut objects, mut results) = (input.objects.into_iter(), Vec::new());
        // Run the deletes in batches. A sliding window would start them one by one, in many small
        // transactions.
        while !objects.as_slice().is_empty() {
            let deletes = join_all(objects.by_ref().take(CONCURRENT_DELETES).map(delete));
            results.extend(deletes.await);
        }
        let mut errors = results.iter().filter_map(|it| it.outcome.as_ref().err());
        self.metrics.outcomes.writes.record_batch(errors.clone());
        if let Some(refusal) = errors.find(|it| it.code() == ErrorCode::AccessDenied) {
            access::log_refused_key(&self.request, refusal);
        }
        Ok(DeleteObjectsOutput { results })
    }

    async fn delete_one(
        &self,
        bucket: &BucketName,
        object: &ObjectToDelete,
        bypass: Bypass,
    ) -> Result<DeleteObjectOutput, S3Error> {
        let target = Target::object(bucket, &object.key, object.version_id.as_ref());
        let bucket_mode = self.bucket_context(bucket).await?.bucket.mode;
        let command = DeleteObject {
            op: OpId::generate(),
            bucket: bucket.as_str().to_owned(),
            key: object.key.as_bytes().to_vec(),
            version: convert::selector(object.version_id.as_ref(), bucket_mode)?,
            condition: WriteCondition {
                if_written_by_ms: self.request.written_by.map(|it| it.0.as_ms()),
                ..convert::stored_condition(&object.condition)
            },
            bypass,
            origin: self.origin.clone(),
        };
        let deleted = match &self.mode {
            WriteMode::Foreign(foreign) => {
                let inserted = self
                    .insert_foreign(foreign, ForeignWrite::Marker(command))
                    .boxed()
                    .await;
                let id = inserted.map_err(|error| target.error(error))?.version_id;
                return Ok(DeleteObjectOutput {
                    version_id: convert::maybe_version_id(id.as_ref())?,
                    delete_marker: true,
                });
            }
            WriteMode::Staged(_) if object.version_id.is_some() => {
                return Err(S3Error::invalid_request(
                    "A delete in a group can't name a version.",
                ));
            }
            WriteMode::Staged(group) => self.metadata.stage_delete(*group, command).await,
            WriteMode::Direct => {
                let stream_position = self
                    .position_among_streams(&command.bucket, &command.key)
                    .filter(|_| object.version_id.is_none());
                let has_effect = |deleted: &Result<_, _>| match deleted {
                    Err(MetadataError::NoSuchKey) => !object.condition.needs_object(),
                    other => may_have_committed(other),
                };
                Arrival::commit_unstreamed(
                    stream_position,
                    self.metadata.delete_object(command),
                    has_effect,
                )
                .await
            }
        };
        match deleted {
            Ok(outcome) => Ok(DeleteObjectOutput {
                version_id: convert::maybe_version_id(outcome.version_id.as_ref())?,
                delete_marker: outcome.delete_marker,
            }),
            // As on AWS, deleting a missing object succeeds with 204.
            Err(MetadataError::NoSuchKey | MetadataError::NoSuchVersion)
                if !object.condition.needs_object() =>
            {
                Ok(DeleteObjectOutput {
                    version_id: object.version_id.clone(),
                    delete_marker: false,
                })
            }
            Err(error) => Err(target.error(error)),
        }
    }
}
