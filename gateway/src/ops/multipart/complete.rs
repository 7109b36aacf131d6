//! CompleteMultipartUpload: builds an object from its parts without copying their data.
//!
//! The client's list is checked against the stored parts, and the object's ETag and checksum are
//! computed from those of the parts. One command then creates the object, unless a part was
//! replaced in the meantime. A retry of a successful request gets the same response for seven days.
//!
//! Data is rewritten in one case: if a copied part has switched the upload to SSE-S3, the earlier
//! unencrypted parts are encrypted.

use std::collections::HashMap;

use futures::FutureExt;
use holdfast_metadata::command::{CompleteUpload, Published};
use holdfast_metadata::model::{
    Bucket, CompletedUpload, Encryption, OpId, Part, Upload, UploadState, VersionId,
    VersionSelector,
};
use holdfast_metadata::objects::foreign::ForeignWrite;
use holdfast_metadata::regions::StoredBytes;
use holdfast_metadata::{MetadataError, may_have_committed};
use holdfast_s3::checksum::{PartChecksum, composite, full_object, multipart_etag};
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{
    AppliedEncryption, ChecksumAlgorithm, ChecksumType, CompleteMultipartUploadInput,
    CompleteMultipartUploadOutput, CompletedPart, LifecycleNotice, MIN_PART_LEN, ObjectChecksum,
};

use crate::ops::encryption::kms;
use crate::ops::error::{Target, corrupt, provoked};
use crate::ops::handler::WriteMode;
use crate::ops::{Handler, convert};
use crate::pipeline::Arrival;

/// Maximum number of attempts if parts are replaced between the lookup and the command.
const ATTEMPTS: u32 = 3;

impl Handler {
    pub(crate) async fn complete_multipart_upload(
        &self,
        input: CompleteMultipartUploadInput,
    ) -> Result<CompleteMultipartUploadOutput, S3Error> {
        let target = Target::upload(&input.bucket, &input.key, &input.upload_id);
        let bucket = self.bucket(&input.bucket).await?;
        let (key, id) = (
            input.key.as_bytes(),
            convert::upload_uuid(&input.upload_id)?,
        );
        for _ in 0..ATTEMPTS {
            let found = self.metadata.upload_with_parts(bucket.id, key, id).await;
            let (upload, stored) = found.map_err(|e| target.error(e))?;
            match &upload.state {
                UploadState::Open => {}
                // A request counts as a retry only if it names the same atomic group (a set of
                // writes that become visible together) as the original, or if both name none.
                UploadState::Completed(outcome) if outcome.group == self.mode.group() => {
                    if let Some(group) = self.mode.group() {
                        // The group may have been aborted since, which discards the object.
                        let state = self.metadata.group_state(&bucket.name, group).await;
                        state.map_err(|e| target.error(e))?;
                    }
                    let encryption = self.reported_encryption(&input, &upload).await?;
                    let expiration = self.expiration_on_retry(&bucket, &upload, outcome).await;
                    return retry_output(input, outcome, encryption, expiration);
                }
                UploadState::Completed(_) | UploadState::Aborted => {
                    return Err(S3Error::no_such_upload(&input.upload_id));
                }
            }
            self.authorize_upload(&input.bucket, &input.key, &upload)
                .await?;
            let context = self.bucket_context(&input.bucket).await?;
            Self::check_stored_acl(&context, &upload.attributes)?;
            let encryption = self.reported_encryption(&input, &upload).await?;
            let (parts, unlisted) = match Self::listed_parts(&input, &upload, stored) {
                Ok(parts) => parts,
                // A concurrent Complete or Abort may have removed the parts. If so, retry.
                Err(error) if error.code() == ErrorCode::InvalidPart => {
                    let (_, reloaded) = self
                        .upload(&input.bucket, &input.key, &input.upload_id)
                        .await?;
                    if reloaded.state == UploadState::Open {
                        return Err(error);
                    }
                    continue;
                }
                Err(error) => return Err(error),
            };
            let object = ObjectDigests::of(&input, &upload, &parts)?;
            let condition_check = self.check_early(&bucket, &input.key, &input.condition, target);
            if let Err(refused) = condition_check.await {
                let (_, reloaded) = self
                    .upload(&input.bucket, &input.key, &input.upload_id)
                    .await?;
                // The condition may have failed on the object that an earlier attempt of this
                // request created.
                if reloaded.state == UploadState::Open {
                    return Err(refused);
                }
                continue;
            }
            let size = parts.iter().map(|part| part.size).sum();
            let plan = self
                .plan_upload(&input.bucket, (&bucket, &upload), size..=size)
                .await?;
            let bytes = StoredBytes::Upload(upload.id);
            if let Some(mut requirement) = plan.requirement(bytes, self.metadata.region()) {
                requirement.unlisted_parts = unlisted;
                self.await_requirements(vec![requirement], &bucket, target)
                    .await?;
            }
            match self.publish_parts(&input, &upload, &parts, &object).await {
                Ok(published) => {
                    let (key, tags) = (input.key.as_bytes(), &upload.attributes.tags);
                    let expiration = self
                        .expiration(&bucket, key, size, tags, published.last_modified_ms)
                        .await;
                    let output = complete_output(input, &published, object.checksum, encryption)?;
                    return Ok(CompleteMultipartUploadOutput {
                        expiration,
                        ..output
                    });
                }
                // A part was replaced, or another Complete or an Abort came first. Retry.
                Err(MetadataError::SourceChanged | MetadataError::NoSuchUpload) => {}
                Err(MetadataError::PlainParts(numbers)) => {
                    let is_plain = |it: &&Part| numbers.binary_search(&it.part_number).is_ok();
                    let plain: Vec<&Part> = parts.iter().filter(is_plain).collect();
                    for part in plain {
                        let encrypted = self.encrypt_part(&input, (&bucket, &upload), part);
                        encrypted.boxed().await?;
                    }
                }
                Err(error) => return Err(target.error(error)),
            }
        }
        Err(provoked(
            "The upload's parts kept changing while it was completed. Please retry.",
        ))
    }

    /// Returns the encryption to report in the response. Nothing is encrypted here, so the key
    /// service is not called and the SSE-C key is optional. If a key is sent, it must be correct.
    async fn reported_encryption(
        &self,
        input: &CompleteMultipartUploadInput,
        upload: &Upload,
    ) -> Result<Option<AppliedEncryption>, S3Error> {
        match (&upload.attributes.encryption, &input.customer_key) {
            (Some(Encryption::CustomerKey { .. }), None) => Ok(None),
            (Some(Encryption::Kms(stored)), None) => Ok(Some(kms::shown(stored))),
            (_, key) => Ok(self
                .encryption_of_part(
                    upload,
                    key.as_ref(),
                    &Target::object(&input.bucket, &input.key, None),
                )
                .await?
                .shown()),
        }
    }

    /// Returns the lifecycle expiration of a completed upload's object, if that is still the
    /// current version.
    async fn expiration_on_retry(
        &self,
        bucket: &Bucket,
        upload: &Upload,
        outcome: &CompletedUpload,
    ) -> Option<LifecycleNotice> {
        let current = self
            .metadata
            .version(bucket.id, &upload.key, &VersionSelector::Current)
            .await
            .ok()?;
        let id = outcome.version_id.clone().unwrap_or_else(VersionId::null);
        if current.version_id != id || current.etag != outcome.etag {
            return None;
        }
        self.expiration_of(bucket, &current).await
    }

    /// Returns the stored parts that the client lists, in the listed order.
    #[tracing::instrument(level = "debug", skip_all, fields(parts = input.parts.len()))]
    /// Also returns the sorted numbers of the unlisted parts.
    fn listed_parts(
        input: &CompleteMultipartUploadInput,
        upload: &Upload,
        stored: Vec<Part>,
    ) -> Result<(Vec<Part>, Vec<u32>), S3Error> {
        let numbered = stored.into_iter().map(|part| (part.part_number, part));
        let mut stored: HashMap<u32, Part> = numbered.collect();
        let mut parts: Vec<Part> = Vec::with_capacity(input.parts.len());
        for listed in &input.parts {
            let number = u32::from(listed.part_number.get());
            if parts.last().is_some_and(|last| last.part_number >= number) {
                return Err(S3Error::new(ErrorCode::InvalidPartOrder)
                    .with("UploadId", input.upload_id.as_str()));
            }
            let part = stored
                .remove(&number)
                .ok_or_else(|| invalid_part(input, listed))?;
            check_part(input, listed, &part, upload.checksum.is_some())?;
            parts.push(part);
        }
        if parts.is_empty() {
            return Err(S3Error::malformed_element(
                "CompleteMultipartUpload/Part",
                "is missing",
            ));
        }
        check_sizes(&parts)?;
        let mut unlisted: Vec<u32> = stored.into_keys().collect();
        unlisted.sort_unstable();
        Ok((parts, unlisted))
    }

    #[tracing::instrument(level = "debug", skip_all)]
    async fn publish_parts(
        &self,
        input: &CompleteMultipartUploadInput,
        upload: &Upload,
        parts: &[Part],
        object: &ObjectDigests,
    ) -> Result<Published, MetadataError> {
        let command = CompleteUpload {
            op: OpId::generate(),
            upload: upload.id,
            bucket: input.bucket.as_str().to_owned(),
            key: input.key.as_bytes().to_vec(),
            parts: parts
                .iter()
                .map(|part| (part.part_number, part.uid))
                .collect(),
            etag: object.etag.clone(),
            checksum: object.checksum.as_ref().map(convert::stored_checksum),
            condition: convert::stored_condition(&input.condition),
            origin: self.origin.clone(),
        };
        match &self.mode {
            WriteMode::Direct => {
                let stream_position = self.position_among_streams(&command.bucket, &command.key);
                Arrival::commit_unstreamed(
                    stream_position,
                    self.metadata.complete_upload(command),
                    may_have_committed,
                )
                .await
            }
            WriteMode::Staged(group) => self.metadata.stage_complete(*group, command).await,
            WriteMode::Foreign(foreign) => {
                let write = ForeignWrite::Complete(command);
                self.insert_foreign(foreign, write).boxed().await
            }
        }
    }
}

/// The ETag and checksum of the assembled object.
struct ObjectDigests {
    etag: String,
    checksum: Option<ObjectChecksum>,
}

impl ObjectDigests {
    /// Computes the ETag and checksum, and validates the checksum and size that the client sent.
    fn of(
        input: &CompleteMultipartUploadInput,
        upload: &Upload,
        parts: &[Part],
    ) -> Result<Self, S3Error> {
        let requested = convert::upload_checksum(upload.checksum.as_ref())?;
        let (algorithm, kind) =
            requested.unwrap_or((ChecksumAlgorithm::Crc64Nvme, ChecksumType::FullObject));
        check_checksum_type(input, kind)?;
        if kind == ChecksumType::Composite {
            check_all_parts_have_checksums(input, algorithm)?;
        }
        let checksum = combine_checksums(algorithm, kind, parts)?;
        if checksum.is_none() && requested.is_some() {
            return Err(corrupt(NoPartChecksum(algorithm.as_str())));
        }
        check_claimed_checksum(input, checksum.as_ref())?;
        check_len(input, parts.iter().map(|part| part.size).sum())?;
        let md5s: Vec<[u8; 16]> = parts.iter().map(md5_of).collect::<Result<_, _>>()?;
        Ok(Self {
            etag: multipart_etag(&md5s),
            checksum,
        })
    }
}

/// Combines the parts' checksums into the object's. Returns `None` if a part has no checksum of
/// this algorithm.
fn combine_checksums(
    algorithm: ChecksumAlgorithm,
    kind: ChecksumType,
    parts: &[Part],
) -> Result<Option<ObjectChecksum>, S3Error> {
    let mut checksums = Vec::with_capacity(parts.len());
    for part in parts {
        let stored = part
            .checksum
            .as_ref()
            .map(convert::part_checksum)
            .transpose()?;
        let Some(stored) = stored.filter(|stored| stored.algorithm == algorithm) else {
            return Ok(None);
        };
        checksums.push(PartChecksum {
            checksum: stored,
            len_bytes: part.size,
        });
    }
    let count = u32::try_from(parts.len()).map_err(corrupt)?;
    Ok(Some(match kind {
        ChecksumType::FullObject => {
            ObjectChecksum::full_object(full_object(algorithm, &checksums).map_err(corrupt)?)
        }
        ChecksumType::Composite => {
            ObjectChecksum::composite(composite(algorithm, &checksums).map_err(corrupt)?, count)
        }
    }))
}

pub(crate) fn md5_of(part: &Part) -> Result<[u8; 16], S3Error> {
    let mut md5 = [0; 16];
    hex::decode_to_slice(&part.etag, &mut md5).map_err(corrupt)?;
    Ok(md5)
}

fn check_part(
    input: &CompleteMultipartUploadInput,
    listed: &CompletedPart,
    part: &Part,
    upload_has_algorithm: bool,
) -> Result<(), S3Error> {
    if listed.etag != convert::etag(&part.etag) {
        return Err(invalid_part(input, listed));
    }
    let Some(claimed) = &listed.checksum else {
        return Ok(());
    };
    let stored = part
        .checksum
        .as_ref()
        .map(convert::part_checksum)
        .transpose()?;
    // If the upload specifies no algorithm, UploadPart returned the client's checksum, whose
    // algorithm may differ from the stored one.
    let is_other_algorithm = stored
        .as_ref()
        .is_some_and(|stored| stored.algorithm != claimed.algorithm);
    if stored.as_ref() == Some(claimed) || (is_other_algorithm && !upload_has_algorithm) {
        Ok(())
    } else {
        Err(invalid_part(input, listed))
    }
}

fn check_sizes(parts: &[Part]) -> Result<(), S3Error> {
    let before_the_last = &parts[..parts.len().saturating_sub(1)];
    match before_the_last.iter().find(|part| part.size < MIN_PART_LEN) {
        None => Ok(()),
        Some(small) => Err(S3Error::new(ErrorCode::EntityTooSmall)
            .with("ProposedSize", small.size.to_string())
            .with("MinSizeAllowed", MIN_PART_LEN.to_string())
            .with("PartNumber", small.part_number.to_string())
            .with("ETag", small.etag.as_str())),
    }
}

fn check_checksum_type(
    input: &CompleteMultipartUploadInput,
    kind: ChecksumType,
) -> Result<(), S3Error> {
    match input.checksum_type {
        Some(claimed) if claimed != kind => Err(S3Error::invalid_request(format!(
            "The upload was created using the {} checksum mode. The complete request must use the \
             same checksum mode.",
            kind.as_str()
        ))),
        _ => Ok(()),
    }
}

fn check_all_parts_have_checksums(
    input: &CompleteMultipartUploadInput,
    algorithm: ChecksumAlgorithm,
) -> Result<(), S3Error> {
    match input.parts.iter().find(|part| part.checksum.is_none()) {
        None => Ok(()),
        Some(part) => Err(S3Error::invalid_request(format!(
            "The upload was created using a {} checksum. The complete request must include the \
             checksum for each part. It was missing for part {} in the request.",
            algorithm.as_str().to_ascii_lowercase(),
            part.part_number
        ))),
    }
}

fn check_claimed_checksum(
    input: &CompleteMultipartUploadInput,
    found: Option<&ObjectChecksum>,
) -> Result<(), S3Error> {
    let Some(claimed) = &input.checksum else {
        return Ok(());
    };
    let same = found.is_some_and(|found| {
        // The `-N` suffix of a composite checksum is optional, but must be correct if present.
        found.checksum == claimed.checksum && (claimed.parts.is_none() || claimed == found)
    });
    if same {
        return Ok(());
    }
    Err(S3Error::message(
        ErrorCode::BadDigest,
        format!(
            "The {} you specified did not match the calculated checksum.",
            claimed.checksum.algorithm.as_str()
        ),
    ))
}

fn check_len(input: &CompleteMultipartUploadInput, len: u64) -> Result<(), S3Error> {
    match input.object_len {
        Some(claimed) if claimed != len => Err(S3Error::invalid_request(format!(
            "The provided 'x-amz-mp-object-size' header value {claimed} does not match what was \
             computed: {len}"
        ))),
        _ => Ok(()),
    }
}

fn invalid_part(input: &CompleteMultipartUploadInput, listed: &CompletedPart) -> S3Error {
    S3Error::new(ErrorCode::InvalidPart)
        .with("UploadId", input.upload_id.as_str())
        .with("PartNumber", listed.part_number.to_string())
        .with("ETag", listed.etag.as_str())
}

fn complete_output(
    input: CompleteMultipartUploadInput,
    published: &Published,
    checksum: Option<ObjectChecksum>,
    encryption: Option<AppliedEncryption>,
) -> Result<CompleteMultipartUploadOutput, S3Error> {
    Ok(CompleteMultipartUploadOutput {
        bucket: input.bucket,
        key: input.key,
        etag: convert::etag(&published.etag),
        version_id: convert::maybe_version_id(published.version_id.as_ref())?,
        checksum,
        encryption,
        expiration: None,
    })
}

fn retry_output(
    input: CompleteMultipartUploadInput,
    outcome: &CompletedUpload,
    encryption: Option<AppliedEncryption>,
    expiration: Option<LifecycleNotice>,
) -> Result<CompleteMultipartUploadOutput, S3Error> {
    Ok(CompleteMultipartUploadOutput {
        bucket: input.bucket,
        key: input.key,
        etag: convert::etag(&outcome.etag),
        version_id: convert::maybe_version_id(outcome.version_id.as_ref())?,
        checksum: outcome
            .checksum
            .as_ref()
            .map(convert::object_checksum)
            .transpose()?,
        encryption,
        expiration,
    })
}

/// A part has no checksum, although its upload was created with a checksum algorithm.
#[derive(Debug, thiserror::Error)]
#[error("a part lacks the {0} checksum that its upload was created with")]
struct NoPartChecksum(&'static str);
