//! Writes an object from a stream of unknown length, for data that the server itself stores in a
//! bucket.
//!
//! The stream is written as an ordinary multipart upload. The bucket's policy, encryption, lock,
//! quota and notifications therefore apply, and the object is invisible until it is complete. One
//! part is held in memory at a time.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use holdfast_identity::ObjectOwnership;
use holdfast_macros::boxed;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::Version;
use holdfast_s3::checksum::ChecksumHasher;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::{BucketName, ObjectKey, PartNumber, UploadId};
use holdfast_s3::op::{
    AbortMultipartUploadInput, BodyClaims, ChecksumAlgorithm, ChecksumClaim,
    CompleteMultipartUploadInput, CompleteMultipartUploadOutput, CompletedPart, CreateBucketInput,
    CreateMultipartUploadInput, ObjectAttributes, ObjectLock, TagSet, UploadPartInput,
    WriteCondition, WriteEncryption,
};
use holdfast_sealing::CustomerKey;

use crate::ops::copy::rewrite::digested;
use crate::ops::error::Target;
use crate::ops::{Gateway, Handler, convert};
use crate::pipeline::service::{RequestContext, S3Service};
use crate::request::Request;

/// Part size, which is also the buffer size. The limit of 10,000 parts allows 156 GiB.
const PART_LEN: usize = 16 << 20;

/// The location of an object to create.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewObject {
    /// The bucket.
    pub bucket: BucketName,
    /// The key.
    pub key: ObjectKey,
}

/// A multipart upload in progress.
pub(crate) struct Parts<'a> {
    gateway: &'a Gateway,
    context: &'a RequestContext,
    object: NewObject,
    customer_key: Option<CustomerKey>,
    upload: UploadId,
    done: Vec<CompletedPart>,
    len: u64,
}

impl Gateway {
    /// Returns a bucket of the first account (the operator's), and creates it if it is missing.
    /// `request` must be one that the server itself makes, not a client's.
    ///
    /// # Errors
    /// `AccessDenied` if another account owns the bucket, and the errors of CreateBucket.
    #[boxed]
    pub async fn own_bucket(
        &self,
        request: &Request,
        name: &BucketName,
    ) -> Result<Arc<BucketContext>, S3Error> {
        let mut found = self.load_context(None, Some(name)).await?.bucket;
        if found.is_none() {
            let create = CreateBucketInput {
                bucket: name.clone(),
                location_constraint: None,
                object_lock: false,
                tags: TagSet::default(),
                acl: None,
                ownership: Some(ObjectOwnership::BucketOwnerEnforced),
            };
            match S3Service::create_bucket(self, &Arc::new(request.clone()), create).await {
                Err(error) if error.code() != ErrorCode::BucketAlreadyOwnedByYou => {
                    return Err(error);
                }
                _ => found = self.load_context(None, Some(name)).await?.bucket,
            }
        }
        let bucket = found.ok_or_else(|| S3Error::no_such_bucket(name))?;
        if !bucket.access.owner.id.is_first() {
            let message =
                "The bucket belongs to another account. Choose a bucket of the first account.";
            return Err(S3Error::message(ErrorCode::AccessDenied, message));
        }
        Ok(bucket)
    }

    /// Creates an object from `chunks`. Never replaces an existing object. After an error nothing
    /// is visible, unless only the final lookup of the new version failed.
    ///
    /// Memory: 16 MiB, one chunk, and the buffers for writing one part.
    ///
    /// # Errors
    /// `PreconditionFailed` if the object exists, the other errors of a client's upload, and the
    /// stream's errors.
    pub async fn put_stream(
        &self,
        context: &RequestContext,
        object: &NewObject,
        chunks: impl Stream<Item = Result<Bytes, S3Error>> + Send,
    ) -> Result<Version, S3Error> {
        let begin = CreateMultipartUploadInput {
            bucket: object.bucket.clone(),
            key: object.key.clone(),
            attributes: ObjectAttributes::default(),
            storage_class: None,
            acl: None,
            checksum: None,
            encryption: WriteEncryption::BucketDefault,
            lock: ObjectLock::default(),
        };
        let mut parts = Parts::begin(self, context, begin).await?;
        let done = match parts.put_all(chunks).await {
            Ok(()) => parts.complete(WriteCondition::IfAbsent).await,
            Err(error) => Err(error),
        };
        let version = parts.abort_after_error(done).await?.version_id;
        let bucket = Handler::for_read(self, context)
            .bucket(&object.bucket)
            .await?;
        let selector = convert::selector(version.as_ref(), bucket.mode)?;
        let key = object.key.as_bytes();
        let found = self.metadata.version(bucket.id, key, &selector).await;
        let target = Target::object(&object.bucket, &object.key, version.as_ref());
        found.map_err(|error| target.error(error))
    }
}

impl<'a> Parts<'a> {
    pub(crate) async fn begin(
        gateway: &'a Gateway,
        context: &'a RequestContext,
        input: CreateMultipartUploadInput,
    ) -> Result<Self, S3Error> {
        let customer_key = input.encryption.customer_key().cloned();
        let begun = S3Service::create_multipart_upload(gateway, context, input).await?;
        Ok(Self {
            gateway,
            context,
            object: NewObject {
                bucket: begun.bucket,
                key: begun.key,
            },
            customer_key,
            upload: begun.upload_id,
            done: Vec::new(),
            len: 0,
        })
    }

    async fn put_all(
        &mut self,
        chunks: impl Stream<Item = Result<Bytes, S3Error>> + Send,
    ) -> Result<(), S3Error> {
        let mut chunks = std::pin::pin!(chunks);
        let (mut part, mut len) = (Vec::new(), 0);
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk?;
            len += chunk.len();
            part.push(chunk);
            if len >= PART_LEN {
                self.put(std::mem::take(&mut part), std::mem::take(&mut len))
                    .await?;
            }
        }
        if len > 0 {
            self.put(part, len).await?;
        }
        Ok(())
    }

    pub(crate) async fn put(&mut self, part: Vec<Bytes>, len: usize) -> Result<(), S3Error> {
        let number = PartNumber::new(self.done.len() as u32 + 1)
            .ok_or_else(|| S3Error::new(ErrorCode::EntityTooLarge))?;
        let mut hasher = ChecksumHasher::new(ChecksumAlgorithm::Crc64Nvme);
        part.iter().for_each(|chunk| hasher.update(chunk));
        let claims = BodyClaims {
            md5: None,
            checksum: ChecksumClaim::Value(hasher.finish()),
        };
        let input = UploadPartInput {
            bucket: self.object.bucket.clone(),
            key: self.object.key.clone(),
            upload_id: self.upload.clone(),
            part_number: number,
            claims: claims.clone(),
            customer_key: self.customer_key.clone(),
        };
        let bytes = stream::iter(part.into_iter().map(Ok)).boxed();
        let body = digested(bytes, len as u64, claims);
        let put = S3Service::upload_part(self.gateway, self.context, input, body).await?;
        self.len += len as u64;
        self.done.push(CompletedPart {
            part_number: number,
            etag: put.etag,
            checksum: put.checksum,
        });
        Ok(())
    }

    pub(crate) async fn complete(
        &mut self,
        condition: WriteCondition,
    ) -> Result<CompleteMultipartUploadOutput, S3Error> {
        let input = CompleteMultipartUploadInput {
            bucket: self.object.bucket.clone(),
            key: self.object.key.clone(),
            upload_id: self.upload.clone(),
            parts: std::mem::take(&mut self.done),
            condition,
            checksum: None,
            checksum_type: None,
            object_len: Some(self.len),
            customer_key: self.customer_key.clone(),
        };
        S3Service::complete_multipart_upload(self.gateway, self.context, input).await
    }

    pub(super) async fn abort_after_error<T>(
        &self,
        result: Result<T, S3Error>,
    ) -> Result<T, S3Error> {
        if result.is_err() {
            self.abort().await;
        }
        result
    }

    async fn abort(&self) {
        let input = AbortMultipartUploadInput {
            bucket: self.object.bucket.clone(),
            key: self.object.key.clone(),
            upload_id: self.upload.clone(),
        };
        // If the abort fails too, the upload stays open, and can be listed and aborted like any
        // other.
        let aborted = S3Service::abort_multipart_upload(self.gateway, self.context, input);
        if let Err(error) = aborted.await {
            tracing::warn!(%error, bucket = self.object.bucket.as_str(), "an upload was left open");
        }
    }
}
