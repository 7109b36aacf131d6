//! ListObjects and ListObjectsV2, which differ in how they mark the end of a page.
//!
//! The cost of a page is proportional to its entries, because the metadata skips the keys under a
//! common prefix. The only state between pages is the last entry, which is a key or a common
//! prefix.

mod metadata;
pub(crate) mod owners;
mod uploads;
mod versions;

use holdfast_identity::BucketAccess;
use holdfast_metadata::model::{BucketId, ListEntry, ListPage, ListQuery, Version};
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::{
    ETag, ListFilter, ListObjectsInput, ListObjectsOutput, ListObjectsV2Input, ListObjectsV2Output,
    ListPosition, MAX_KEYS, ObjectEntry, Owner,
};

use super::error::corrupt;
use super::{Handler, convert};

impl Handler {
    pub(super) async fn list_objects(
        &self,
        input: &ListObjectsInput,
    ) -> Result<ListObjectsOutput, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let Some(query) = query(context.bucket.id, &input.filter, input.marker.as_bytes()) else {
            self.check_exists(&input.bucket).await?;
            return Ok(ListObjectsOutput::default());
        };
        let found = self
            .list_visible(&input.bucket, &context.bucket, &query)
            .await?;
        let page = object_page(&context.access, found)?;
        Ok(ListObjectsOutput {
            bucket_owner: Owner::from(&context.access.owner),
            objects: page.objects,
            common_prefixes: page.common_prefixes,
            next_marker: page.next.map(convert::text).transpose()?,
        })
    }

    pub(super) async fn list_objects_v2(
        &self,
        input: &ListObjectsV2Input,
    ) -> Result<ListObjectsV2Output, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let start_after = input.start_after.as_bytes();
        let after = input
            .continuation
            .as_ref()
            .map_or(start_after, |position| &position.0);
        let Some(query) = query(context.bucket.id, &input.filter, after) else {
            self.check_exists(&input.bucket).await?;
            return Ok(ListObjectsV2Output::default());
        };
        let found = self
            .list_visible(&input.bucket, &context.bucket, &query)
            .await?;
        let metadata = self.listed_metadata(&input.bucket, &context, &found)?;
        let mut page = object_page(&context.access, found)?;
        for (object, metadata) in page.objects.iter_mut().zip(metadata) {
            object.metadata = Some(Box::new(metadata));
        }
        Ok(ListObjectsV2Output {
            bucket_owner: Owner::from(&context.access.owner),
            objects: page.objects,
            common_prefixes: page.common_prefixes,
            next: page.next.map(ListPosition),
        })
    }
}

/// Builds the metadata query. Returns `None` if the request asks for zero entries.
pub(super) fn query(bucket: BucketId, filter: &ListFilter, after: &[u8]) -> Option<ListQuery> {
    let limit = filter.max_keys.min(MAX_KEYS) as usize;
    let after = normalize_marker(filter, after);
    (limit > 0).then(|| ListQuery {
        bucket,
        prefix: filter.prefix.as_bytes().to_vec(),
        delimiter: delimiter(filter).map(<[u8]>::to_vec),
        after: (!after.is_empty()).then(|| after.to_vec()),
        after_version: None,
        limit,
    })
}

/// Returns the common prefix that contains the marker, or else the marker itself. The listing then
/// continues after the whole prefix.
fn normalize_marker<'m>(filter: &ListFilter, marker: &'m [u8]) -> &'m [u8] {
    let in_prefix = marker.strip_prefix(filter.prefix.as_bytes());
    let (Some(delimiter), Some(rest)) = (delimiter(filter), in_prefix) else {
        return marker;
    };
    let found = rest
        .windows(delimiter.len())
        .position(|window| window == delimiter);
    match found {
        Some(at) => &marker[..filter.prefix.len() + at + delimiter.len()],
        None => marker,
    }
}

/// Returns the delimiter. An empty delimiter counts as absent.
pub(super) fn delimiter(filter: &ListFilter) -> Option<&[u8]> {
    filter
        .delimiter
        .as_deref()
        .filter(|text| !text.is_empty())
        .map(str::as_bytes)
}

/// A page of objects.
struct ObjectPage {
    objects: Vec<ObjectEntry>,
    common_prefixes: Vec<String>,
    /// The last entry, if more follow.
    next: Option<Vec<u8>>,
}

fn object_page(bucket: &BucketAccess, page: ListPage) -> Result<ObjectPage, S3Error> {
    let last = page.entries.last().map(|entry| match entry {
        ListEntry::Version(version) => version.key.clone(),
        ListEntry::CommonPrefix(prefix) => prefix.clone(),
    });
    let mut result = ObjectPage {
        objects: Vec::with_capacity(page.entries.len()),
        common_prefixes: Vec::new(),
        next: last.filter(|_| page.truncated),
    };
    for entry in page.entries {
        match entry {
            ListEntry::Version(version) => result.objects.push(object_entry(bucket, version)?),
            ListEntry::CommonPrefix(prefix) => result.common_prefixes.push(convert::text(prefix)?),
        }
    }
    Ok(result)
}

fn object_entry(bucket: &BucketAccess, version: Version) -> Result<ObjectEntry, S3Error> {
    if version.is_delete_marker {
        return Err(corrupt(MarkerListed(version.sequence)));
    }
    Ok(ObjectEntry {
        metadata: None,
        is_restored: super::get::restore::is_restored(&version),
        owner: owners::of_object(bucket, &version.attributes),
        last_modified: Timestamp::from_ms(version.last_modified_ms),
        etag: ETag::from_stored(version.etag),
        size: version.size,
        storage_class: convert::storage_class(version.attributes.storage_class.as_deref())?,
        checksum: convert::listed_checksum(version.attributes.checksum.as_ref())?,
        key: convert::object_key(version.key)?,
    })
}

/// Error for a delete marker in the index of current objects.
#[derive(Debug, thiserror::Error)]
#[error("a delete marker (sequence {0}) is among the current objects")]
struct MarkerListed(u64);
