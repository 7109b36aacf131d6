//! The queries and commands of a re-encode. See [`crate::placement::reencode`] for their order.
//!
//! A re-encode *moves* a blob to another layout by writing a new *generation* of its fragments. A
//! *layout check* is a queued request to check one blob's layout against the storage classes of the
//! objects that use it.

use holdfast_macros::boxed;
use holdfast_types::BlobId;

use super::queries;
use crate::error::{MetadataError, Result};
use crate::handle::{MAX_ROWS, Metadata, run_query, unpack_blob};
use crate::model::BucketId;
use crate::placement::owners;
use crate::placement::reencode::{
    BeginMove, BeginOutcome, BlobOwners, Cursor, LayoutCheck, SwitchOutcome, SwitchPlacement,
    VisitedBlob, layout_checks,
};

/// Re-encode.
impl Metadata {
    /// Returns a page of a bucket's blobs after a cursor. Each blob is found through an object, or
    /// a part of an open upload, whose key begins with `prefix`. A blob with several references is
    /// returned several times. An empty page marks the end.
    #[boxed]
    pub async fn visited_blobs(
        &self,
        bucket: BucketId,
        prefix: &[u8],
        after: Option<&Cursor>,
        limit: usize,
    ) -> Result<Vec<VisitedBlob>> {
        let limit = limit.clamp(1, MAX_ROWS);
        let (region, mut after) = (&self.inner.region, after.cloned());
        let packed = loop {
            let mut page = run_query!(
                self.reader,
                queries::page(region, bucket, prefix, after.as_ref(), limit)
            )?;
            if page.is_empty() || page.iter().any(|visited| visited.blob.is_some()) {
                break page;
            }
            after = page.pop().map(|last| last.cursor);
        };
        self.named(|numbers| {
            packed
                .iter()
                .filter_map(|visited| Some((visited, visited.blob.as_ref()?)))
                .map(|(visited, blob)| {
                    Ok(VisitedBlob {
                        cursor: visited.cursor.clone(),
                        key: visited.key.clone(),
                        storage_class: visited.storage_class.clone(),
                        blob: unpack_blob(numbers, blob)?,
                        made_by: visited.made_by,
                    })
                })
                .collect()
        })
        .await
    }

    /// The owners of each of these blobs, in the same order.
    #[boxed]
    pub async fn blob_owners(&self, blobs: &[BlobId]) -> Result<Vec<BlobOwners>> {
        if blobs.is_empty() {
            return Ok(Vec::new());
        }
        run_query!(self.reader, owners::of_blobs(blobs))
    }

    /// This region's layout checks that are due.
    #[boxed]
    pub async fn due_layout_checks(&self, limit: usize) -> Result<Vec<LayoutCheck>> {
        let (region, limit) = (&self.inner.region, limit.min(MAX_ROWS));
        let due = run_query!(self.reader, layout_checks::due(region, limit))?;
        self.named(|numbers| {
            due.iter()
                .map(|(check, packed)| {
                    let placed = packed.as_ref().map(|blob| unpack_blob(numbers, blob));
                    Ok(LayoutCheck {
                        placed: placed.transpose()?,
                        ..check.clone()
                    })
                })
                .collect()
        })
        .await
    }

    /// Reserves drives for a new generation of a blob, before anything is written to them.
    #[boxed]
    pub async fn begin_move(&self, begin: BeginMove) -> Result<BeginOutcome> {
        self.number_drives(begin.targets.iter().map(|target| Some(target.1)))
            .await?;
        self.run(begin).await
    }

    /// Makes the new generation current, provided that the old one is still current.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `OutcomeUnknown`. The switch may have been committed, so read the
    /// placement to find out.
    #[boxed]
    pub async fn switch_placement(&self, switch: SwitchPlacement) -> Result<SwitchOutcome> {
        match self.run(switch).await {
            Err(MetadataError::SourceChanged) => Ok(SwitchOutcome::Not),
            outcome => outcome,
        }
    }
}
