//! Multipart uploads.

use holdfast_macros::boxed;
use uuid::Uuid;

use super::queries;
use crate::command::{CompleteUpload, CopyPart, CreateUpload, Published, PutPart};
use crate::error::Result;
use crate::handle::{Metadata, UploadEntry, UploadPage, run_query};
use crate::model::{BucketId, Part, Upload};
use crate::objects::listing::scan::{Entry, Scan};
use crate::uploads::commands::BeginUpload;

/// Multipart uploads.
impl Metadata {
    /// Begins an upload.
    ///
    /// # Errors
    /// `NoSuchBucket`.
    #[boxed]
    pub async fn create_upload(&self, create: CreateUpload) -> Result<Upload> {
        let id = Uuid::now_v7();
        self.run(BeginUpload { id, create }).await
    }

    /// An upload of this bucket and key, in any state.
    ///
    /// # Errors
    /// `NoSuchUpload`.
    #[boxed]
    pub async fn upload(&self, bucket: BucketId, key: &[u8], id: Uuid) -> Result<Upload> {
        run_query!(self.reader(Key), queries::upload(bucket, key, &id))
    }

    /// Commits a part.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchUpload`, `Fenced`, `OutcomeUnknown`.
    #[boxed]
    pub async fn put_part(&self, put: PutPart) -> Result<Part> {
        if let Some(blob) = &put.blob {
            self.number_drives(blob.drives()).await?;
        }
        self.run(put).await
    }

    /// Commits a part that shares the bytes of another object.
    ///
    /// # Errors
    /// As `put_part`, and `SourceChanged`.
    #[boxed]
    pub async fn copy_part(&self, copy: CopyPart) -> Result<Part> {
        self.run(copy).await
    }

    /// Creates an object from an upload's parts.
    ///
    /// # Errors
    /// `NoSuchBucket`, `NoSuchUpload`, `NoSuchKey`, `PreconditionFailed`, `SourceChanged`,
    /// `PlainParts`, `Fenced`, `OutcomeUnknown`.
    #[boxed]
    pub async fn complete_upload(&self, complete: CompleteUpload) -> Result<Published> {
        self.run(complete).await
    }

    /// A page of open uploads, after a key and, within it, after an upload.
    #[boxed]
    pub async fn list_uploads(
        &self,
        bucket: BucketId,
        prefix: &[u8],
        delimiter: Option<&[u8]>,
        after: Option<(&[u8], Option<Uuid>)>,
        limit: usize,
    ) -> Result<UploadPage> {
        let scan = Scan::new(prefix, delimiter, limit);
        let page = run_query!(self.snapshot, queries::page(&scan, bucket, after))?;
        let entries = page.entries.into_iter().map(|entry| match entry {
            Entry::Item(upload) => UploadEntry::Upload(upload),
            Entry::CommonPrefix(prefix) => UploadEntry::CommonPrefix(prefix),
        });
        Ok(UploadPage {
            entries: entries.collect(),
            truncated: page.truncated,
            rows_visited: page.rows_visited,
        })
    }
}
