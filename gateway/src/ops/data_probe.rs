//! Writes a small blob under the default policy, reads it back and deletes it.
//!
//! The blob is never recorded in the metadata, so it appears in no listing, quota, event or
//! journal. If the process crashes before the deletion, the *inventory*, a daily comparison of the
//! drives with the metadata, finds the fragments like those of any interrupted write.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{TryStreamExt as _, stream};
use holdfast_erasure::{Blobs, PutError, PutSpec, Receipt};
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_types::{BlobId, BlobLocation, DriveId, FragmentId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio_util::task::TaskTracker;

use super::Gateway;
use super::write::Unpublished;

const CONTENT: &[u8] = b"A gateway wrote this to check that the drives work.";
const LEN: u64 = CONTENT.len() as u64;
/// Timeout of the deletion, which a process waits for at shutdown.
const DELETE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_LEFTOVERS: usize = 32;

/// A probe of the drives of one region.
#[derive(Clone)]
pub struct DataProbe {
    metadata: Metadata,
    policy: Arc<str>,
    blobs: Blobs,
    tasks: TaskTracker,
    /// Fragments that the next probe deletes again. A slow drive may finish writing a fragment
    /// after the first attempt to delete it.
    leftovers: Arc<Mutex<Vec<(DriveId, FragmentId)>>>,
}

/// The step of a [`DataProbe`] that failed, with the cause.
#[derive(Debug)]
pub enum DataFault {
    /// The blob was not stored.
    Write(String),
    /// The blob was stored, but could not be read back.
    Read(String),
}

impl DataProbe {
    /// Creates a probe. `blobs` must not be the gateway's own instance, whose counters and memory
    /// budget are for client requests.
    pub fn new(gateway: &Gateway, blobs: Blobs) -> Self {
        Self {
            metadata: gateway.metadata.clone(),
            policy: Arc::clone(&gateway.default_policy),
            blobs,
            tasks: gateway.tasks.clone(),
            leftovers: Arc::default(),
        }
    }

    /// Runs the probe, unless the region has no drives. The blob is deleted even if this future is
    /// dropped.
    ///
    /// # Errors
    /// See [`DataFault`].
    #[boxed]
    pub async fn run(&self) -> Result<(), DataFault> {
        let region = self.metadata.region();
        let has_drives = self
            .blobs
            .known_drives()
            .iter()
            .any(|it| it.region == *region);
        let policy = self.metadata.policy(&self.policy).await;
        let policy = policy.map_err(|it| DataFault::Write(it.to_string()))?;
        let Some(policy) = policy.filter(|_| has_drives) else {
            return Ok(());
        };
        let spec = PutSpec::new(BlobId::generate(), LEN, policy.scheme_in(region, LEN));
        let (probe, (sender, result)) = (self.clone(), oneshot::channel());
        self.tasks.spawn(async move {
            let (written, result) = probe.write_and_read(spec).await;
            sender.send(result).ok();
            probe
                .delete(written.map(|it| it.fragments).unwrap_or_default())
                .await;
        });
        result
            .await
            .map_err(|it| DataFault::Write(it.to_string()))?
    }

    async fn write_and_read(&self, spec: PutSpec) -> (Option<Unpublished>, Result<(), DataFault>) {
        let body = stream::iter([Ok::<_, !>(Bytes::from_static(CONTENT))]);
        match self.blobs.put(spec, body).await {
            Ok(receipt) => (
                Some(Unpublished::of(&receipt)),
                self.read(receipt).await.map_err(DataFault::Read),
            ),
            Err(PutError::Quorum(quorum_error)) => (
                Unpublished::left_by(&quorum_error),
                Err(DataFault::Write(quorum_error.to_string())),
            ),
            Err(error) => (None, Err(DataFault::Write(error.to_string()))),
        }
    }

    async fn read(&self, receipt: Receipt) -> Result<(), String> {
        let location = BlobLocation {
            blob: receipt.blob,
            len: receipt.len,
            placement: receipt.placement,
        };
        let pieces = self
            .blobs
            .get(location, 0..LEN)
            .try_collect::<Vec<Bytes>>()
            .await;
        match pieces.map_err(|it| it.to_string())?.concat() == CONTENT {
            true => Ok(()),
            false => Err("the bytes differ from those written".to_owned()),
        }
    }

    async fn delete(&self, written: Vec<(DriveId, FragmentId)>) {
        let mut to_delete = written.clone();
        to_delete.append(&mut self.leftovers.lock());
        let deletion =
            tokio::time::timeout(DELETE_TIMEOUT, self.blobs.delete(to_delete.clone())).await;
        let deleted = deletion.unwrap_or_default().gone;
        to_delete.retain(|it| written.contains(it) || !deleted.contains(it));
        to_delete.truncate(MAX_LEFTOVERS);
        self.leftovers.lock().extend(to_delete);
    }
}
