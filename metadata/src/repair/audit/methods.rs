//! The queries with which `verify` checks the metadata's consistency. See [`crate::repair::audit`].
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. Its *owner* is that
//! version or part.

use holdfast_macros::boxed;
use holdfast_types::{BlobId, DriveId, FragmentId};

use super::queries;
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, run_query};
use crate::model::{BucketId, MAX_COUNTED_ROWS};
use crate::repair::audit::{
    AuditSize, BlobAudit, BlobPage, FragmentAudit, NamedDrive, VersionAudit, VersionCursor,
};

/// Audit queries. All of them fail with `Unavailable` or `Database` if the database cannot be
/// queried, and with `Corrupt` if a column has a value that is invalid for its type.
impl Metadata {
    /// Returns the amount of data to audit.
    #[boxed]
    pub async fn audit_size(&self) -> Result<AuditSize> {
        self.audit_size_up_to(MAX_COUNTED_ROWS).await
    }

    /// Returns a page of the versions that follow `after`.
    #[boxed]
    pub async fn audit_versions(
        &self,
        after: Option<&VersionCursor>,
        limit: usize,
    ) -> Result<Vec<VersionAudit>> {
        let limit = limit.min(MAX_ROWS);
        let mut bucket = after.map_or(BucketId(i64::MIN), |after| after.bucket);
        if after.is_some() {
            let page = run_query!(self.reader, queries::versions(bucket, after, limit))?;
            if !page.is_empty() {
                return Ok(page);
            }
        }
        loop {
            match run_query!(self.reader, queries::next_bucket(bucket))? {
                None => return Ok(Vec::new()),
                Some(next) => bucket = next,
            }
            let page = run_query!(self.reader, queries::versions(bucket, None, limit))?;
            // The bucket's last version may have been deleted in the meantime.
            if !page.is_empty() {
                return Ok(page);
            }
        }
    }

    /// Returns a page of the blobs that follow `after`, in any state. Includes rows whose blob id
    /// has no blob.
    #[boxed]
    pub async fn audit_blobs(&self, after: Option<BlobId>, limit: usize) -> Result<BlobPage> {
        self.blob_page(&queries::Ids::After(after), limit.clamp(1, MAX_ROWS))
            .await
    }

    /// Returns the current state of one blob, or `None` if no row refers to it.
    #[boxed]
    pub async fn audit_blob(&self, blob: BlobId) -> Result<Option<BlobAudit>> {
        let mut page = self.blob_page(&queries::Ids::Only(blob), 2).await?;
        Ok(page.blobs.pop())
    }

    async fn blob_page(&self, ids: &queries::Ids, limit: usize) -> Result<BlobPage> {
        let region = &self.inner.region;
        let (mut blobs, end) = run_query!(self.snapshot, queries::blobs(region, ids, limit))?;
        // An unknown drive number may belong to a drive that another process has just added, so
        // reload the numbers once.
        let mut is_refreshed = false;
        for blob in &mut blobs {
            let mut drives: Vec<_> = blob.debts.iter_mut().map(|it| &mut it.drive).collect();
            drives.extend(blob.placements.iter_mut().flat_map(|it| &mut it.drives));
            for drive in drives {
                if let NamedDrive::Unknown(number) = *drive {
                    if !std::mem::replace(&mut is_refreshed, true) {
                        self.reload_drive_numbers().await?;
                    }
                    *drive = queries::named(&self.inner.drives, number);
                }
            }
        }
        Ok(BlobPage { blobs, end })
    }

    /// Returns the metadata about a fragment that was found on a drive.
    #[boxed]
    pub async fn audit_found(
        &self,
        drive: DriveId,
        fragment: &FragmentId,
    ) -> Result<FragmentAudit> {
        let number = match self.inner.drives.number(drive) {
            Some(number) => number,
            None => {
                self.reload_drive_numbers().await?;
                // No row names a drive that has no number.
                self.inner.drives.number(drive).unwrap_or(0)
            }
        };
        run_query!(self.snapshot, queries::found(number, fragment))
    }
}
