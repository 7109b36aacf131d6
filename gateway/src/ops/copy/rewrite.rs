//! Copies that rewrite the data, because they need different encryption, redundancy or placement.
//!
//! The source is read, decrypted and streamed through the write path like the body of a PUT. As on
//! AWS, the result equals a PUT of the same bytes, with its own ETag and checksum. The source's
//! data stays available during the read, so a source that is replaced meanwhile is copied as it was
//! at the lookup.

use std::ops::Range;

use futures::{StreamExt, stream};
use holdfast_identity::ObjectAccess;
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::{PutObject, PutPart};
use holdfast_metadata::model::{Attributes, Bucket, Part, Upload, Version, VersionId, VersionLock};
use holdfast_metadata::objects::foreign::VersionLocation;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::body::BodyHasher;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::{
    BodyClaims, ByteStream, ChecksumAlgorithm, ChecksumClaim, CompleteMultipartUploadInput,
    CopyObjectInput, CopyObjectOutput, CopySource, DigestSlot, ObjectBody, ObjectChecksum,
    UploadPartCopyInput, UploadPartCopyOutput,
};
use holdfast_s3::sigv4::PayloadMode;
use holdfast_sealing::CustomerKey;

use crate::ops::encryption::ChosenEncryption;
use crate::ops::error::Target;
use crate::ops::get::version::FoundObject;
use crate::ops::multipart::complete::md5_of;
use crate::ops::write::WrittenBody;
use crate::ops::write::plan::WritePlan;
use crate::ops::{Handler, convert, object_lock};

impl Handler {
    /// Performs CopyObject by rewriting the data. Returns `None` if the source no longer exists.
    #[tracing::instrument(level = "debug", skip_all)]
    pub(crate) async fn copy_bytes(
        &self,
        input: &CopyObjectInput,
        found: &FoundObject,
        plan: &WritePlan,
        chosen: &ChosenEncryption,
        access: Option<ObjectAccess>,
    ) -> Result<Option<CopyObjectOutput>, S3Error> {
        let target = Target::object(&input.bucket, &input.key, None);
        let stored = found.version.attributes.checksum.as_ref();
        let stored = stored.map(convert::object_checksum).transpose()?;
        let algorithm = input
            .checksum_algorithm
            .or(stored.map(|stored| stored.checksum.algorithm))
            .unwrap_or(ChecksumAlgorithm::Crc64Nvme);
        let full_range = 0..found.version.size;
        let source_key = input.source_key.as_ref();
        let Some(body) = self
            .source_body(&input.source, found, full_range, source_key, algorithm)
            .await?
        else {
            return Ok(None);
        };
        let WrittenBody {
            op,
            blob,
            digests,
            unpublished,
            ..
        } = self.write(plan, body, chosen).await?;
        let checksum = ObjectChecksum::full_object(digests.checksum);
        let command = PutObject {
            op,
            bucket: input.bucket.as_str().to_owned(),
            key: input.key.as_bytes().to_vec(),
            blob,
            prefix_len: None,
            etag: chosen.etag(op, &digests.md5).as_str().to_owned(),
            attributes: Attributes {
                access,
                encryption: chosen.stored(),
                ..Self::copied_attributes(input, found, Some(&checksum))
            },
            condition: convert::stored_condition(&input.condition),
            lock: object_lock::stored_lock(input.lock),
            origin: self.origin.clone(),
        };
        let published = self.publish(unpublished, self.commit_object(command)).await;
        let published = published.map_err(|e| target.error(e))?;
        Ok(Some(CopyObjectOutput {
            etag: convert::etag(&published.etag),
            last_modified: Timestamp::from_ms(published.last_modified_ms),
            version_id: convert::maybe_version_id(published.version_id.as_ref())?,
            source_version_id: found.shown_id()?,
            checksum: Some(checksum),
            encryption: chosen.shown(),
            expiration: None,
        }))
    }

    /// Performs UploadPartCopy by rewriting the data. Returns `None` if the source no longer
    /// exists.
    #[tracing::instrument(level = "debug", skip_all, fields(?range))]
    pub(crate) async fn copy_part_bytes(
        &self,
        input: &UploadPartCopyInput,
        (plan, upload): (&WritePlan, &Upload),
        (found, range): (&FoundObject, Range<u64>),
        algorithm: ChecksumAlgorithm,
        chosen: &ChosenEncryption,
    ) -> Result<Option<UploadPartCopyOutput>, S3Error> {
        let target = Target::upload(&input.bucket, &input.key, &input.upload_id);
        let source_key = input.source_key.as_ref();
        let Some(body) = self
            .source_body(&input.source, found, range, source_key, algorithm)
            .await?
        else {
            return Ok(None);
        };
        let WrittenBody {
            op,
            blob,
            digests,
            unpublished,
            ..
        } = self.write(plan, body, chosen).await?;
        let etag = chosen.etag(op, &digests.md5);
        let checksum = ObjectChecksum::full_object(digests.checksum.clone());
        let command = PutPart {
            op,
            upload: upload.id,
            bucket: input.bucket.as_str().to_owned(),
            key: input.key.as_bytes().to_vec(),
            part_number: u32::from(input.part_number.get()),
            blob,
            etag: etag.as_str().to_owned(),
            checksum: Some(convert::stored_checksum(&checksum)),
            default_checksum: None,
        };
        let committed = self
            .publish(unpublished, self.metadata.put_part(command))
            .await;
        let part = committed.map_err(|e| target.error(e))?;
        Ok(Some(UploadPartCopyOutput {
            etag,
            last_modified: Timestamp::from_ms(part.last_modified_ms),
            checksum: Some(digests.checksum),
            source_version_id: found.shown_id()?,
            encryption: chosen.shown(),
        }))
    }

    /// Rewrites an unencrypted part with SSE-S3. Does nothing if the part or its upload no longer
    /// exists.
    pub(crate) async fn encrypt_part(
        &self,
        input: &CompleteMultipartUploadInput,
        (bucket, upload): (&Bucket, &Upload),
        part: &Part,
    ) -> Result<(), S3Error> {
        let target = Target::upload(&input.bucket, &input.key, &input.upload_id);
        let plan = self
            .plan_upload(&input.bucket, (bucket, upload), part.size..=u64::MAX)
            .await?;
        let version = as_version(upload, part);
        let opened = self.open(self.start_read(), &version, 0..part.size, None);
        let Some(bytes) = opened.await.map_err(|failure| failure.of(&target))? else {
            return Ok(());
        };
        let claims = BodyClaims {
            md5: Some(md5_of(part)?),
            checksum: ChecksumClaim::None,
        };
        let body = digested(bytes, part.size, claims);
        let written = self.write(&plan, body, &ChosenEncryption::Server).await?;
        let command = PutPart {
            op: written.op,
            upload: upload.id,
            bucket: bucket.name.clone(),
            key: upload.key.clone(),
            part_number: part.part_number,
            blob: written.blob,
            etag: part.etag.clone(),
            checksum: part.checksum.clone(),
            default_checksum: None,
        };
        let committed = self.publish(written.unpublished, self.metadata.put_part(command));
        match committed.await {
            Ok(_) | Err(MetadataError::NoSuchUpload) => Ok(()),
            Err(error) => Err(target.error(error)),
        }
    }

    /// Opens the source as the body of a write. Returns `None` if the source no longer exists.
    async fn source_body(
        &self,
        source: &CopySource,
        found: &FoundObject,
        range: Range<u64>,
        key: Option<&CustomerKey>,
        algorithm: ChecksumAlgorithm,
    ) -> Result<Option<ObjectBody>, S3Error> {
        let len = range.end - range.start;
        let opened = self.source_bytes(source, found, range, key).await?;
        // There is no client-supplied digest to verify.
        let claims = BodyClaims {
            md5: None,
            checksum: ChecksumClaim::Algorithm(algorithm),
        };
        Ok(opened.map(|bytes| digested(bytes, len, claims)))
    }
}

/// Presents a part as a version, so that the read path can read its data.
fn as_version(upload: &Upload, part: &Part) -> Version {
    Version {
        uid: part.uid,
        bucket: upload.bucket,
        key: upload.key.clone(),
        sequence: 0,
        version_id: VersionId::null(),
        is_current: false,
        is_delete_marker: false,
        size: part.size,
        etag: part.etag.clone(),
        last_modified_ms: part.last_modified_ms,
        parts: None,
        attributes: Attributes::default(),
        lock: VersionLock::default(),
        location: VersionLocation::Local,
    }
}

/// Wraps an internal byte stream as a request body that computes its digests.
pub fn digested(bytes: ByteStream, len: u64, claims: BodyClaims) -> ObjectBody {
    let digests = DigestSlot::new();
    let hashing = HashingStream {
        bytes,
        hasher: Some(BodyHasher::new(claims, PayloadMode::Unsigned)),
        slot: digests.clone(),
    };
    let stream = stream::try_unfold(hashing, |mut hashing| async move {
        Ok(hashing.next().await?.map(|piece| (piece, hashing)))
    });
    ObjectBody {
        len,
        stream: stream.boxed(),
        digests,
    }
}

struct HashingStream {
    bytes: ByteStream,
    /// `None` once the end has been reached.
    hasher: Option<BodyHasher>,
    slot: DigestSlot,
}

impl HashingStream {
    async fn next(&mut self) -> Result<Option<bytes::Bytes>, S3Error> {
        if let Some(piece) = self.bytes.next().await {
            let piece = piece?;
            if let Some(hasher) = &mut self.hasher {
                hasher.update(&piece).await;
            }
            return Ok(Some(piece));
        }
        if let Some(hasher) = self.hasher.take() {
            self.slot.fill(hasher.finish(None).await?);
        }
        Ok(None)
    }
}
