//! Copies one version from the source, by the gateway's ordinary operations.
//!
//! An *import* copies a bucket from another S3 service (the *source*) while clients already use it
//! here. A copy normally keeps the version id, ETag and date that the source has. Its bytes are
//! checked against the ETag or checksum wherever the source's kind of ETag allows that.

use std::ops::Range;

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_gateway::ops::transfer::{self, Owner, digested};
use holdfast_metadata::model::{BucketId, Upload, Version, VersionLock};
use holdfast_metadata::objects::foreign::{Arrival, Foreign, ImportPosition, Provenance};
use holdfast_metadata::{MetadataError, UploadEntry};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::{ObjectKey, PartNumber, UploadId, VersionId};
use holdfast_s3::op::{
    AbortMultipartUploadInput, BodyClaims, ByteStream, ChecksumAlgorithm, ChecksumClaim,
    CompleteMultipartUploadInput, CompletedPart, CreateMultipartUploadInput, DeleteObjectInput,
    ETag, GovernanceBypass, MAX_SINGLE_BODY_LEN, ObjectLock, PutObjectInput, UploadPartInput,
    WriteCondition, WriteEncryption,
};
use holdfast_types::mutant::{self, Mutant};
use http::Method;
use md5::{Digest, Md5};

use super::source::{PAGE_LEN, Source};
use crate::Engine;
use crate::remote::{CONCURRENT_PARTS, Description, Result, TransferError, even_parts, retrying};

/// How a version is written here.
pub(super) enum CopyMode {
    /// As an imported version, with the id, ETag and date that it has at the source.
    Import(ImportPosition),
    /// As an ordinary client write on top of the existing versions.
    OnTop(WriteCondition),
}

impl CopyMode {
    /// A write that succeeds only while `current` is still the key's current version.
    pub(super) fn on_top_of(current: Option<&Version>) -> Self {
        Self::OnTop(match current.filter(|it| !it.is_delete_marker) {
            Some(object) => WriteCondition::IfETag(ETag::from_text(&object.etag)),
            None => WriteCondition::IfAbsent,
        })
    }
}

struct VersionCopy<'a> {
    condition: WriteCondition,
    /// The lock for an ordinary write. An imported version has its lock in its `ImportPosition`
    /// instead.
    lock: ObjectLock,
    /// Whether the source is known to compute a multipart ETag from the MD5s of the parts. That
    /// holds only for unencrypted objects.
    has_md5_of_parts: bool,
    owner: Owner,
    source: &'a Source,
    version: &'a Version,
    key: ObjectKey,
}

impl Engine {
    /// Aborts the multipart uploads of interrupted copies. If a gateway is still running one of
    /// these copies, that copy starts again.
    pub(super) async fn abort_import_uploads(&self, bucket: BucketId) -> Result<()> {
        let mut last: Option<Upload> = None;
        loop {
            let after = last.as_ref().map(|it| (&it.key[..], Some(it.id)));
            let page = self
                .metadata
                .list_uploads(bucket, b"", None, after, PAGE_LEN)
                .await?;
            for entry in page.entries {
                let UploadEntry::Upload(upload) = entry else {
                    continue;
                };
                if upload.attributes.provenance == Some(Provenance::Import) {
                    match self
                        .metadata
                        .abort_upload(bucket, &upload.key, upload.id)
                        .await
                    {
                        Err(MetadataError::NoSuchUpload) => {}
                        aborted => aborted?,
                    }
                }
                last = Some(upload);
            }
            if !page.truncated {
                return Ok(());
            }
        }
    }

    pub(super) async fn copy_version(
        &self,
        source: &Source,
        version: &Version,
        mode: CopyMode,
    ) -> Result<()> {
        VersionId::parse(&version.version_id.0)?;
        let key = ObjectKey::parse(&transfer::text(version.key.clone())?)?;
        let (owner, context) = self.gateway.as_owner(&source.name, source.bucket).await?;
        if !version.is_delete_marker {
            owner.check_region(&context.bucket)?;
        }
        let mut parts = source.parts(version).await?;
        let checks_parts = !parts.is_empty() && source.checks_etag_of(version);
        if parts.is_empty() && version.size > MAX_SINGLE_BODY_LEN {
            parts = even_parts(version.size);
        }
        let method = if parts.is_empty() {
            Method::GET
        } else {
            Method::HEAD
        };
        let object = match version.is_delete_marker {
            true => None,
            false => Some(source.open(method, version).await?),
        };
        if object.as_ref().is_some_and(|it| it.0.has_kms_key) {
            source.check_kms_key(self).await?;
        }
        let is_from_aws = object.as_ref().is_some_and(|it| it.0.is_from_aws);
        let has_md5_of_parts = checks_parts && (is_from_aws || source.is_minio().await?);
        for tag in object.iter().flat_map(|it| &it.0.reserved_tags) {
            tracing::warn!(
                bucket = source.name.as_str(),
                key = key.as_str(),
                tag,
                "an import leaves out a tag, because names that begin with aws: are reserved"
            );
        }
        let (mut lock, their_lock) = (ObjectLock::default(), object.as_ref().map(|it| it.0.lock));
        let (owner, condition) = match mode {
            CopyMode::OnTop(condition) => {
                lock = transfer::shown_lock(&VersionLock::Known(their_lock.unwrap_or_default()));
                // A write with a retention that has expired is refused.
                lock.retention.take_if(|it| it.until <= self.now());
                (owner, condition)
            }
            CopyMode::Import(mut position) => {
                // A cache must be able to drop its copies, so they have no lock.
                position.lock = their_lock
                    .filter(|_| source.cache.is_none())
                    .unwrap_or_default();
                let foreign = Foreign {
                    version_id: version.version_id.clone(),
                    last_modified_ms: version.last_modified_ms,
                    etag: version.etag.clone(),
                    arrival: Arrival::Import(position),
                };
                (owner.with_foreign(foreign), WriteCondition::Always)
            }
        };
        let copy = VersionCopy {
            condition,
            lock,
            has_md5_of_parts,
            owner,
            source,
            version,
            key,
        };
        let copied = match object {
            None => copy.copy_delete_marker().await,
            Some((description, bytes)) if parts.is_empty() => {
                copy.copy_single_part(description, bytes).boxed().await
            }
            Some((description, _)) => copy.copy_in_parts(description, parts).boxed().await,
        };
        if let Err(TransferError::Refused(_)) = copied {
            // Otherwise a cache's readers and its next attempt would get the same damaged bytes.
            source.discard_blocks(version);
        }
        copied
    }
}

impl VersionCopy<'_> {
    async fn copy_delete_marker(self) -> Result<()> {
        let input = DeleteObjectInput {
            bucket: self.source.name.clone(),
            key: self.key,
            version_id: None,
            condition: self.condition.clone(),
            bypass: GovernanceBypass::NotAsked,
        };
        Ok(self.owner.delete_object(input).await.map(drop)?)
    }

    async fn copy_single_part(self, description: Description, bytes: ByteStream) -> Result<()> {
        let mut claims = no_claims();
        // The checksum of a multipart object may be a checksum of its parts' checksums, so it can't
        // be used to check the whole body.
        if let Some(checksum) = description
            .checksum
            .clone()
            .filter(|_| self.version.parts.is_none())
        {
            claims.checksum = ChecksumClaim::Value(checksum);
        }
        // If an object with SSE-S3 has no checksum, its ETag is the only way to check the bytes.
        // Assume that the ETag is an MD5: most stores follow AWS, and a proxy may hide that a store
        // is AWS. The assumption may be wrong for MinIO, and for a Holdfast that has itself
        // imported the object.
        let etag_is_only_check = description.has_server_key
            && description.checksum.is_none()
            && !self.source.was_minio();
        if self.source.checks_etag_of(self.version)
            && (description.has_md5_etag() || etag_is_only_check)
            && self.version.size > 0
            && !mutant::active(Mutant::ImportIgnoresBytes)
        {
            claims.md5 = hex::decode(&self.version.etag)
                .ok()
                .and_then(|it| it.try_into().ok());
        }
        let body = digested(bytes, self.version.size, claims.clone());
        let input = PutObjectInput {
            bucket: self.source.name.clone(),
            key: self.key,
            encryption: encryption(&description),
            attributes: description.attributes,
            storage_class: description.class,
            condition: self.condition.clone(),
            claims,
            lock: self.lock,
            acl: None,
        };
        match self.owner.put_object(input, body).await {
            Err(error) if error.code() == ErrorCode::BadDigest => Err(digest_mismatch_error()),
            stored => Ok(stored.map(drop)?),
        }
    }

    async fn copy_in_parts(self, description: Description, parts: Vec<Range<u64>>) -> Result<()> {
        let (bucket, key) = (self.source.name.clone(), self.key.clone());
        let checks_etag = self.has_md5_of_parts && description.has_md5_etag();
        let input = CreateMultipartUploadInput {
            bucket: bucket.clone(),
            key: key.clone(),
            encryption: encryption(&description),
            attributes: description.attributes,
            storage_class: description.class,
            acl: None,
            checksum: None,
            lock: self.lock,
        };
        let upload_id = self.owner.create_multipart_upload(input).await?.upload_id;
        let abort = AbortMultipartUploadInput {
            bucket: bucket.clone(),
            key: key.clone(),
            upload_id: upload_id.clone(),
        };
        let mut unfinished = AbortOnDrop(Some((self.owner.clone(), abort)));
        // `Changed` means that the object was replaced at the source. Retrying the part would not
        // help, so the whole copy starts again.
        let is_retried = |error: &TransferError| {
            error.is_transient() && !matches!(error, TransferError::Changed)
        };
        let (copy, id) = (&self, &upload_id);
        let parts = stream::iter((1..).zip(parts)).map(|(number, range)| {
            retrying(is_retried, move |_| {
                copy.copy_part(id, number, range.clone())
            })
        });
        let (parts, md5s): (_, Vec<_>) = parts
            .buffered(CONCURRENT_PARTS)
            .boxed()
            .try_collect()
            .await?;
        if checks_etag
            && !self
                .version
                .etag
                .starts_with(&hex::encode(Md5::digest(md5s.concat())))
        {
            return Err(digest_mismatch_error());
        }
        let input = CompleteMultipartUploadInput {
            bucket,
            key,
            parts,
            upload_id: upload_id.clone(),
            condition: self.condition.clone(),
            checksum: None,
            checksum_type: None,
            object_len: Some(self.version.size),
            customer_key: None,
        };
        self.owner.complete_multipart_upload(input).await?;
        unfinished.0 = None;
        Ok(())
    }

    async fn copy_part(
        &self,
        upload: &UploadId,
        number: u32,
        range: Range<u64>,
    ) -> Result<(CompletedPart, [u8; 16])> {
        let part_number = PartNumber::new(number).ok_or(S3Error::new(ErrorCode::EntityTooLarge))?;
        let input = UploadPartInput {
            bucket: self.source.name.clone(),
            key: self.key.clone(),
            upload_id: upload.clone(),
            part_number,
            claims: no_claims(),
            customer_key: None,
        };
        let len = range.end - range.start;
        let mut body = digested(
            self.source.read(self.version, range).await?,
            len,
            no_claims(),
        );
        // If the part is encrypted here, its ETag is not an MD5. So capture the digest as the body
        // passes to the gateway.
        let digests = std::mem::take(&mut body.digests)
            .take()
            .map(|it| it.expect("the body has ended"))
            .boxed()
            .shared();
        let (slot, final_digests) = (body.digests.clone(), digests.clone());
        let end = stream::poll_fn(move |_| {
            slot.fill(final_digests.clone());
            std::task::Poll::Ready(None)
        });
        body.stream = body.stream.chain(end).boxed();
        let part = self.owner.upload_part(input, body).await?;
        Ok((
            CompletedPart {
                part_number,
                etag: part.etag,
                checksum: part.checksum,
            },
            digests.await.md5,
        ))
    }
}

fn digest_mismatch_error() -> TransferError {
    TransferError::Refused(
        "the received bytes do not match its ETag or checksum, so they were not stored. If the source's ETags are no \
         MD5s, `--keep there` skips that check"
            .to_owned(),
    )
}

/// Aborts an upload whose copy fails or is cancelled.
struct AbortOnDrop(Option<(Owner, AbortMultipartUploadInput)>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        if let Some((owner, input)) = self.0.take() {
            owner.abandon_upload(input);
        }
    }
}

/// Options for a body without an expected MD5 or checksum. A CRC is still computed for it.
const fn no_claims() -> BodyClaims {
    BodyClaims {
        md5: None,
        checksum: ChecksumClaim::Algorithm(ChecksumAlgorithm::Crc64Nvme),
    }
}

const fn encryption(description: &Description) -> WriteEncryption {
    if description.is_encrypted {
        WriteEncryption::ServerKey
    } else {
        WriteEncryption::BucketDefault
    }
}
