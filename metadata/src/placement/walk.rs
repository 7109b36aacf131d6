//! Pages through the placements (the records of which drives hold a blob) of all live blobs in id
//! order. Work that concerns only some drives uses [`crate::placement::index`] instead.
//!
//! An unreadable row is skipped and reported, so that it does not block later rows. A walk
//! therefore does not prove that a placement is absent. Code that deletes or abandons data because
//! no placement lists it must either skip the unreadable blobs, or call [`PlacementPage::whole`],
//! which fails if there are any.

use holdfast_types::{BlobId, BlobLocation};

use crate::error::{MetadataError, Result};

/// The position of a walk. [`crate::Metadata::next_placements`] reads the next page. It returns the
/// same page until the caller calls [`Self::pass`], so a failed step is repeated.
#[derive(Debug, Clone)]
pub struct PlacementWalk {
    pub(crate) after: Option<BlobId>,
    unreadable: u64,
}

impl PlacementWalk {
    /// Creates a walk that visits each blob once, with its current placement.
    pub const fn from_start() -> Self {
        Self {
            after: None,
            unreadable: 0,
        }
    }

    /// Creates a walk that starts at the blob `first`, inclusive.
    pub fn starting_at(first: BlobId) -> Self {
        let before = u128::from_be_bytes(*first.as_bytes()).saturating_sub(1);
        Self {
            after: Some(BlobId::from_bytes(before.to_be_bytes())),
            ..Self::from_start()
        }
    }

    /// Advances the walk past a page.
    pub fn pass(&mut self, page: &PlacementPage) {
        self.after = Some(page.end);
        self.unreadable += page.unreadable.len() as u64;
    }

    /// Whether the walk has advanced to or beyond this blob.
    pub fn is_past(&self, blob: BlobId) -> bool {
        self.after.is_some_and(|after| after >= blob)
    }

    /// Returns the number of unreadable placements in the pages passed so far.
    pub const fn unreadable(&self) -> u64 {
        self.unreadable
    }
}

/// A page of a walk's placements, ordered by blob id.
#[derive(Debug, Clone)]
pub struct PlacementPage {
    /// The readable placements. May be empty.
    pub placed: Vec<BlobLocation>,
    /// The blobs with an unreadable placement.
    pub unreadable: Vec<BlobId>,
    /// The last blob that the page covers.
    pub(crate) end: BlobId,
}

impl PlacementPage {
    /// Returns the last blob that the page covers.
    pub const fn end(&self) -> BlobId {
        self.end
    }

    /// Whether a blob's placement in this page is unreadable, so that no conclusion may be drawn
    /// about its fragments.
    pub fn is_unreadable(&self, blob: BlobId) -> bool {
        self.unreadable.contains(&blob)
    }

    /// Returns all placements of the page.
    ///
    /// # Errors
    /// `Corrupt` if a placement is unreadable.
    pub fn whole(self) -> Result<Vec<BlobLocation>> {
        match self.unreadable.first() {
            None => Ok(self.placed),
            Some(blob) => Err(MetadataError::Corrupt(format!(
                "the placement of blob {blob} can't be read: `holdfast admin verify` names the object"
            ))),
        }
    }
}
