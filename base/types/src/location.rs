//! The location of a blob's fragments. A *blob* is the body of one PUT or one part, and a
//! *fragment* is its shard or copy on one drive.

use crate::id::{BlobId, DriveId, FragmentId, FragmentIndex};
use crate::topology::Placement;

/// A blob, its length, and the drives that hold its fragments in one region.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BlobLocation {
    /// The blob.
    pub blob: BlobId,
    /// Its length in bytes.
    pub len: u64,
    /// The drive of each fragment.
    pub placement: Placement,
}

impl BlobLocation {
    /// The identity of fragment `index` in this placement.
    pub fn fragment_id(&self, index: FragmentIndex) -> FragmentId {
        self.placement.fragment_id(self.blob, index)
    }

    /// All fragments that were written, with the drive of each.
    pub fn fragments(&self) -> impl Iterator<Item = (DriveId, FragmentId)> {
        self.placement
            .drives
            .iter()
            .zip(0..)
            .filter_map(|(drive, index)| {
                drive.map(|drive| (drive, self.fragment_id(FragmentIndex(index))))
            })
    }
}
