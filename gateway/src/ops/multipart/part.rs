//! UploadPart and ListParts.
//!
//! The upload must be open. This is checked before the body is read, and again by the command that
//! commits the part.
//!
//! As on AWS, a part must use the checksum algorithm that its upload was created with. If the
//! upload has a full-object checksum and the part specifies none, the gateway computes it. If the
//! upload has no algorithm, the gateway verifies any checksum that the part specifies and stores
//! CRC64NVME. (By default, boto3 creates uploads without an algorithm and sends parts with CRC32.)

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use holdfast_identity::BucketAccess;
use holdfast_metadata::command::PutPart;
use holdfast_metadata::model::{Part, Upload};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::checksum::ChecksumHasher;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::PartNumber;
use holdfast_s3::op::{
    Checksum, ChecksumAlgorithm, ChecksumType, ListPartsInput, ListPartsOutput, ObjectBody,
    ObjectChecksum, PartEntry, UploadPartInput, UploadPartOutput,
};
use parking_lot::Mutex;

use crate::ops::error::{Target, corrupt};
use crate::ops::list::owners;
use crate::ops::object_lock::UploadKind;
use crate::ops::write::WrittenBody;
use crate::ops::write::quota::WriteTarget;
use crate::ops::{Handler, convert};

/// Maximum number of parts in one page, as on AWS.
const MAX_PARTS: u32 = 1000;

impl Handler {
    pub(crate) async fn upload_part(
        &self,
        input: UploadPartInput,
        body: ObjectBody,
    ) -> Result<UploadPartOutput, S3Error> {
        let target = Target::upload(&input.bucket, &input.key, &input.upload_id);
        let (bucket, upload) = self
            .open_upload(&input.bucket, &input.key, &input.upload_id)
            .await?;
        self.authorize_upload(&input.bucket, &input.key, &upload)
            .await?;
        let upload_setting = convert::upload_checksum(upload.checksum.as_ref())?;
        let checksum_source =
            checksum_source_of(upload_setting, input.claims.checksum.algorithm())?;
        let chosen = self
            .encryption_of_part(
                &upload,
                input.customer_key.as_ref(),
                &Target::object(&input.bucket, &input.key, None),
            )
            .await?;
        let has_lock = !upload.lock.is_empty();
        self.check_digest(&bucket, has_lock, &input.claims, UploadKind::Part)?;
        let write_target = WriteTarget::Part(upload.id, input.part_number.get().into());
        self.check_quota(&bucket, body.len, write_target, target)
            .await?;
        let plan = self
            .plan_upload(&input.bucket, (&bucket, &upload), body.len..=u64::MAX)
            .await?;

        let (body, extra) = match checksum_source {
            ChecksumSource::Reader => (body, None),
            ChecksumSource::ExtraHasher(algorithm) => {
                let (body, hasher) = with_side_hasher(body, algorithm);
                (body, Some(hasher))
            }
        };
        // In a store with several regions, also compute CRC64NVME. If this part is later copied
        // into an upload without an algorithm, that checksum is needed, and computing it then could
        // mean reading the part from another region.
        let default_algorithm = ChecksumAlgorithm::Crc64Nvme;
        let is_other_algorithm =
            upload_setting.is_some_and(|(algorithm, _)| algorithm != default_algorithm);
        let (body, default_hasher) = match is_other_algorithm && self.blobs.region_count() > 1 {
            true => {
                let (body, hasher) = with_side_hasher(body, default_algorithm);
                (body, Some(hasher))
            }
            false => (body, None),
        };
        let written = self.write(&plan, body, &chosen).await?;
        let checksum = match extra {
            None => written.digests.checksum.clone(),
            Some(hasher) => hasher.finish(),
        };
        // The client compares the response with the checksum that it sent, whichever one the upload
        // stores.
        let reported_checksum = match input.claims.checksum.algorithm() {
            Some(_) => written.digests.checksum.clone(),
            None => checksum.clone(),
        };
        let etag = chosen.etag(written.op, &written.digests.md5);
        let WrittenBody {
            op,
            blob,
            unpublished,
            ..
        } = written;
        let stored = |checksum| convert::stored_checksum(&ObjectChecksum::full_object(checksum));
        let command = PutPart {
            op,
            upload: upload.id,
            bucket: input.bucket.as_str().to_owned(),
            key: input.key.as_bytes().to_vec(),
            part_number: u32::from(input.part_number.get()),
            blob,
            etag: etag.as_str().to_owned(),
            checksum: Some(stored(checksum)),
            default_checksum: default_hasher.map(|it| stored(it.finish())),
        };
        let committed = self
            .publish(unpublished, self.metadata.put_part(command))
            .await;
        committed.map_err(|e| target.error(e))?;
        Ok(UploadPartOutput {
            etag,
            checksum: Some(reported_checksum),
            encryption: chosen.shown(),
        })
    }

    pub(crate) async fn list_parts(
        &self,
        input: &ListPartsInput,
    ) -> Result<ListPartsOutput, S3Error> {
        let (bucket, upload) = self
            .open_upload(&input.bucket, &input.key, &input.upload_id)
            .await?;
        let context = self.bucket_context(&input.bucket).await?;
        let mut output = output_without_parts(&context.access, &upload)?;
        output.abort = self
            .abort_notice(&bucket, &upload.key, upload.created_ms)
            .await;
        let limit = input.max_parts.min(MAX_PARTS) as usize;
        if limit == 0 {
            return Ok(output);
        }
        // One extra entry shows whether another page follows.
        let found = self
            .metadata
            .parts(upload.id, input.part_number_marker, limit + 1)
            .await;
        let target = Target::upload(&input.bucket, &input.key, &input.upload_id);
        let mut found = found.map_err(|e| target.error(e))?;
        let is_truncated = found.len() > limit;
        found.truncate(limit);
        output.next_part_number_marker = found
            .last()
            .filter(|_| is_truncated)
            .map(|last| last.part_number);
        output.parts = found.iter().map(part_entry).collect::<Result<_, _>>()?;
        Ok(output)
    }
}

/// Which component computes the checksum that is stored with a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChecksumSource {
    /// The body reader, with the request's algorithm or else CRC64NVME.
    Reader,
    /// An additional hasher in this operation.
    ExtraHasher(ChecksumAlgorithm),
}

/// Validates a part's checksum algorithm against its upload's, and decides where the checksum is
/// computed.
fn checksum_source_of(
    upload_setting: Option<(ChecksumAlgorithm, ChecksumType)>,
    part_algorithm: Option<ChecksumAlgorithm>,
) -> Result<ChecksumSource, S3Error> {
    let default_algorithm = ChecksumAlgorithm::Crc64Nvme;
    match (upload_setting, part_algorithm) {
        (None, None | Some(ChecksumAlgorithm::Crc64Nvme)) => Ok(ChecksumSource::Reader),
        (Some((upload_setting, _)), Some(part_algorithm)) if upload_setting == part_algorithm => {
            Ok(ChecksumSource::Reader)
        }
        (Some((upload_setting, ChecksumType::FullObject)), None)
            if upload_setting == default_algorithm =>
        {
            Ok(ChecksumSource::Reader)
        }
        (Some((upload_setting, ChecksumType::FullObject)), None) => {
            Ok(ChecksumSource::ExtraHasher(upload_setting))
        }
        (None, Some(_)) => Ok(ChecksumSource::ExtraHasher(default_algorithm)),
        (upload_setting, part_algorithm) => Err(mismatch(
            upload_setting.map(|(algorithm, _)| algorithm),
            part_algorithm,
        )),
    }
}

fn mismatch(expected: Option<ChecksumAlgorithm>, actual: Option<ChecksumAlgorithm>) -> S3Error {
    let name = |algorithm: Option<ChecksumAlgorithm>| {
        algorithm.map_or_else(|| "null".to_owned(), |a| a.as_str().to_ascii_lowercase())
    };
    S3Error::invalid_request(format!(
        "Checksum Type mismatch occurred, expected checksum Type: {}, actual checksum Type: {}",
        name(expected),
        name(actual)
    ))
}

/// An additional hasher that is fed as the body streams through.
struct SideHasher(Arc<Mutex<ChecksumHasher>>);

impl SideHasher {
    fn finish(self) -> Checksum {
        self.0.lock().clone().finish()
    }
}

fn with_side_hasher(body: ObjectBody, algorithm: ChecksumAlgorithm) -> (ObjectBody, SideHasher) {
    let hasher = Arc::new(Mutex::new(ChecksumHasher::new(algorithm)));
    let shared = Arc::clone(&hasher);
    let stream = body.stream.inspect_ok(move |bytes| {
        shared.lock().update(bytes);
    });
    (
        ObjectBody {
            stream: stream.boxed(),
            ..body
        },
        SideHasher(hasher),
    )
}

fn output_without_parts(
    bucket: &BucketAccess,
    upload: &Upload,
) -> Result<ListPartsOutput, S3Error> {
    let (owner, initiator) = owners::of_upload(bucket, upload);
    Ok(ListPartsOutput {
        parts: Vec::new(),
        next_part_number_marker: None,
        storage_class: convert::storage_class(upload.attributes.storage_class.as_deref())?,
        owner,
        initiator,
        checksum: convert::upload_checksum(upload.checksum.as_ref())?,
        abort: None,
    })
}

fn part_entry(part: &Part) -> Result<PartEntry, S3Error> {
    Ok(PartEntry {
        part_number: PartNumber::new(part.part_number)
            .ok_or_else(|| corrupt(NoPartNumber(part.part_number)))?,
        last_modified: Timestamp::from_ms(part.last_modified_ms),
        etag: convert::etag(&part.etag),
        size: part.size,
        checksum: part
            .checksum
            .as_ref()
            .map(convert::part_checksum)
            .transpose()?,
    })
}

/// Error for a stored part with an invalid number.
#[derive(Debug, thiserror::Error)]
#[error("{0} is not a valid part number")]
pub(crate) struct NoPartNumber(pub(crate) u32);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_checksum_algorithm_must_match_the_upload() {
        use ChecksumAlgorithm::{Crc32, Crc64Nvme, Sha256};
        use ChecksumType::{Composite, FullObject};
        let cases = [
            (None, None, Some(ChecksumSource::Reader)),
            (None, Some(Crc64Nvme), Some(ChecksumSource::Reader)),
            (
                None,
                Some(Crc32),
                Some(ChecksumSource::ExtraHasher(Crc64Nvme)),
            ),
            (
                Some((Crc32, Composite)),
                Some(Crc32),
                Some(ChecksumSource::Reader),
            ),
            (Some((Crc32, Composite)), None, None),
            (Some((Sha256, Composite)), Some(Crc32), None),
            (
                Some((Crc32, FullObject)),
                None,
                Some(ChecksumSource::ExtraHasher(Crc32)),
            ),
            (Some((Crc32, FullObject)), Some(Crc64Nvme), None),
            (
                Some((Crc64Nvme, FullObject)),
                None,
                Some(ChecksumSource::Reader),
            ),
        ];
        for (upload_setting, part_algorithm, expected) in cases {
            assert_eq!(
                checksum_source_of(upload_setting, part_algorithm).ok(),
                expected,
                "{upload_setting:?} {part_algorithm:?}"
            );
        }
        assert_eq!(
            checksum_source_of(Some((Crc32, Composite)), None)
                .unwrap_err()
                .text(),
            "Checksum Type mismatch occurred, expected checksum Type: crc32, actual checksum Type: \
             null"
        );
    }
}
