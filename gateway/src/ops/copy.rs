//! CopyObject: creates a version that shares the source's *blobs*, the immutable byte sequences on
//! the drives.
//!
//! No data is copied if the copy has the same encryption as its source, needs no more redundancy,
//! and neither bucket is confined to regions. The copy then references the same blobs, in their
//! existing layout. It therefore keeps the source's ETag and checksum, even those of a multipart
//! object (AWS rewrites the data and computes new ones). The data is read only if a requested
//! checksum can't be derived from the stored ones.

mod rename;
pub(crate) mod rewrite;
mod sharing;

use std::collections::BTreeMap;
use std::ops::Range;

use futures::{FutureExt, TryStreamExt};
use holdfast_identity::ObjectAccess;
use holdfast_metadata::command::{CopyObject, Published};
use holdfast_metadata::model::{Attributes, Bucket, Encryption, OpId, Version};
use holdfast_metadata::regions::StoredBytes;
use holdfast_metadata::regions::destinations::Candidate;
use holdfast_metadata::{MetadataError, may_have_committed};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::checksum::{ChecksumHasher, PartChecksum, full_object};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{
    AppliedEncryption, ByteStream, ChecksumAlgorithm, ChecksumType, CopyObjectInput,
    CopyObjectOutput, CopySource, ETag, MAX_SINGLE_BODY_LEN, MetadataDirective, ObjectChecksum,
    TaggingDirective,
};
use holdfast_sealing::CustomerKey;

use super::Handler;
use super::convert;
use super::encryption::{ChosenEncryption, check_key};
use super::error::{Target, provoked};
use super::get::verify::verify_whole_object;
use super::get::version::FoundObject;
use crate::access;
use crate::pipeline::Arrival;

/// Maximum number of attempts if the source is replaced or deleted between its lookup and the
/// commit of the copy.
const ATTEMPTS: u32 = 3;

/// Maximum number of parts in an object.
const MAX_PARTS: usize = 10_000;

impl Handler {
    pub(super) async fn copy_object(
        &self,
        input: CopyObjectInput,
    ) -> Result<CopyObjectOutput, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let bucket = context.bucket.clone();
        let access = self.new_object_access(&context, input.acl.as_ref()).await?;
        // The storage class must exist, even if the data is not rewritten.
        let policy = self
            .policy(&input.bucket, &bucket, input.storage_class.as_ref())
            .await?;
        self.check_lock(&bucket, &input.lock)?;
        let target = Target::object(&input.bucket, &input.key, None);
        let chosen = self
            .encryption_of_write(&bucket, &input.encryption, &target)
            .await?;
        // S3 refuses a copy onto itself that changes nothing. On AWS, a bucket's default encryption
        // counts as a change, even if the object is already encrypted.
        let changes_nothing = input.changes_nothing() && chosen == ChosenEncryption::Plain;
        for _ in 0..ATTEMPTS {
            let found = self.copy_source(&input).await?;
            let stored = found.version.attributes.encryption.as_ref();
            // A copy of the same key from a snapshot of this bucket also counts as a copy onto
            // itself.
            let is_itself = input.source.bucket.as_str() == input.bucket.as_str()
                && input.source.key == input.key;
            let chosen = match stored {
                // A copy onto itself keeps the object's KMS key, unless the request or the bucket names an encryption.
                Some(Encryption::Kms(source_kms))
                    if chosen == ChosenEncryption::Plain && is_itself =>
                {
                    &self.with_same_kms_key(source_kms, &target).await?
                }
                _ => chosen.for_copy_of(stored),
            };
            let can_share = chosen.matches_stored(stored) && bucket.shares_with(&found.bucket);
            if changes_nothing && can_share {
                return Err(S3Error::invalid_request(
                    "This copy request is illegal because it is trying to copy an object to itself \
                     without changing the object's metadata, storage class, website redirect \
                     location or encryption attributes.",
                ));
            }
            let attributes = Self::copied_attributes(&input, &found, None);
            let object = Candidate::new(input.key.as_bytes(), &attributes, found.version.size);
            let plan = self.plan(policy.clone(), &bucket, &object)?;
            let full_range = 0..found.version.size;
            if !can_share
                || found.version.is_at_source()
                || !self.is_protected(&plan, &found, full_range, target).await?
            {
                match self
                    .copy_bytes(&input, &found, &plan, chosen, access.clone())
                    .await?
                {
                    Some(copied) => {
                        return Ok(self.with_expiration(&bucket, &input, &found, copied).await);
                    }
                    None => continue,
                }
            }
            let Some(checksum) = self.copied_checksum(&input, &found).await? else {
                continue;
            };
            let bytes = StoredBytes::Version(found.version.uid);
            self.await_regions(&plan, &bucket, bytes, target).await?;
            match self
                .publish_copy(&input, &found, checksum.as_ref(), access.clone())
                .await
            {
                Ok(published) => {
                    let copied = copied(&found, published, checksum, chosen.shown())?;
                    return Ok(self.with_expiration(&bucket, &input, &found, copied).await);
                }
                Err(MetadataError::SourceChanged) => {}
                Err(error) => return Err(target.error(error)),
            }
        }
        Err(provoked(
            "Other writes kept replacing the source of the copy. Please retry.",
        ))
    }

    /// Adds the copy's lifecycle expiration to the response.
    async fn with_expiration(
        &self,
        bucket: &Bucket,
        input: &CopyObjectInput,
        found: &FoundObject,
        copied: CopyObjectOutput,
    ) -> CopyObjectOutput {
        let (key, written_ms) = (input.key.as_bytes(), copied.last_modified.as_ms());
        let tags = Self::copied_tags(input, found);
        let expiration = self
            .expiration(bucket, key, found.version.size, &tags, written_ms)
            .await;
        CopyObjectOutput {
            expiration,
            ..copied
        }
    }

    /// Looks up the source version of a CopyObject or UploadPartCopy.
    pub(super) async fn find_copy_source(
        &self,
        source: &CopySource,
    ) -> Result<FoundObject, S3Error> {
        let found = self.find_to_share(&source.bucket, &source.key, source.version_id.as_ref());
        let found = found.await.map_err(source_error)?;
        self.check_region(&found.bucket)?;
        Ok(found)
    }

    async fn copy_source(&self, input: &CopyObjectInput) -> Result<FoundObject, S3Error> {
        let source = &input.source;
        let found = self.find_copy_source(source).await?;
        self.check_movable(&source.bucket, &found.bucket, &found.version)
            .await?;
        if input.tagging == TaggingDirective::Copy && !found.version.attributes.tags.is_empty() {
            let from = self.bucket_context(&source.bucket).await?;
            let to = self.bucket_context(&input.bucket).await?;
            access::authorize_copied_tags(&self.request, input, (&from, &found.version), &to)?;
        }
        check_key(&found.version.attributes, input.source_key.as_ref())?;
        let (etag, last_modified) = found.validators();
        input
            .source_conditions
            .at(self.now())
            .check_copy_source(&etag, last_modified)?;
        if found.version.size > MAX_SINGLE_BODY_LEN {
            return Err(S3Error::invalid_request(format!(
                "The specified copy source is larger than the maximum allowable size for a copy \
                 source: {MAX_SINGLE_BODY_LEN}"
            )));
        }
        Ok(found)
    }

    #[tracing::instrument(level = "debug", skip_all)]
    async fn publish_copy(
        &self,
        input: &CopyObjectInput,
        found: &FoundObject,
        checksum: Option<&ObjectChecksum>,
        access: Option<ObjectAccess>,
    ) -> Result<Published, MetadataError> {
        let attributes = Attributes {
            access,
            // The copy shares the source's data, so it has the same encryption.
            encryption: found.version.attributes.encryption.clone(),
            has_foreign_etag: found.version.attributes.has_foreign_etag,
            ..Self::copied_attributes(input, found, checksum)
        };
        let command = CopyObject {
            op: OpId::generate(),
            source: found.version.uid,
            bucket: input.bucket.as_str().to_owned(),
            key: input.key.as_bytes().to_vec(),
            attributes,
            condition: convert::stored_condition(&input.condition),
            lock: convert::stored_lock(input.lock),
            origin: self.origin.clone(),
        };
        match self.mode.group() {
            Some(group) => self.metadata.stage_copy(group, command).await,
            None => {
                let stream_position = self.position_among_streams(&command.bucket, &command.key);
                Arrival::commit_unstreamed(
                    stream_position,
                    self.metadata.copy_object(command),
                    may_have_committed,
                )
                .await
            }
        }
    }

    /// Returns the copy's attributes, except for its encryption, owner and ACL.
    pub(super) fn copied_attributes(
        input: &CopyObjectInput,
        found: &FoundObject,
        checksum: Option<&ObjectChecksum>,
    ) -> Attributes {
        let mut attributes = match &input.metadata {
            MetadataDirective::Replace(attributes) => convert::stored_attributes(
                (**attributes).clone(),
                checksum,
                input.storage_class.as_ref(),
            ),
            MetadataDirective::Copy => Attributes {
                checksum: checksum.map(convert::stored_checksum),
                storage_class: convert::stored_class(input.storage_class.as_ref()),
                encryption: None,
                access: None,
                may_have_plain_parts: false,
                has_foreign_etag: false,
                provenance: None,
                ..found.version.attributes.clone()
            },
        };
        attributes.tags = Self::copied_tags(input, found);
        let redirect = convert::WEBSITE_REDIRECT_LOCATION;
        match &input.website_redirect_location {
            Some(location) => attributes.headers.insert(redirect.into(), location.clone()),
            None => attributes.headers.remove(redirect),
        };
        attributes
    }

    fn copied_tags(input: &CopyObjectInput, found: &FoundObject) -> BTreeMap<String, String> {
        match &input.tagging {
            TaggingDirective::Copy => found.version.attributes.tags.clone(),
            TaggingDirective::Replace(tags) => convert::stored_tags(tags),
        }
    }

    /// Returns the copy's checksum. If an algorithm is requested, this is a full-object checksum,
    /// as on AWS. Otherwise it is the source's checksum, converted to a full-object one where
    /// possible. The outer `None` means that the source no longer exists.
    async fn copied_checksum(
        &self,
        input: &CopyObjectInput,
        found: &FoundObject,
    ) -> Result<Option<Option<ObjectChecksum>>, S3Error> {
        let wanted = input.checksum_algorithm;
        let stored = found.version.attributes.checksum.as_ref();
        let stored = stored.map(convert::object_checksum).transpose()?;
        let stored =
            stored.filter(|it| wanted.is_none_or(|wanted| wanted == it.checksum.algorithm));
        let full_object_checksum = match &stored {
            Some(it) if it.kind == ChecksumType::Composite => {
                self.combined_checksum(&found.version, it).await?
            }
            stored => stored.clone(),
        };
        match (full_object_checksum, wanted) {
            (None, Some(wanted)) => {
                Ok(self.compute_checksum(input, found, wanted).await?.map(Some))
            }
            (full_object_checksum, _) => Ok(Some(full_object_checksum.or(stored))),
        }
    }

    /// Derives a full-object checksum from the part checksums of an object with a composite
    /// checksum. Returns `None` if that is not possible.
    async fn combined_checksum(
        &self,
        version: &Version,
        composite: &ObjectChecksum,
    ) -> Result<Option<ObjectChecksum>, S3Error> {
        let parts = self.metadata.object_parts(version.uid, 0, MAX_PARTS).await;
        let parts = parts.map_err(S3Error::internal)?;
        let mut checksums = Vec::with_capacity(parts.len());
        for part in &parts {
            let Some(stored) = &part.checksum else {
                return Ok(None);
            };
            checksums.push(PartChecksum {
                checksum: convert::part_checksum(stored)?,
                len_bytes: part.size,
            });
        }
        let has_all_parts = parts.iter().map(|part| part.size).sum::<u64>() == version.size;
        let joined = full_object(composite.checksum.algorithm, &checksums);
        Ok(joined
            .ok()
            .filter(|_| has_all_parts)
            .map(ObjectChecksum::full_object))
    }

    /// Opens a range of the source, or returns `None` if the source no longer exists. A read of the
    /// whole object is verified as in a download, so that corrupt data does not get a new checksum.
    pub(super) async fn source_bytes(
        &self,
        source: &CopySource,
        found: &FoundObject,
        range: Range<u64>,
        key: Option<&CustomerKey>,
    ) -> Result<Option<ByteStream>, S3Error> {
        let target = Target::object(&source.bucket, &source.key, source.version_id.as_ref());
        let is_whole_object = range == (0..found.version.size);
        let key = self.key_of_read(&found.version, key, &target).await?;
        let (start, version, key) = (self.start_read(), &found.version, key.as_ref());
        let opened = if found.bucket.mode.is_cache() {
            let opened = self.open_cached(&source.bucket, start, version, range, key);
            opened.boxed().await.map(|it| it.map(|(body, _)| body))
        } else {
            self.open(start, version, range, key).await
        };
        let Some(bytes) = opened.map_err(|failure| failure.of(&target))? else {
            return Ok(None);
        };
        if !is_whole_object {
            return Ok(Some(bytes));
        }
        let (bucket, key) = (source.bucket.as_str(), source.key.as_str());
        let object = format!("version {} of {bucket}/{key}", found.version.version_id.0);
        verify_whole_object(&found.version, object, bytes)
            .await
            .map(Some)
    }

    #[tracing::instrument(level = "debug", skip_all)]
    async fn compute_checksum(
        &self,
        input: &CopyObjectInput,
        found: &FoundObject,
        algorithm: ChecksumAlgorithm,
    ) -> Result<Option<ObjectChecksum>, S3Error> {
        let full_range = 0..found.version.size;
        let Some(mut body) = self
            .source_bytes(&input.source, found, full_range, None)
            .await?
        else {
            return Ok(None);
        };
        let mut hasher = ChecksumHasher::new(algorithm);
        while let Some(bytes) = body.try_next().await? {
            hasher.update(&bytes);
        }
        Ok(Some(ObjectChecksum::full_object(hasher.finish())))
    }
}

/// Replaces the read error for a delete marker's version id with the error that copies return.
fn source_error(error: S3Error) -> S3Error {
    match error.code() {
        ErrorCode::MethodNotAllowed => S3Error::invalid_request(
            "The source of a copy request may not specifically refer to a delete marker by \
             version id.",
        ),
        _ => error,
    }
}

fn copied(
    found: &FoundObject,
    published: Published,
    checksum: Option<ObjectChecksum>,
    encryption: Option<AppliedEncryption>,
) -> Result<CopyObjectOutput, S3Error> {
    Ok(CopyObjectOutput {
        etag: ETag::from_text(&published.etag),
        last_modified: Timestamp::from_ms(published.last_modified_ms),
        version_id: convert::maybe_version_id(published.version_id.as_ref())?,
        source_version_id: found.shown_id()?,
        checksum,
        encryption,
        expiration: None,
    })
}
