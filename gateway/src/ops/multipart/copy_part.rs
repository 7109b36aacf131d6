//! UploadPartCopy: creates a part from the data of another object.
//!
//! No data is rewritten if the part has the same encryption as its source, needs no more
//! redundancy, and neither bucket is confined to regions. The part then references the source's
//! *slices* (ranges of stored blobs), unless those are many and short. As on AWS, the part's ETag
//! is the MD5 of its bytes, and its checksum uses the upload's algorithm, so the data is still read
//! to compute both. That read is skipped if the range is a whole object or one of its parts, and
//! already has an MD5 and the required checksum. The metadata command checks that the source still
//! exists.
//!
//! An encrypted source switches an unencrypted upload to SSE-S3, which then applies to all its
//! parts.

use std::ops::Range;

use futures::TryStreamExt;
use holdfast_digest::Md5Stream;
use holdfast_metadata::MetadataError;
use holdfast_metadata::command::CopyPart;
use holdfast_metadata::model::{OpId, Part, Upload, Version};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::checksum::ChecksumHasher;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::{
    Checksum, ChecksumAlgorithm, ChecksumType, ETag, MAX_SINGLE_BODY_LEN, ObjectChecksum,
    UploadPartCopyInput, UploadPartCopyOutput,
};

use crate::ops::encryption::check_key;
use crate::ops::error::{Target, provoked};
use crate::ops::get::version::FoundObject;
use crate::ops::{Handler, convert};

/// Maximum number of attempts if the source is replaced or deleted between its lookup and the
/// commit of the part.
const ATTEMPTS: u32 = 3;

/// A copied part may share this many slices of its source, plus one for each `MIN_MEAN_SLICE_BYTES`
/// of its length. With more slices, the data is rewritten. The slices of uploaded parts are long
/// enough to stay below this limit.
const MAX_SHORT_SLICES: u64 = 8;
const MIN_MEAN_SLICE_BYTES: u64 = 2 << 20;

impl Handler {
    pub(crate) async fn upload_part_copy(
        &self,
        input: UploadPartCopyInput,
    ) -> Result<UploadPartCopyOutput, S3Error> {
        let target = Target::upload(&input.bucket, &input.key, &input.upload_id);
        let (bucket, upload) = self
            .open_upload(&input.bucket, &input.key, &input.upload_id)
            .await?;
        self.authorize_upload(&input.bucket, &input.key, &upload)
            .await?;
        let algorithm = convert::upload_checksum(upload.checksum.as_ref())?
            .map_or(ChecksumAlgorithm::Crc64Nvme, |(algorithm, _)| algorithm);
        self.check_region(&bucket)?;
        let chosen = self
            .encryption_of_part(
                &upload,
                input.customer_key.as_ref(),
                &Target::object(&input.bucket, &input.key, None),
            )
            .await?;
        for _ in 0..ATTEMPTS {
            let (found, range) = self.part_source(&input).await?;
            let stored = found.version.attributes.encryption.as_ref();
            let chosen = chosen.for_copy_of(stored);
            if stored.is_some() && upload.attributes.encryption.is_none() {
                self.check_wrapping(chosen)?;
                let encrypted = self.metadata.encrypt_upload(upload.id).await;
                encrypted.map_err(|error| target.error(error))?;
            }
            let can_share = chosen.matches_stored(stored);
            let sizes = range.end - range.start..=u64::MAX;
            let plan = self
                .plan_upload(&input.bucket, (&bucket, &upload), sizes)
                .await?;
            if !can_share
                || found.version.is_at_source()
                || !bucket.shares_with(&found.bucket)
                || !self
                    .is_protected(&plan, &found, range.clone(), target)
                    .await?
                || self.is_fragmented(&found, range.clone(), target).await?
            {
                let source = (&found, range);
                let copied = self
                    .copy_part_bytes(&input, (&plan, &upload), source, algorithm, chosen)
                    .await?;
                match copied {
                    Some(output) => return Ok(output),
                    None => continue,
                }
            }
            let known = match found.version.parts {
                None => known_digests(&found.version, &range, algorithm)?,
                Some(_) => {
                    self.digests_of_part(&found, &range, algorithm, &target)
                        .await?
                }
            };
            let digests = match known {
                Some(digests) => Some(digests),
                None => self.digest(&input, &found, &range, algorithm).await?,
            };
            let Some((etag, checksum)) = digests else {
                continue;
            };
            let stored = ObjectChecksum::full_object(checksum.clone());
            let committed = self
                .commit_copied_part(&input, &upload, &found, range, &etag, &stored)
                .await;
            match committed {
                Ok(part) => {
                    return Ok(UploadPartCopyOutput {
                        etag,
                        last_modified: Timestamp::from_ms(part.last_modified_ms),
                        checksum: Some(checksum),
                        source_version_id: found.shown_id()?,
                        encryption: chosen.shown(),
                    });
                }
                Err(MetadataError::SourceChanged) => {}
                Err(error) => return Err(target.error(error)),
            }
        }
        Err(provoked(
            "Other writes kept replacing the source of the copy. Please retry.",
        ))
    }

    /// Looks up the source, checks the copy conditions, and returns the source with the range to
    /// copy.
    async fn part_source(
        &self,
        input: &UploadPartCopyInput,
    ) -> Result<(FoundObject, Range<u64>), S3Error> {
        let source = &input.source;
        let found = self.find_copy_source(source).await?;
        self.check_movable(&source.bucket, &found.bucket, &found.version)
            .await?;
        check_key(&found.version.attributes, input.source_key.as_ref())?;
        let (etag, last_modified) = found.validators();
        input
            .source_conditions
            .at(self.now())
            .check_copy_source(&etag, last_modified)?;
        let range = source_range(input.source_range, found.version.size)?;
        Ok((found, range))
    }

    /// Whether the range has so many slices that they would dominate the cost of reading it.
    /// Without this check, an object that is appended to itself would double its slices each time.
    async fn is_fragmented(
        &self,
        found: &FoundObject,
        range: Range<u64>,
        target: Target<'_>,
    ) -> Result<bool, S3Error> {
        if found.first.as_ref().is_some_and(|it| range.end <= it.len) {
            return Ok(false);
        }
        let max_slices = MAX_SHORT_SLICES + (range.end - range.start) / MIN_MEAN_SLICE_BYTES;
        let count = self.metadata.count_slices(found.version.uid, range).await;
        Ok(count.map_err(|error| target.error(error))? > max_slices)
    }

    /// Returns the stored ETag and checksum if the range is exactly one part of the source.
    async fn digests_of_part(
        &self,
        found: &FoundObject,
        range: &Range<u64>,
        algorithm: ChecksumAlgorithm,
        target: &Target<'_>,
    ) -> Result<Option<(ETag, Checksum)>, S3Error> {
        let recorded = self.metadata.part_digests(found.version.uid, range).await;
        let Some((etag, checksums)) = recorded.map_err(|error| target.error(error))? else {
            return Ok(None);
        };
        for stored in &checksums {
            let checksum = convert::part_checksum(stored)?;
            if checksum.algorithm == algorithm {
                return Ok(Some((convert::etag(&etag), checksum)));
            }
        }
        Ok(None)
    }

    /// Reads the range to compute its ETag and checksum. Returns `None` if the source no longer
    /// exists.
    #[tracing::instrument(level = "debug", skip_all, fields(?range))]
    async fn digest(
        &self,
        input: &UploadPartCopyInput,
        found: &FoundObject,
        range: &Range<u64>,
        algorithm: ChecksumAlgorithm,
    ) -> Result<Option<(ETag, Checksum)>, S3Error> {
        let opened = self.source_bytes(&input.source, found, range.clone(), None);
        let Some(mut bytes) = opened.await? else {
            return Ok(None);
        };
        let (mut md5, mut checksum) = (Md5Stream::new(), ChecksumHasher::new(algorithm));
        while let Some(piece) = bytes.try_next().await? {
            checksum.update(&piece);
            md5.update(piece).await;
        }
        let etag = ETag::from_md5(&md5.finish().await);
        Ok(Some((etag, checksum.finish())))
    }

    #[tracing::instrument(level = "debug", skip_all)]
    async fn commit_copied_part(
        &self,
        input: &UploadPartCopyInput,
        upload: &Upload,
        found: &FoundObject,
        range: Range<u64>,
        etag: &ETag,
        checksum: &ObjectChecksum,
    ) -> Result<Part, MetadataError> {
        let command = CopyPart {
            op: OpId::generate(),
            source: found.version.uid,
            range,
            upload: upload.id,
            bucket: input.bucket.as_str().to_owned(),
            key: input.key.as_bytes().to_vec(),
            part_number: u32::from(input.part_number.get()),
            etag: etag.as_str().to_owned(),
            checksum: Some(convert::stored_checksum(checksum)),
        };
        self.metadata.copy_part(command).await
    }
}

/// Validates the range to copy. It must lie within the source and not exceed the maximum part size.
fn source_range(requested: Option<(u64, u64)>, source_len: u64) -> Result<Range<u64>, S3Error> {
    let range = match requested {
        None => 0..source_len,
        Some((first, last)) if last < source_len => first..last + 1,
        Some((first, last)) => {
            return Err(S3Error::invalid_argument(
                format!("Range specified is not valid for source object of size: {source_len}"),
                "x-amz-copy-source-range",
                &format!("bytes={first}-{last}"),
            ));
        }
    };
    if range.end - range.start > MAX_SINGLE_BODY_LEN {
        return Err(S3Error::invalid_request(format!(
            "The specified copy source is larger than the maximum allowable size for a copy \
             source: {MAX_SINGLE_BODY_LEN}"
        )));
    }
    Ok(range)
}

/// Returns the source's ETag and checksum if the range is the whole object, the ETag is an MD5 and
/// the checksum has the required algorithm.
fn known_digests(
    source: &Version,
    range: &Range<u64>,
    algorithm: ChecksumAlgorithm,
) -> Result<Option<(ETag, Checksum)>, S3Error> {
    let is_md5 = !source.attributes.has_foreign_etag
        && source.etag.len() == 32
        && source.etag.bytes().all(|b| b.is_ascii_hexdigit());
    if *range != (0..source.size) || !is_md5 {
        return Ok(None);
    }
    let stored = source.attributes.checksum.as_ref();
    let stored = stored.map(convert::object_checksum).transpose()?;
    Ok(stored
        .filter(|stored| {
            stored.kind == ChecksumType::FullObject && stored.checksum.algorithm == algorithm
        })
        .map(|stored| (convert::etag(&source.etag), stored.checksum)))
}
