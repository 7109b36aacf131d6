//! Deletes fragments from several drives concurrently. The caller decides which fragments may be
//! deleted.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream;
use holdfast_types::{DriveId, FragmentId};

use crate::blobs::Blobs;

/// Maximum concurrent deletes per call, enough for a whole blob of the widest layout.
const MAX_CONCURRENT_DELETES: usize = 48;

/// Timeout for one delete. After a timeout the fragment may or may not exist, so the delete must be
/// retried.
const DEADLINE: Duration = Duration::from_secs(30);

/// The outcome of deleting a set of fragments.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Deletion {
    /// Fragments that were durably deleted or did not exist.
    pub gone: Vec<(DriveId, FragmentId)>,
    /// Fragments that may still exist, each with the reason. Deleting is idempotent, so retry
    /// later.
    pub unreached: Vec<(DriveId, FragmentId, String)>,
}

impl Blobs {
    /// Removes fragments, durably (see [`BlobLocation::fragments`]).
    ///
    /// [`BlobLocation::fragments`]: crate::BlobLocation::fragments
    pub async fn delete(
        &self,
        fragments: impl IntoIterator<Item = (DriveId, FragmentId)>,
    ) -> Deletion {
        let fragments: Vec<_> = fragments.into_iter().collect();
        let mut outcomes = stream::iter(fragments)
            .map(|(drive, id)| async move {
                let outcome = self.delete_one(drive, &id).await;
                (drive, id, outcome)
            })
            .buffered(MAX_CONCURRENT_DELETES);
        let mut deletion = Deletion::default();
        while let Some((drive, id, outcome)) = outcomes.next().await {
            match outcome {
                Ok(()) => deletion.gone.push((drive, id)),
                Err(reason) => deletion.unreached.push((drive, id, reason)),
            }
        }
        deletion
    }

    async fn delete_one(&self, drive: DriveId, id: &FragmentId) -> Result<(), String> {
        match tokio::time::timeout(DEADLINE, self.store().delete(drive, id)).await {
            Ok(Ok(_removed_or_absent)) => Ok(()),
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!(
                "drive {drive} did not respond within {} s",
                DEADLINE.as_secs()
            )),
        }
    }
}
