//! The handle's methods for atomic groups. An atomic *group* is a set of writes that become visible
//! together. Until its commit, the writes are *staged*: stored but invisible. See
//! [`crate::objects::groups`].

use holdfast_macros::boxed;
use uuid::Uuid;

use crate::command::{
    CompleteUpload, CopyObject, DeleteObject, DeleteOutcome, Published, PutObject,
};
use crate::error::{MetadataError, Result};
use crate::handle::Metadata;
use crate::model::BucketId;
use crate::objects::groups::staging::{OpenGroup, Staged};
use crate::objects::groups::{CommitGroup, GROUP_KEY, GroupWrite};

/// Atomic groups. All of these methods fail with `Unavailable` or `Database` if the database cannot
/// be queried.
impl Metadata {
    /// Opens a group, and returns its id.
    ///
    /// # Errors
    /// `NoSuchBucket`.
    #[boxed]
    pub async fn open_group(&self, bucket: &str) -> Result<Uuid> {
        let (bucket, group) = (bucket.to_owned(), Uuid::now_v7());
        self.run(OpenGroup { bucket, group }).await?;
        Ok(group)
    }

    /// Stages a [`Metadata::put_object`] in a group.
    ///
    /// # Errors
    /// As `put_object`, and `NoSuchGroup`, `GroupFull`.
    #[boxed]
    pub async fn stage_put(&self, group: Uuid, write: PutObject) -> Result<Published> {
        if let Some(blob) = &write.blob {
            self.number_drives(blob.drives()).await?;
        }
        self.run(Staged { group, write }).await
    }

    /// Stages a [`Metadata::copy_object`] in a group.
    ///
    /// # Errors
    /// As `copy_object`, and `NoSuchGroup`, `GroupFull`.
    #[boxed]
    pub async fn stage_copy(&self, group: Uuid, write: CopyObject) -> Result<Published> {
        self.run(Staged { group, write }).await
    }

    /// Stages a [`Metadata::complete_upload`] in a group.
    ///
    /// # Errors
    /// As `complete_upload`, and `NoSuchGroup`, `GroupFull`.
    #[boxed]
    pub async fn stage_complete(&self, group: Uuid, write: CompleteUpload) -> Result<Published> {
        self.run(Staged { group, write }).await
    }

    /// Stages a [`Metadata::delete_object`] in a group.
    ///
    /// # Errors
    /// As `delete_object`, and `NoSuchGroup`, `GroupFull`; `NoSuchVersion` if the write names a
    /// version.
    #[boxed]
    pub async fn stage_delete(&self, group: Uuid, write: DeleteObject) -> Result<DeleteOutcome> {
        self.run(Staged { group, write }).await
    }

    /// Publishes all writes of a group, and returns them by key.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchGroup`, `OutcomeUnknown`. After `GroupWrite`, `OverQuota`,
    /// `SourceChanged` and `Fenced` nothing is published, and the group is still open.
    #[boxed]
    pub async fn commit_group(&self, commit: CommitGroup) -> Result<Vec<GroupWrite>> {
        self.run(commit).await
    }

    /// Drops an open group with its writes.
    ///
    /// # Errors
    /// `NoSuchGroup`.
    #[boxed]
    pub async fn abort_group(&self, bucket: BucketId, group: Uuid) -> Result<()> {
        match self.abort_upload(bucket, GROUP_KEY, group).await {
            Err(MetadataError::NoSuchUpload) => Err(MetadataError::NoSuchGroup),
            aborted => aborted,
        }
    }
}
