//! Queries for the placements of one blob, of a page of blobs, or of all blobs in a walk.
//!
//! A *placement* records which drives hold a blob's fragments in one region. A *walk* pages through
//! all placements of this region in blob order.

use holdfast_macros::boxed;
use holdfast_types::{BlobId, BlobLocation, DriveId, Generation};

use crate::cluster::drives::DriveFragmentTotals;
use crate::error::Result;
use crate::handle::{MAX_ROWS, Metadata, run_query, unpack_blob};
use crate::placement::index::{SetFilter, SetWalk};
use crate::placement::placements;
use crate::placement::walk::{PlacementPage, PlacementWalk};

/// Placements.
impl Metadata {
    /// Returns up to `limit` further placements in a walk over this region, or `None` at the end of
    /// the walk. At the end, it logs the number of unreadable placements that were skipped, if any.
    #[boxed]
    pub async fn next_placements(
        &self,
        walk: &PlacementWalk,
        limit: usize,
    ) -> Result<Option<PlacementPage>> {
        let page = run_query!(
            self.reader,
            placements::next_page(&self.inner.region, walk, limit.min(MAX_ROWS))
        )?;
        let Some(packed) = page else {
            if walk.unreadable() > 0 {
                tracing::error!(
                    placements = walk.unreadable(),
                    "placements can't be read: `holdfast admin verify` names the objects"
                );
            }
            return Ok(None);
        };
        let numbers = &self.inner.drives;
        let has_unknown_drive = |blob| unpack_blob(numbers, blob).is_err();
        if packed.placed.iter().any(has_unknown_drive) {
            // A placement has a drive number that is not cached. It may belong to a drive that
            // another process has just added.
            self.reload_drive_numbers().await?;
        }
        let mut page = PlacementPage {
            placed: Vec::with_capacity(packed.placed.len()),
            unreadable: packed.unreadable,
            end: packed.end,
        };
        for blob in &packed.placed {
            match unpack_blob(numbers, blob) {
                Ok(placed) => page.placed.push(placed),
                Err(_) => page.unreadable.push(blob.0),
            }
        }
        Ok(Some(page))
    }

    /// Returns a page of live blobs with their placements in this region, in id order. To walk all
    /// blobs, use [`Metadata::next_placements`].
    ///
    /// # Errors
    /// `Corrupt` if a placement can't be read.
    #[boxed]
    pub async fn placements_page(
        &self,
        after: Option<BlobId>,
        limit: usize,
    ) -> Result<Vec<BlobLocation>> {
        let mut walk = PlacementWalk::from_start();
        walk.after = after;
        match self.next_placements(&walk, limit).await? {
            Some(page) => page.whole(),
            None => Ok(Vec::new()),
        }
    }

    /// Returns the placement of one generation of a blob in this region. Returns `None` if the blob
    /// is not live or the generation was replaced.
    #[boxed]
    pub async fn placement(
        &self,
        blob: BlobId,
        generation: Generation,
    ) -> Result<Option<BlobLocation>> {
        let found = run_query!(
            self.reader,
            placements::of_generation(&self.inner.region, blob, generation)
        )?;
        self.named(|numbers| {
            let placed = found.as_ref().map(|blob| unpack_blob(numbers, blob));
            placed.transpose()
        })
        .await
    }

    /// How many fragments of live blobs are on a drive. The count may be approximate while blobs
    /// change, but zero guarantees that no placement names the drive.
    ///
    /// # Errors
    /// `Corrupt` if a placement can't be read: it may name the drive.
    #[boxed]
    pub async fn placed_on(&self, drive: DriveId) -> Result<DriveFragmentTotals> {
        loop {
            let mut found = DriveFragmentTotals::default();
            let mut walk = SetWalk::new(SetFilter::OnDrives(vec![drive]));
            while !walk.is_at_end() {
                for set in self.next_sets(&mut walk).await? {
                    found.fragments += set.blobs;
                    found.bytes += set.bytes;
                }
            }
            walk.require_readable()?;
            if found.fragments > 0 || walk.is_complete() {
                return Ok(found);
            }
        }
    }
}
