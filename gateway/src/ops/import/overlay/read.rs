//! Lookups and listings that merge a bucket's own rows with its base. For a fork (a writable clone
//! of a bucket) or a past state, the base is a snapshot. For a bucket that is being imported, it is
//! the S3 service that the import copies from.
//!
//! The futures that read a base are boxed, so that they don't enlarge those of ordinary requests.

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use holdfast_metadata::MetadataError;
use holdfast_metadata::model::{
    Bucket, Detail, ListPage, ListQuery, LocatedSlice, LookupResult, Version, VersionSelector,
};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey, VersionId};
use holdfast_s3::op::Select;

use super::Base;
use super::cache::cache_of;
use crate::ops::error::Target;
use crate::ops::get::first_byte;
use crate::ops::import::SourceLookup;
use crate::ops::{Handler, convert};

/// An object version. If its data is a single slice (a range of one stored blob), that slice may be
/// included.
type Row = Arc<(Version, Option<LocatedSlice>)>;

/// The result of one lookup of many keys.
#[derive(Default)]
pub(crate) struct BatchLookup {
    rows: HashMap<Vec<u8>, Row>,
    /// Whether a key that is absent from `rows` is known to have no object.
    is_complete: bool,
}

impl BatchLookup {
    /// Returns the key's row, if any. The outer `None` means that the key needs a separate lookup.
    pub(crate) fn get(&self, key: &ObjectKey) -> Option<Option<&Row>> {
        Some(self.rows.get(key.as_bytes())).filter(|row| row.is_some() || self.is_complete)
    }
}

impl Handler {
    /// Looks up a version or delete marker, along with the slice in which `select` begins. `name`
    /// addresses either the current state of the bucket or a past one.
    pub(crate) async fn find_visible(
        &self,
        (name, bucket): (&BucketName, &Bucket),
        key: &ObjectKey,
        version_id: Option<&VersionId>,
        select: Option<Select>,
        detail: Detail,
    ) -> Result<LookupResult, S3Error> {
        let at = select.and_then(first_byte);
        let selector = convert::selector(version_id, bucket.mode)?;
        let failure = |error| Target::object(name, key, version_id).error(error);
        match Base::of(name, bucket) {
            None => {}
            Some(Base::Snapshot) => {
                return self
                    .find_in_history((name, bucket), key, &selector, at, detail)
                    .boxed()
                    .await
                    .map_err(failure);
            }
            Some(Base::Cache) => {
                let found = self.find_in_cache(name, key, version_id, select, detail);
                return found.boxed().await;
            }
            Some(Base::Source) => match self.source()?.find(self, bucket, key, version_id).await? {
                SourceLookup::Here => {}
                SourceLookup::Found(found) => return Ok(*found),
                SourceLookup::Deleted if version_id.is_some() => {
                    return Err(failure(MetadataError::NoSuchVersion));
                }
                SourceLookup::Deleted => return Err(failure(MetadataError::NoSuchKey)),
            },
        }
        let found = self
            .metadata
            .find_with(name.as_str(), key.as_bytes(), &selector, at, detail);
        found.await.map_err(failure)
    }

    /// Looks up the current objects of many keys with one query. Some keys may remain unresolved.
    pub(crate) async fn find_many_visible(
        &self,
        (name, bucket): (&BucketName, &Bucket),
        keys: &[&[u8]],
        window_bytes: u64,
    ) -> Result<BatchLookup, S3Error> {
        let base = Base::of(name, bucket);
        let found = match base {
            None | Some(Base::Source | Base::Cache) => {
                self.metadata.find_many(bucket.id, keys, window_bytes).await
            }
            Some(Base::Snapshot) => {
                let keys: Vec<_> = keys.iter().map(|key| key.to_vec()).collect();
                let found = self
                    .metadata
                    .objects_at(bucket, name.point(), &keys)
                    .boxed()
                    .await;
                found.map(|all| all.into_iter().map(|version| (version, None)).collect())
            }
        };
        match found {
            Ok(rows) => Ok(BatchLookup {
                rows: rows
                    .into_iter()
                    // Leave imported objects to a separate lookup, because the source may have a
                    // newer one.
                    .filter(|row| match base {
                        None | Some(Base::Snapshot) => true,
                        Some(Base::Source) => !row.0.is_imported(),
                        Some(Base::Cache) => self.is_pinned(name, &row.0.key),
                    })
                    .map(|row| (row.0.key.clone(), Arc::new(row)))
                    .collect(),
                is_complete: matches!(base, None | Some(Base::Snapshot)),
            }),
            // One damaged row must not fail the other objects.
            Err(MetadataError::Corrupt(_)) => Ok(BatchLookup::default()),
            Err(error) => Err(Target::bucket(name).error(error)),
        }
    }

    /// Finds an object of a past state or a fork. Both have one version of each key, with the id `null`.
    async fn find_in_history(
        &self,
        (name, bucket): (&BucketName, &Bucket),
        key: &ObjectKey,
        selector: &VersionSelector,
        at: Option<i64>,
        detail: Detail,
    ) -> Result<LookupResult, MetadataError> {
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

    /// Lists a page of the objects in the state that `name` addresses.
    pub(crate) async fn list_visible(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        query: &ListQuery,
    ) -> Result<ListPage, S3Error> {
        let page = match Base::of(name, bucket) {
            None => self.metadata.list_objects(query).await,
            Some(Base::Snapshot) => {
                self.metadata
                    .list_at(bucket, name.point(), query)
                    .boxed()
                    .await
            }
            Some(Base::Source) => Ok(self.source()?.list(self, query, false).await?),
            Some(Base::Cache) => Ok(self.list_cache(name, query).boxed().await?),
        };
        page.map_err(|e| Target::bucket(name).error(e))
    }

    /// Like `list_visible`, for versions and delete markers.
    pub(crate) async fn list_visible_versions(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        mut query: ListQuery,
    ) -> Result<ListPage, S3Error> {
        let page = match Base::of(name, bucket) {
            None => self.metadata.list_versions(&query).await,
            Some(Base::Snapshot) => {
                // Each key has one version, so the page begins after the key marker.
                query.after_version = None;
                self.metadata
                    .list_at(bucket, name.point(), &query)
                    .boxed()
                    .await
            }
            Some(Base::Source) => Ok(self.source()?.list(self, &query, true).await?),
            Some(Base::Cache) => {
                query.after_version = None;
                Ok(self.list_cache(name, &query).boxed().await?)
            }
        };
        page.map_err(|e| Target::bucket(name).error(e))
    }

    /// Fails unless the bucket exists. If `name` addresses a past state, that must exist too.
    pub(crate) async fn check_exists(&self, name: &BucketName) -> Result<(), S3Error> {
        let context = self.bucket_context(name).await?;
        if context.bucket.mode.is_cache() {
            cache_of(name, &context)?;
        }
        let Some(point) = name.point() else {
            return Ok(());
        };
        let checked = self
            .metadata
            .check_point(&context.bucket, point)
            .boxed()
            .await;
        checked.map_err(|e| Target::bucket(name).error(e))
    }
}
