//! Rebuilds fragments from another region's copy of the blob, for when too few local fragments
//! remain.

use std::pin::pin;

use holdfast_macros::boxed;
use holdfast_types::{BlobLocation, DriveId, FragmentIndex};

use super::{RebuildError, RebuildOutcome, Target, check_targets};
use crate::blobs::Blobs;
use crate::get::GetError;
use crate::location::BlobLocationExt as _;
use crate::put::memory_needed;
use crate::stripe::{BodyError, StripeReader};

impl Blobs {
    /// Like [`Blobs::rebuild`], but re-encodes the copy of the blob at `from` and reads no
    /// fragments of `location`.
    ///
    /// # Errors
    /// See [`RebuildError`]. After an error, no new fragment is visible.
    #[boxed]
    pub async fn rebuild_from(
        &self,
        location: &BlobLocation,
        targets: &[(FragmentIndex, DriveId)],
        from: BlobLocation,
    ) -> Result<Vec<RebuildOutcome>, RebuildError> {
        location.check()?;
        check_targets(location, targets)?;
        let (layout, len) = (location.placement.layout, location.len);
        let memory = memory_needed(layout, len);
        let _share = self.shared.writes.acquire(memory, self.sharer).await?;
        let region = from.placement.region.clone();
        let source_error = |error: BodyError<GetError>| RebuildError::Elsewhere {
            region: region.to_string(),
            reason: match error {
                BodyError::Body(error) => error.to_string(),
                BodyError::Length { found } => format!("it has {found} bytes instead of {len}"),
            },
        };

        let mut open_targets = self.open_all(location, targets).await;
        let body = pin!(self.get(from, 0..len));
        let mut body = StripeReader::new(body, layout, len);
        while open_targets.iter().any(Target::is_open)
            && let Some(data) = body.next().await.map_err(source_error)?
        {
            let blocks = self.shared.coder.encode(layout, data).await;
            for target in &mut open_targets {
                target.write(blocks[target.index].clone()).await;
            }
        }
        Ok(self.commit_all(location, open_targets).await)
    }
}
