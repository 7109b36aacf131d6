//! Multipart uploads.

use holdfast_macros::boxed;
use uuid::Uuid;

use crate::command::{CompleteUpload, CopyPart, CreateUpload, Published, PutPart};
use crate::error::Result;
use crate::handle::Metadata;
use crate::model::{Part, Upload};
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
}
