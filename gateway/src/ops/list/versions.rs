//! Lists versions and delete markers, ordered by key and then newest first.

use holdfast_identity::BucketAccess;
use holdfast_metadata::model::{ListEntry, Version};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::S3Error;
use holdfast_s3::name::VersionId;
use holdfast_s3::op::{
    ListObjectVersionsInput, ListObjectVersionsOutput, Owner, VersionEntry, VersionKind,
};

use super::owners;
use crate::ops::{Handler, convert};

impl Handler {
    pub(crate) async fn list_object_versions(
        &self,
        input: &ListObjectVersionsInput,
    ) -> Result<ListObjectVersionsOutput, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let after_version = input
            .version_id_marker
            .as_ref()
            .map(|id| convert::stored_version_id(id, context.bucket.mode))
            .transpose()?;
        let Some(mut query) = super::query(
            context.bucket.id,
            &input.filter,
            input.key_marker.as_bytes(),
        ) else {
            self.check_exists(&input.bucket).await?;
            return Ok(ListObjectVersionsOutput::default());
        };
        query.after_version = after_version.filter(|_| query.after.is_some());
        let page = self
            .list_visible_versions(&input.bucket, &context.bucket, query)
            .await?;
        let next = page
            .entries
            .last()
            .filter(|_| page.truncated)
            .map(next_markers)
            .transpose()?;
        let mut output = ListObjectVersionsOutput {
            next,
            bucket_owner: Owner::from(&context.access.owner),
            ..ListObjectVersionsOutput::default()
        };
        let metadata = self.listed_metadata(&input.bucket, &context, &page)?;
        for entry in page.entries {
            match entry {
                ListEntry::Version(version) => output
                    .versions
                    .push(version_entry(&context.access, version)?),
                ListEntry::CommonPrefix(prefix) => {
                    output.common_prefixes.push(convert::text(prefix)?);
                }
            }
        }
        for (version, metadata) in output.versions.iter_mut().zip(metadata) {
            version.metadata = Some(Box::new(metadata));
        }
        Ok(output)
    }
}

fn next_markers(last: &ListEntry) -> Result<(String, Option<VersionId>), S3Error> {
    match last {
        ListEntry::Version(version) => {
            let id = convert::version_id(&version.version_id)?;
            Ok((convert::text(version.key.clone())?, Some(id)))
        }
        ListEntry::CommonPrefix(prefix) => Ok((convert::text(prefix.clone())?, None)),
    }
}

fn version_entry(bucket: &BucketAccess, version: Version) -> Result<VersionEntry, S3Error> {
    let kind = if version.is_delete_marker {
        VersionKind::DeleteMarker
    } else {
        VersionKind::Object {
            is_restored: crate::ops::get::restore::is_restored(&version),
            etag: convert::etag(&version.etag),
            size: version.size,
            storage_class: convert::storage_class(version.attributes.storage_class.as_deref())?,
            checksum: convert::listed_checksum(version.attributes.checksum.as_ref())?,
        }
    };
    Ok(VersionEntry {
        metadata: None,
        owner: owners::of_object(bucket, &version.attributes),
        version_id: convert::version_id(&version.version_id)?,
        is_latest: version.is_current,
        last_modified: Timestamp::from_ms(version.last_modified_ms),
        kind,
        key: convert::object_key(version.key)?,
    })
}
