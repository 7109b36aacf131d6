//! Copies a fragment unchanged from one drive to another, verifying every block. This reads the
//! fragment once, whereas a rebuild reads `k` times as much.

use holdfast_macros::boxed;
use holdfast_types::{BlobLocation, DriveId, FragmentIndex};

use super::{RebuildError, RebuildOutcome, Target, check_targets};
use crate::blobs::Blobs;
use crate::location::BlobLocationExt as _;
use crate::rebuild::background::{Reads, Runs};
use crate::rebuild::check::FragmentCheck;

/// The reason why a fragment was not copied. No new fragment is visible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    /// The source fragment is not intact. Rebuild it from the other fragments.
    #[error("the source fragment is not intact: {0:?}")]
    Source(FragmentCheck),
    /// The copy could not start.
    #[error(transparent)]
    Refused(#[from] RebuildError),
}

impl Blobs {
    /// Copies a fragment from one drive to another and returns the outcome on the target. The
    /// source is kept. The caller must first record the intended write in the metadata.
    ///
    /// # Errors
    /// See [`CopyError`].
    #[boxed]
    pub async fn copy_fragment(
        &self,
        location: &BlobLocation,
        index: FragmentIndex,
        from: DriveId,
        to: DriveId,
    ) -> Result<RebuildOutcome, CopyError> {
        location.check().map_err(RebuildError::from)?;
        check_targets(location, &[(index, to)])?;
        let fragment_index = usize::from(index.0);
        let header = location.header(fragment_index);
        let runs = Runs::reserve(self, location, Reads::OneFragment).await;
        let mut runs = runs.map_err(RebuildError::from)?;
        let mut target = Target {
            index: fragment_index,
            drive: to,
            state: self.open(location, fragment_index, to).await,
        };
        while target.is_open()
            && let Some(run) = runs.next_long()
        {
            let read = self.read_run(from, &header, run).await;
            for block in read.map_err(CopyError::Source)? {
                target.write(block).await;
            }
        }
        Ok(self.commit(location, target).await)
    }
}
