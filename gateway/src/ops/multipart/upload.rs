//! CreateMultipartUpload and AbortMultipartUpload.

use holdfast_metadata::MetadataError;
use holdfast_metadata::command::CreateUpload;
use holdfast_metadata::model::{Attributes, Bucket, Upload, UploadState};
use holdfast_metadata::objects::foreign::Provenance;
use holdfast_metadata::regions::destinations::Candidate;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey, UploadId};
use holdfast_s3::op::{
    AbortMultipartUploadInput, AbortMultipartUploadOutput, CreateMultipartUploadInput,
    CreateMultipartUploadOutput, StorageClass,
};

use crate::access::{self, Object};
use crate::ops::error::Target;
use crate::ops::list::owners;
use crate::ops::write::quota::WriteTarget;
use crate::ops::{Handler, convert};

impl Handler {
    pub(crate) async fn create_multipart_upload(
        &self,
        input: CreateMultipartUploadInput,
    ) -> Result<CreateMultipartUploadOutput, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let bucket = context.bucket.clone();
        let access = self.new_object_access(&context, input.acl.as_ref()).await?;
        let policy = self
            .policy(&input.bucket, &bucket, input.storage_class.as_ref())
            .await?;
        self.check_lock(&bucket, &input.lock)?;
        Box::pin(self.import_before_upload(&bucket, &input.key)).await;
        let chosen = self
            .encryption_of_write(
                &bucket,
                &input.encryption,
                &Target::object(&input.bucket, &input.key, None),
            )
            .await?;
        let class = input.storage_class.as_ref();
        let command = CreateUpload {
            bucket: input.bucket.as_str().to_owned(),
            key: input.key.as_bytes().to_vec(),
            attributes: Attributes {
                access,
                initiator: owners::initiator(&context.access, self.request.identity()),
                encryption: chosen.stored(),
                provenance: self.is_import().then_some(Provenance::Import),
                ..convert::stored_attributes(input.attributes, None, class)
            },
            checksum: input.checksum.map(convert::stored_upload_checksum),
            lock: convert::stored_lock(input.lock),
        };
        // Fail before any part is sent if the request requires copies in more regions than the
        // object will be replicated to.
        let object = Candidate {
            sizes: 0..=u64::MAX,
            ..Candidate::new(&command.key, &command.attributes, 0)
        };
        self.plan(policy, &bucket, &object)?;
        let target = Target::object(&input.bucket, &input.key, None);
        if let Some(len) = self.request.facts.announced_len {
            let object = WriteTarget::Object(&input.key);
            Box::pin(self.check_quota(&bucket, len, object, target)).await?;
        }
        let upload = self.metadata.create_upload(command).await;
        let upload = upload.map_err(|error| match (error, class) {
            // The storage class's policy was deleted after the lookup.
            (MetadataError::NotFound("policy"), Some(class)) => {
                StorageClass::invalid(class.as_str())
            }
            (error, _) => target.error(error),
        })?;
        let abort = self
            .abort_notice(&bucket, input.key.as_bytes(), upload.created_ms)
            .await;
        Ok(CreateMultipartUploadOutput {
            upload_id: convert::upload_id(upload.id)?,
            abort,
            bucket: input.bucket,
            key: input.key,
            checksum: input.checksum,
            encryption: chosen.shown(),
        })
    }

    pub(crate) async fn abort_multipart_upload(
        &self,
        input: AbortMultipartUploadInput,
    ) -> Result<AbortMultipartUploadOutput, S3Error> {
        let bucket = self.bucket(&input.bucket).await?;
        let id = convert::upload_uuid(&input.upload_id)?;
        let aborted = self
            .metadata
            .abort_upload(bucket.id, input.key.as_bytes(), id)
            .await;
        let target = Target::upload(&input.bucket, &input.key, &input.upload_id);
        aborted.map_err(|e| target.error(e))?;
        Ok(AbortMultipartUploadOutput {})
    }

    /// Authorizes a caller to add to or complete an upload. Only the initiator was authorized for
    /// the upload's tags and ACL, so any other caller needs permission to set them.
    pub(super) async fn authorize_upload(
        &self,
        bucket: &BucketName,
        key: &ObjectKey,
        upload: &Upload,
    ) -> Result<(), S3Error> {
        let context = self.bucket_context(bucket).await?;
        // An access key that is limited to some buckets, or a session with a session policy, may
        // have fewer permissions than the key that began the upload.
        let caller = self.request.identity().filter(|it| it.key_limit.is_none());
        if caller.is_some()
            && owners::initiator(&context.access, caller) == upload.attributes.initiator
        {
            return Ok(());
        }
        let object = Object {
            bucket: &context,
            point: None,
            key: key.as_str(),
            version_id: None,
        };
        access::authorize_inherited(&self.request, object, &upload.attributes)
    }

    /// Looks up an upload in any state, and its bucket.
    pub(crate) async fn upload(
        &self,
        bucket_name: &BucketName,
        key: &ObjectKey,
        id: &UploadId,
    ) -> Result<(Bucket, Upload), S3Error> {
        let bucket = self.bucket(bucket_name).await?;
        let uuid = convert::upload_uuid(id)?;
        let upload = self.metadata.upload(bucket.id, key.as_bytes(), uuid).await;
        let target = Target::upload(bucket_name, key, id);
        Ok((bucket, upload.map_err(|e| target.error(e))?))
    }

    /// Looks up an open upload and its bucket.
    pub(super) async fn open_upload(
        &self,
        bucket: &BucketName,
        key: &ObjectKey,
        id: &UploadId,
    ) -> Result<(Bucket, Upload), S3Error> {
        let (bucket, upload) = self.upload(bucket, key, id).await?;
        match upload.state {
            UploadState::Open => Ok((bucket, upload)),
            UploadState::Completed(_) | UploadState::Aborted => Err(S3Error::no_such_upload(id)),
        }
    }
}
