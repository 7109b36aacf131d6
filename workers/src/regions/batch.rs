//! Group commit for copies between regions. Each copy has a *begin* transaction, which reserves its
//! drives, and a *settle* transaction, which commits its placement. Copies that begin or settle at
//! the same time share a transaction, and small blobs share a read.
//!
//! With a remote database, thousands of copies are in flight and still need only a few connections.
//! No request waits for a batch to fill: a batch contains the requests that arrived while earlier
//! batches were being committed.

use bytes::Bytes;
use futures::future::join_all;
use holdfast_erasure::Blobs;
use holdfast_metadata::placement::reencode::{BeginOutcome, SwitchOutcome};
use holdfast_metadata::regions::{BeginCopy, SettleCopy};
use holdfast_metadata::{ErrorKind, Metadata, MetadataError};
use holdfast_types::BlobLocation;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

/// Maximum copies per transaction. A transaction locks their blobs for two round trips.
const MAX_BATCH: usize = 512;
/// Maximum small blobs per request to a drive.
const MAX_READ: usize = 64;
/// Maximum concurrent transactions of each kind.
const BATCHES_AT_ONCE: usize = 3;
const MAX_UNBATCHED_COMMANDS: usize = 8;

type Outcome<T> = Result<T, MetadataError>;

/// Batches and limits the metadata commands of one worker's copies.
pub(super) struct Batches {
    pub(super) begins: Batcher<BeginCopy, BeginOutcome>,
    pub(super) settles: Batcher<SettleCopy, SwitchOutcome>,
    unbatched_permits: Semaphore,
}

impl Default for Batches {
    fn default() -> Self {
        Self {
            begins: Batcher::new(),
            settles: Batcher::new(),
            unbatched_permits: Semaphore::new(MAX_UNBATCHED_COMMANDS),
        }
    }
}

impl Batches {
    pub(super) async fn begin(
        &self,
        metadata: &Metadata,
        copy: BeginCopy,
    ) -> Outcome<BeginOutcome> {
        self.begins
            .submit(copy, |batch| metadata.begin_copies(batch))
            .await
    }

    pub(super) async fn settle(
        &self,
        metadata: &Metadata,
        copy: SettleCopy,
    ) -> Outcome<SwitchOutcome> {
        self.settles
            .submit(copy, |batch| metadata.settle_copies(batch))
            .await
    }

    /// Runs an infrequent command without batching, with limited concurrency.
    pub(super) async fn single<T>(&self, command: impl Future<Output = T>) -> T {
        let _permit = self.unbatched_permits.acquire().await;
        command.await
    }
}

/// Batched reads from one region. Unbatched reads would need a connection for each blob in flight.
pub(super) type SmallReads = Batcher<BlobLocation, Option<Bytes>>;

impl SmallReads {
    /// See [`Blobs::get_small`].
    pub(super) async fn read(&self, blobs: &Blobs, location: BlobLocation) -> Option<Bytes> {
        let read = self.submit(location, |locations| async move {
            let locations: Vec<&BlobLocation> = locations.iter().collect();
            let reads: Vec<_> = locations
                .chunks(MAX_READ)
                .map(|it| blobs.get_small(it))
                .collect();
            Ok(join_all(reads).await.concat())
        });
        read.await.ok().flatten()
    }
}

pub(super) struct Batcher<R, T> {
    waiting: Mutex<Vec<(R, oneshot::Sender<Outcome<T>>)>>,
    committing: Semaphore,
}

impl<R: Clone, T> Batcher<R, T> {
    pub(super) fn new() -> Self {
        Self {
            waiting: Mutex::default(),
            committing: Semaphore::new(BATCHES_AT_ONCE),
        }
    }

    /// Queues a request and returns its result. There is no background task: whichever caller gets
    /// a permit commits all waiting requests, including those of other callers.
    async fn submit<F>(&self, request: R, commit: impl Fn(Vec<R>) -> F) -> Outcome<T>
    where
        F: Future<Output = Outcome<Vec<T>>>,
    {
        let waiting = || self.waiting.lock();
        let (reply, mut replied) = oneshot::channel();
        waiting().push((request, reply));
        // Yield, so that copies started together end up in one batch.
        tokio::task::yield_now().await;
        let replied = loop {
            let permit = tokio::select! {
                biased;
                replied = &mut replied => break replied,
                permit = self.committing.acquire() => permit,
            };
            let (requests, replies): (Vec<_>, Vec<_>) = {
                let mut waiting = waiting();
                let count = waiting.len().min(MAX_BATCH);
                waiting.drain(..count).unzip()
            };
            if requests.is_empty() {
                drop(permit);
                break replied.await;
            }
            let outcomes = outcomes(requests, &commit).await;
            for (reply, outcome) in replies.into_iter().zip(outcomes) {
                let _aborted = reply.send(outcome);
            }
        };
        replied.map_err(|_| MetadataError::Unavailable("the copy was aborted".to_owned()))?
    }
}

async fn outcomes<R: Clone, T, F>(
    requests: Vec<R>,
    commit: &impl Fn(Vec<R>) -> F,
) -> Vec<Outcome<T>>
where
    F: Future<Output = Outcome<Vec<T>>>,
{
    match commit(requests.clone()).await {
        Ok(outcomes) => outcomes.into_iter().map(Ok).collect(),
        // Retry individually, so that one corrupt row can't fail the other requests repeatedly.
        Err(error) if error.kind() == ErrorKind::Corrupt && requests.len() > 1 => {
            let mut outcomes = Vec::new();
            for request in requests {
                outcomes.push(commit(vec![request]).await.map(|mut one| one.remove(0)));
            }
            outcomes
        }
        Err(error) => requests.iter().map(|_| Err(error.clone())).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl<R, T> Batcher<R, T> {
        /// Blocks all further commits.
        pub(in crate::regions) fn stall(&self) {
            self.committing.forget_permits(BATCHES_AT_ONCE);
        }

        pub(in crate::regions) fn resume(&self) {
            self.committing.add_permits(BATCHES_AT_ONCE);
        }

        pub(in crate::regions) fn is_waited_for(&self) -> bool {
            !self.waiting.lock().is_empty()
        }
    }

    #[tokio::test]
    async fn requests_are_batched_and_a_corrupt_one_fails_alone() {
        let (batcher, sizes) = (Batcher::new(), Mutex::new(Vec::new()));
        let commit = |batch: Vec<usize>| {
            sizes.lock().push(batch.len());
            async move {
                tokio::task::yield_now().await;
                match batch.contains(&1099) {
                    true => Err(MetadataError::Corrupt("1099".to_owned())),
                    false => Ok(batch),
                }
            }
        };
        let outcomes = join_all((0..1100).map(|it| batcher.submit(it, commit))).await;
        for (request, outcome) in outcomes.into_iter().enumerate() {
            assert_eq!(outcome.ok(), Some(request).filter(|it| *it != 1099));
        }
        assert_eq!(sizes.lock()[..3], [512, 512, 76]);
    }
}
