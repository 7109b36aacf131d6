//! MinIO's `metadata=true` on listings. An entry shows only the metadata that the caller could read
//! from the object itself.

use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::model::{Encryption, ListEntry, ListPage, Version};
use holdfast_s3::error::S3Error;
use holdfast_s3::minio::{ListedMetadata, unsupported};
use holdfast_s3::name::BucketName;
use holdfast_s3::op::OperationKind;

use crate::access::{Object, would_allow};
use crate::ops::Handler;

impl Handler {
    /// Returns one item for each version in `page`, or an empty list if the request does not ask
    /// for metadata.
    pub(super) fn listed_metadata(
        &self,
        name: &BucketName,
        bucket: &BucketContext,
        page: &ListPage,
    ) -> Result<Vec<ListedMetadata>, S3Error> {
        if self.request.facts.parameter("metadata") != Some("true") {
            return Ok(Vec::new());
        }
        if bucket.bucket.mode.is_importing() {
            return Err(unsupported(
                "listing with metadata during an import",
                "Finish the bucket's import first.",
            ));
        }
        if bucket.bucket.mode.is_cache() {
            return Err(unsupported(
                "listing with metadata in a cache",
                "List without metadata.",
            ));
        }
        let listed = page.entries.iter().filter_map(|entry| match entry {
            ListEntry::Version(version) => Some(self.readable_metadata(name, bucket, version)),
            ListEntry::CommonPrefix(_) => None,
        });
        Ok(listed.collect())
    }

    fn readable_metadata(
        &self,
        name: &BucketName,
        bucket: &BucketContext,
        version: &Version,
    ) -> ListedMetadata {
        let lists_versions = self.request.facts.operation() == OperationKind::ListObjectVersions;
        let object = Object {
            bucket,
            point: name.point(),
            key: &String::from_utf8_lossy(&version.key),
            version_id: lists_versions.then_some(version.version_id.0.as_str()),
        };
        let allows = |kind| would_allow(&self.request, kind, object, version);
        let (stored, mut listed) = (&version.attributes, ListedMetadata::default());
        let needs_key = matches!(stored.encryption, Some(Encryption::CustomerKey { .. }));
        if !needs_key && allows(OperationKind::HeadObject) {
            listed.headers.clone_from(&stored.headers);
            listed.user.clone_from(&stored.user);
        }
        if allows(OperationKind::GetObjectTagging) {
            listed.tags.clone_from(&stored.tags);
        }
        listed
    }
}
