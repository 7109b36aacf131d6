//! Helpers for blob locations, which the metadata supplies to reads, rebuilds and deletes.

use holdfast_types::{BlobLocation, FragmentHeader, FragmentIndex, LayoutError};

/// Methods of `BlobLocation` that only the data path needs.
pub(crate) trait BlobLocationExt {
    /// Returns the header that fragment `index` should have.
    fn header(&self, index: usize) -> FragmentHeader;

    /// Validates a location from outside this crate, so that the stripe arithmetic can rely on it.
    fn check(&self) -> Result<(), MalformedPlacement>;
}

impl BlobLocationExt for BlobLocation {
    fn header(&self, index: usize) -> FragmentHeader {
        FragmentHeader {
            id: self.fragment_id(fragment_index(index)),
            layout: self.placement.layout,
            blob_len: self.len,
        }
    }

    fn check(&self) -> Result<(), MalformedPlacement> {
        self.placement.layout.checked()?;
        let expected = usize::from(self.placement.layout.width());
        let found = self.placement.drives.len();
        if expected != found {
            return Err(MalformedPlacement::Width { expected, found });
        }
        Ok(())
    }
}

/// Converts a position in a placement's drive list to a fragment index.
pub(crate) fn fragment_index(index: usize) -> FragmentIndex {
    FragmentIndex(u8::try_from(index).expect("a blob has at most 48 fragments"))
}

/// An invalid placement, which indicates an error in the metadata or in the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MalformedPlacement {
    /// The layout is invalid.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The number of drives differs from the layout's number of fragments.
    #[error("a placement of {expected} fragments names {found} drives")]
    Width {
        /// Number of fragments in the layout.
        expected: usize,
        /// Number of drives in the placement.
        found: usize,
    },
}
