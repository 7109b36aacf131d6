//! Implements [`ImportSource`], through which the gateway reaches the S3 service from which a
//! bucket is being imported. Each method forwards to the [`Engine`](crate::Engine).

use std::ops::Range;

use holdfast_gateway::ops::Gateway;
use holdfast_gateway::ops::transfer::{CacheLookup, CopyUp, ImportSource, SourceLookup};
use holdfast_macros::boxed;
use holdfast_metadata::model::{Bucket, BucketId, ListPage, ListQuery, ObjectPart, Version};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{ObjectKey, VersionId};
use holdfast_s3::op::ByteStream;

use super::deleted::Disposal;
use super::read_through::none_if_ended;
use super::sync_key::Mode;
use crate::remote::Remotes;

#[boxed]
impl ImportSource for Remotes {
    async fn find(
        &self,
        gateway: &Gateway,
        bucket: &Bucket,
        key: &ObjectKey,
        id: Option<&VersionId>,
    ) -> Result<SourceLookup, S3Error> {
        Ok(self.engine(gateway).find_at_source(bucket, key, id).await?)
    }

    async fn find_cached(
        &self,
        gateway: &Gateway,
        lookup: CacheLookup<'_>,
    ) -> Result<SourceLookup, S3Error> {
        Ok(self.engine(gateway).find_cached(lookup).await?)
    }

    fn note_cache_read(&self, version: &Version, bytes: u64) {
        self.caches.counter.note_read(version, bytes);
    }

    fn count_cache_read(&self, bucket: BucketId, bytes: u64, is_hit: bool) {
        self.caches.counter.count_served(bucket, bytes, is_hit);
    }

    async fn list(
        &self,
        gateway: &Gateway,
        query: &ListQuery,
        has_versions: bool,
    ) -> Result<ListPage, S3Error> {
        Ok(self
            .engine(gateway)
            .list_with_source(query, has_versions)
            .await?)
    }

    async fn read(
        &self,
        gateway: &Gateway,
        version: &Version,
        range: Range<u64>,
    ) -> Result<Option<ByteStream>, S3Error> {
        Ok(self.engine(gateway).read_at_source(version, range).await?)
    }

    async fn parts(
        &self,
        gateway: &Gateway,
        version: &Version,
        after: u32,
        limit: usize,
    ) -> Result<Vec<ObjectPart>, S3Error> {
        Ok(self
            .engine(gateway)
            .parts_at_source(version, after, limit)
            .await?)
    }

    async fn copy_up(
        &self,
        gateway: &Gateway,
        bucket: BucketId,
        key: &str,
        what: CopyUp<'_>,
    ) -> Result<(), S3Error> {
        let engine = self.engine(gateway);
        match what {
            CopyUp::Current => engine.fetch_key(bucket, key, Mode::FETCH_CURRENT).await?,
            CopyUp::All => engine.fetch_key(bucket, key, Mode::FETCH_ALL).await?,
            CopyUp::Deletes => {
                engine
                    .follow_deletes(bucket, key, Disposal::SetAside)
                    .await?
            }
            CopyUp::DeletesBeforeReplace => {
                engine.follow_deletes(bucket, key, Disposal::Remove).await?
            }
            CopyUp::Labels(id) => {
                none_if_ended(engine.refresh_labels(bucket, key, id).await)?;
            }
            CopyUp::Seen(id) => {
                none_if_ended(engine.record_before_change(bucket, key, id).await)?;
                none_if_ended(engine.mark_earlier_change(bucket, key).await)?;
            }
        }
        Ok(())
    }
}
