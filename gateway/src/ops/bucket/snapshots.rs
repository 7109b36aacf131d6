//! CreateSnapshot, ListSnapshots, DeleteSnapshot and ListChanges. Locks and regions are set by the admin API only.
//!
//! A snapshot's *cut* is the number of the bucket state that it preserves. Cuts increase over time,
//! so the continuation token of ListSnapshots is the cut of the last listed snapshot.

use holdfast_metadata::snapshots::NewSnapshot;
use holdfast_s3::encode::token;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::{
    CreateSnapshotOutput, ListChangesInput, ListChangesOutput, ListPosition, ListSnapshotsInput,
    ListSnapshotsOutput, SnapshotInput,
};

use crate::ops::Handler;
use crate::ops::error::Target;

impl Handler {
    pub(crate) async fn create_snapshot(
        &self,
        input: SnapshotInput,
    ) -> Result<CreateSnapshotOutput, S3Error> {
        let target = Target::bucket(&input.bucket);
        let bucket = self.bucket(&input.bucket).await?;
        let created = self.metadata.create_snapshot(NewSnapshot {
            buckets: vec![bucket.name.clone()],
            name: input.name.clone(),
            locked_until_ms: None,
            regions: Vec::new(),
        });
        created.await.map_err(|e| target.snapshot_error(e))?;
        let snapshot = self.metadata.snapshot(&bucket, &input.name).await;
        Ok(CreateSnapshotOutput {
            snapshot: snapshot.map_err(|e| target.snapshot_error(e))?,
            bucket: input.bucket,
        })
    }

    pub(crate) async fn list_snapshots(
        &self,
        input: &ListSnapshotsInput,
    ) -> Result<ListSnapshotsOutput, S3Error> {
        let target = Target::bucket(&input.bucket);
        let bucket = self.bucket_context(&input.bucket).await?.bucket.id;
        let before = input.continuation.as_ref().map(cut_of).transpose()?;
        let limit = input.max_keys as usize;
        let snapshots = self.metadata.snapshots(bucket, before, limit).await;
        let snapshots = snapshots.map_err(|e| target.error(e))?;
        let mut next = None;
        if let Some(last) = snapshots.get(limit.saturating_sub(1)) {
            let older = self.metadata.snapshots(bucket, Some(last.cut), 1).await;
            let has_more = !older.map_err(|e| target.error(e))?.is_empty();
            next = has_more.then(|| ListPosition(last.cut.to_be_bytes().to_vec()));
        }
        Ok(ListSnapshotsOutput { snapshots, next })
    }

    pub(crate) async fn delete_snapshot(&self, input: SnapshotInput) -> Result<(), S3Error> {
        let deleted = self
            .metadata
            .delete_snapshots(input.bucket.as_str(), vec![input.name]);
        deleted
            .await
            .map_err(|e| Target::bucket(&input.bucket).snapshot_error(e))
    }

    pub(crate) async fn list_changes(
        &self,
        input: &ListChangesInput,
    ) -> Result<ListChangesOutput, S3Error> {
        let context = self.bucket_context(&input.bucket).await?;
        let page = self
            .metadata
            .feed(&context.bucket, input.after, input.max_keys as usize);
        page.await
            .map_err(|e| Target::bucket(&input.bucket).error(e))
    }
}

fn cut_of(position: &ListPosition) -> Result<u64, S3Error> {
    let bytes = position.0.as_slice().try_into();
    bytes.map(u64::from_be_bytes).map_err(|_| {
        let message = "The continuation token provided is incorrect";
        S3Error::invalid_argument(message, "continuation-token", &token(&position.0))
    })
}
