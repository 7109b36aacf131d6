//! Lists open multipart uploads, ordered by key and then by start time.

use holdfast_identity::BucketAccess;
use holdfast_metadata::model::Upload;
use holdfast_metadata::objects::foreign::Provenance;
use holdfast_metadata::{UploadEntry as FoundEntry, UploadPage};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::UploadId;
use holdfast_s3::op::{
    ListMultipartUploadsInput, ListMultipartUploadsOutput, MAX_KEYS, UploadEntry,
};

use super::owners;
use crate::ops::error::Target;
use crate::ops::{Handler, convert};

impl Handler {
    pub(crate) async fn list_multipart_uploads(
        &self,
        input: &ListMultipartUploadsInput,
    ) -> Result<ListMultipartUploadsOutput, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let limit = input.filter.max_keys.min(MAX_KEYS) as usize;
        if limit == 0 {
            return Ok(ListMultipartUploadsOutput::default());
        }
        // If the marker is not a valid upload id, the listing continues after all uploads of the
        // marker key.
        let marker = input
            .upload_id_marker
            .as_ref()
            .and_then(|id| convert::upload_uuid(id).ok());
        let after = Some((input.key_marker.as_bytes(), marker)).filter(|(key, _)| !key.is_empty());
        let (prefix, delimiter) = (
            input.filter.prefix.as_bytes(),
            super::delimiter(&input.filter),
        );
        let page = self
            .metadata
            .list_uploads(context.bucket.id, prefix, delimiter, after, limit)
            .await;
        to_output(
            &context.access,
            page.map_err(|e| Target::bucket(&input.bucket).error(e))?,
        )
    }
}

fn to_output(
    bucket: &BucketAccess,
    page: UploadPage,
) -> Result<ListMultipartUploadsOutput, S3Error> {
    let next = page
        .entries
        .last()
        .filter(|_| page.truncated)
        .map(next_markers)
        .transpose()?;
    let mut output = ListMultipartUploadsOutput {
        next,
        ..ListMultipartUploadsOutput::default()
    };
    for entry in page.entries {
        match entry {
            // Hide the uploads that an import from another S3 service has opened, because some
            // clients resume any upload that they find for their key.
            FoundEntry::Upload(upload)
                if upload.attributes.provenance == Some(Provenance::Import) => {}
            FoundEntry::Upload(upload) => output.uploads.push(upload_entry(bucket, upload)?),
            FoundEntry::CommonPrefix(prefix) => {
                output.common_prefixes.push(convert::text(prefix)?);
            }
        }
    }
    Ok(output)
}

fn next_markers(last: &FoundEntry) -> Result<(String, Option<UploadId>), S3Error> {
    match last {
        FoundEntry::Upload(upload) => {
            let id = convert::upload_id(upload.id)?;
            Ok((convert::text(upload.key.clone())?, Some(id)))
        }
        FoundEntry::CommonPrefix(prefix) => Ok((convert::text(prefix.clone())?, None)),
    }
}

fn upload_entry(bucket: &BucketAccess, upload: Upload) -> Result<UploadEntry, S3Error> {
    let (owner, initiator) = owners::of_upload(bucket, &upload);
    Ok(UploadEntry {
        upload_id: convert::upload_id(upload.id)?,
        owner,
        initiator,
        storage_class: convert::storage_class(upload.attributes.storage_class.as_deref())?,
        initiated: Timestamp::from_ms(upload.created_ms),
        checksum: convert::upload_checksum(upload.checksum.as_ref())?,
        key: convert::object_key(upload.key)?,
    })
}
