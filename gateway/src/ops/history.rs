//! Lookups and listings that may need a bucket's history: those of a past state, and those of a fork.
//!
//! Their futures are boxed, so that they don't enlarge those of ordinary requests.

use holdfast_metadata::MetadataError;
use holdfast_metadata::model::{Bucket, Detail, Found, ListPage, ListQuery, VersionSelector};

use super::Handler;
use super::error::Target;
use crate::s3::error::S3Error;
use crate::s3::name::{BucketName, ObjectKey};

/// Whether the bucket's own current rows are not enough for a read.
pub(super) fn needs_history(name: &BucketName, bucket: &Bucket) -> bool {
    name.point().is_some() || bucket.history.is_fork
}

impl Handler {
    /// Finds an object of a past state or a fork. Both have one version of each key, with the id `null`.
    pub(super) async fn find_in_history(
        &self,
        (name, bucket): (&BucketName, &Bucket),
        key: &ObjectKey,
        selector: &VersionSelector,
        at: Option<u64>,
        detail: Detail,
    ) -> Result<Found, MetadataError> {
        let found = self
            .metadata
            .find_at(bucket, name.point(), key.as_bytes(), at, detail);
        match (found.await, selector) {
            (Ok(found), VersionSelector::Exact(id)) if *id != found.version.version_id => {
                Err(MetadataError::NoSuchVersion)
            }
            (Err(MetadataError::NoSuchKey), VersionSelector::Exact(_)) => {
                Err(MetadataError::NoSuchVersion)
            }
            (found, _) => found,
        }
    }

    /// A page of the objects in the state that `name` addresses.
    pub(super) async fn list_visible(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<ListPage, S3Error> {
        let page = if needs_history(name, bucket) {
            Box::pin(self.metadata.list_at(bucket, name.point(), query)).await
        } else if bucket.history.is_importing {
            return Ok(Box::pin(self.list_with_source(query, false)).await?);
        } else {
            self.metadata.list_objects(query).await
        };
        page.map_err(|e| Target::bucket(name).error(e))
    }

    /// Fails unless the bucket exists, and also the past state if `name` addresses one.
    pub(super) async fn check_exists(&self, name: &BucketName) -> Result<(), S3Error> {
        let context = self.bucket_context(name).await?;
        let Some(point) = name.point() else {
            return Ok(());
        };
        let checked = Box::pin(self.metadata.check_point(&context.bucket, point)).await;
        checked.map_err(|e| Target::bucket(name).error(e))
    }
}
