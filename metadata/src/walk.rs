//! The walk over the placements of all live blobs in the order of their ids.
//! Work that concerns some drives only goes by [`crate::placement_index`] instead.
//!
//! A row that can't be read is passed over and told: what stands behind it does not wait for it. So
//! a walk does not prove an absence. Whoever would delete or give up something because no placement
//! names it asks [`PlacementPage::whole`], or leaves the unreadable blobs alone.

use holdfast_types::{BlobId, BlobLocation};

use crate::error::{MetadataError, Result};

/// How far a walk has come. The next page is [`crate::Metadata::next_placements`]'; a step that fails
/// is done again as long as the page was not passed.
#[derive(Debug, Clone)]
pub struct PlacementWalk {
    pub(crate) after: Option<BlobId>,
    unreadable: u64,
}

impl PlacementWalk {
    /// Meets each blob once, where it is now.
    #[must_use]
    pub const fn of_newest() -> Self {
        Self {
            after: None,
            unreadable: 0,
        }
    }

    /// The same from one blob on, this one included.
    #[must_use]
    pub fn of_newest_from(first: BlobId) -> Self {
        let before = u128::from_be_bytes(*first.as_bytes()).saturating_sub(1);
        Self {
            after: Some(BlobId::from_bytes(before.to_be_bytes())),
            ..Self::of_newest()
        }
    }

    /// Goes on behind a page.
    pub fn pass(&mut self, page: &PlacementPage) {
        self.after = Some(page.end);
        self.unreadable += page.unreadable.len() as u64;
    }

    /// Whether a page was passed that covers this blob, or one behind it.
    #[must_use]
    pub fn is_past(&self, blob: BlobId) -> bool {
        self.after.is_some_and(|after| after >= blob)
    }

    /// Placements that were passed and can't be read.
    #[must_use]
    pub const fn unreadable(&self) -> u64 {
        self.unreadable
    }
}

/// The next placements of a walk, in the order of their blobs.
#[derive(Debug, Clone)]
pub struct PlacementPage {
    /// Those that can be read; there may be none.
    pub placed: Vec<BlobLocation>,
    /// The blobs of the others.
    pub unreadable: Vec<BlobId>,
    /// The last one that the page covers.
    pub(crate) end: BlobId,
}

impl PlacementPage {
    /// The last blob that the page covers.
    #[must_use]
    pub const fn end(&self) -> BlobId {
        self.end
    }

    /// Whether it is unknown where a blob of this page is, so that nothing may be concluded from a
    /// fragment of it.
    #[must_use]
    pub fn hides(&self, blob: BlobId) -> bool {
        self.unreadable.contains(&blob)
    }

    /// All its placements.
    ///
    /// # Errors
    /// `Corrupt` if one can't be read.
    pub fn whole(self) -> Result<Vec<BlobLocation>> {
        match self.unreadable.first() {
            None => Ok(self.placed),
            Some(blob) => Err(MetadataError::Corrupt(format!(
                "the placement of blob {blob} can't be read: `holdfast admin verify` names the object"
            ))),
        }
    }
}
