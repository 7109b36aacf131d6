//! A fragment copied from one drive to another, as it is: one read and one write of its length,
//! where a rebuild reads `k` times as much. Every block is verified on the way.

use async_recursion::async_recursion as boxed;
use holdfast_types::{BlobLocation, DriveId, FragmentIndex};

use super::{RebuildError, Rebuilt, Target, check_targets};
use crate::background::{Reads, Runs};
use crate::blobs::Blobs;
use crate::check::FragmentCheck;
use crate::location::Located as _;

/// Why a fragment was not copied, by what the caller does now. Nothing has become visible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CopyError {
    /// There is no whole fragment to copy: rebuild it from others.
    #[error("the source fragment is not intact: {0:?}")]
    Source(FragmentCheck),
    /// It was not begun.
    #[error(transparent)]
    Refused(#[from] RebuildError),
}

impl Blobs {
    /// Copies a fragment of a blob from one drive to another, and says what became of it there.
    /// Record what you are about to do before. The one that is there stays.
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
    ) -> Result<Rebuilt, CopyError> {
        location.check().map_err(RebuildError::from)?;
        check_targets(location, &[(index, to)])?;
        let at = usize::from(index.0);
        let header = location.header(at);
        let runs = Runs::reserve(self, location, Reads::OneFragment).await;
        let mut runs = runs.map_err(RebuildError::from)?;
        let mut target = Target {
            index: at,
            drive: to,
            state: self.open(location, at, to).await,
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
