//! Finds objects whose blobs have less redundancy than their policy requires. The scan runs once,
//! in a store created by an earlier release.
//!
//! In earlier releases, CopyObject shared the source's blobs even if the destination's policy
//! required more redundancy. Once its source is deleted, such a copy looks the same as an object
//! that was written before its policy was strengthened. So both kinds are queued for re-encoding.
//! The scan starts when no gateway of an earlier release is left.

use holdfast_metadata::MetadataError;
use holdfast_metadata::model::Bucket;
use holdfast_metadata::objects::protection::{
    QueueUnderprotected, Scan, Underprotected, UnderprotectedBlob,
};
use holdfast_metadata::placement::reencode::{BlobOwner, Cursor};

use super::Reencoder;
use super::target::Policies;
use crate::worker::Progress;

/// Number of blobs scanned per step.
const PAGE: usize = 2000;

impl Reencoder {
    /// Scans the next page.
    pub(super) async fn scan(&mut self) -> Result<Progress, MetadataError> {
        if self.is_scan_done {
            return Ok(Progress::Idle);
        }
        let scan = self.metadata.protection_scan().await?;
        self.is_scan_done = scan == Scan::Done;
        if self.is_scan_done
            || !self.metadata.is_upgraded().await?
            || self.metadata.underprotected().await?.blobs >= Underprotected::MAX_COUNTED
        {
            return Ok(Progress::Idle);
        }
        let next = match scan {
            Scan::At(name, Some(cursor)) => match self.metadata.bucket(&name).await {
                Err(MetadataError::NoSuchBucket) => Scan::At(name, None),
                bucket => self.scan_page(bucket?, Some(&cursor)).await?,
            },
            Scan::At(name, None) => self.scan_next_bucket(Some(&name)).await?,
            Scan::Due | Scan::Done => self.scan_next_bucket(None).await?,
        };
        self.metadata.save_protection_scan(&next).await?;
        Ok(Progress::Busy)
    }

    async fn scan_next_bucket(&self, after: Option<&str>) -> Result<Scan, MetadataError> {
        match self.metadata.buckets("", after, 1).await?.pop() {
            Some(bucket) => self.scan_page(bucket, None).await,
            None => Ok(Scan::Done),
        }
    }

    async fn scan_page(
        &self,
        bucket: Bucket,
        after: Option<&Cursor>,
    ) -> Result<Scan, MetadataError> {
        let page = self
            .metadata
            .visited_blobs(bucket.id, b"", after, PAGE)
            .await?;
        let policies = Policies::read(&self.metadata).await?;
        let (drives, mut blobs, mut cursor) = (self.blobs.drives(), Vec::new(), None);
        for visited in page {
            cursor = Some(visited.cursor);
            let owner = BlobOwner {
                key: visited.key,
                storage_class: visited.storage_class,
                bucket_policy: bucket.policy.clone(),
            };
            if policies
                .scheme_to_protect(&visited.blob, &owner, &drives)
                .is_some()
            {
                blobs.push(UnderprotectedBlob {
                    blob: visited.blob.blob,
                    region: self.region.clone(),
                    owner,
                });
            }
        }
        if !blobs.is_empty() {
            let command = QueueUnderprotected {
                blobs,
                are_owners_stored: true,
            };
            self.metadata.queue_underprotected(command).await?;
        }
        Ok(Scan::At(bucket.name, cursor))
    }
}
