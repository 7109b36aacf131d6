//! Writes one fragment in steps: create it, write each block, and commit.
//!
//! A step starts inline in the caller, while its block is in the CPU cache. It moves to a task only
//! if it has to wait. One more step may queue behind it, which keeps the drive busy with the least
//! memory. The commit runs in the task that awaits its outcome.
//!
//! Dropping a put while it streams cancels the steps and leaves nothing visible. Once the commit
//! was requested, it runs to completion even if the put is dropped, because the caller may count on
//! the fragment.

mod step;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_types::{DriveId, FragmentHeader, FragmentStore, FragmentWriter, StoreError};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use self::step::{DetachOnDrop, Step};

/// The pauses between attempts to create the fragment on a drive that failed before, 3.75 s in
/// total. A returning drive is reopened at its next check, about once a second.
const RETRY_PAUSES_MS: [u64; 4] = [250, 500, 1000, 2000];

/// Whether the fragment's drive has failed before.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempt {
    First,
    /// The put fails without this fragment, so the writer waits for its drive to return.
    Last,
}

/// The next operation for a fragment.
#[derive(Debug, Clone)]
pub(crate) enum Message {
    Block(Bytes),
    /// Writes nothing, but occupies a block's slot in the queue. The put sends markers to learn
    /// when the blocks before them are written.
    Marker,
    Commit,
}

/// The write of one fragment.
pub(crate) struct FragmentWrite {
    stage: Stage,
    /// Signalled when the queued step begins. Closed if the previous step failed.
    queued: Option<oneshot::Receiver<()>>,
    busy_us: Arc<AtomicU64>,
}

enum Stage {
    /// The latest step, whose result passes the open fragment to the next step.
    Open(Step<Box<Open>>),
    Committing(DetachOnDrop),
}

/// A fragment that accepts blocks.
struct Open {
    writer: Box<dyn FragmentWriter>,
    store: Arc<dyn FragmentStore>,
    drive: DriveId,
    header: FragmentHeader,
    busy_us: Arc<AtomicU64>,
}

impl FragmentWrite {
    /// Starts writing a fragment. `backlog` holds the earlier blocks that must be written first.
    pub(crate) fn start(
        store: Arc<dyn FragmentStore>,
        drive: DriveId,
        header: FragmentHeader,
        backlog: Vec<Bytes>,
        attempt: Attempt,
    ) -> Self {
        let busy_us = Arc::<AtomicU64>::default();
        let counted = Arc::clone(&busy_us);
        let first = Step::start(async move {
            let writer = create(&*store, drive, &header, backlog, attempt).await;
            Ok(Box::new(Open {
                writer: writer.map_err(|error| error.to_string())?,
                store,
                drive,
                header,
                busy_us: counted,
            }))
        });
        Self {
            stage: Stage::Open(first),
            queued: None,
            busy_us,
        }
    }

    /// Returns the signal to await before the next [`FragmentWrite::send`], or `None` if the queue
    /// has space now. A closed signal means that the write has failed.
    pub(crate) fn take_space_signal(&mut self) -> Option<oneshot::Receiver<()>> {
        self.queued.take().filter(oneshot::Receiver::is_empty)
    }

    /// Queues the next step. Returns `false` if an earlier step failed, in which case
    /// [`FragmentWrite::outcome`] returns the reason.
    pub(crate) fn send(&mut self, message: Message) -> bool {
        let Stage::Open(last) = &mut self.stage else {
            unreachable!("nothing is sent after the commit");
        };
        if last.has_failed() {
            return false;
        }
        let last = last.take();
        self.stage = match message {
            Message::Block(block) => self.queue(last, Some(block)),
            Message::Marker => self.queue(last, None),
            Message::Commit => Stage::Committing(DetachOnDrop::new(async move {
                let open = last.outcome().await?;
                open.commit().await.map_err(|error| error.to_string())
            })),
        };
        true
    }

    fn queue(&mut self, last: Step<Box<Open>>, block: Option<Bytes>) -> Stage {
        let (queued, begun) = last.is_running().then(oneshot::channel).unzip();
        self.queued = begun;
        Stage::Open(Step::start(async move {
            let open = last.outcome().await?;
            let _nobody_waits = queued.map(|queued| queued.send(()));
            match block {
                Some(block) => open.write(block).await.map_err(|error| error.to_string()),
                None => Ok(open),
            }
        }))
    }

    /// Returns whether the commit was requested. It then completes even if this value is dropped.
    pub(crate) const fn is_committing(&self) -> bool {
        matches!(self.stage, Stage::Committing(_))
    }

    /// Starts a requested commit in its own task, for a caller that must wait for something else
    /// first.
    pub(crate) fn commit_in_background(&mut self) {
        if let Stage::Committing(commit) = &mut self.stage {
            commit.spawn();
        }
    }

    /// Returns the total time that the drive took for the blocks written so far.
    pub(crate) fn busy(&self) -> Duration {
        Duration::from_micros(self.busy_us.load(Ordering::Relaxed))
    }

    /// Waits until the fragment is durable, or returns the reason for its failure.
    pub(crate) async fn outcome(self) -> Result<(), String> {
        match self.stage {
            Stage::Open(last) => last
                .outcome()
                .await
                .and(Err("aborted before its commit".to_owned())),
            Stage::Committing(commit) => commit.outcome().await,
        }
    }
}

async fn create(
    store: &dyn FragmentStore,
    drive: DriveId,
    header: &FragmentHeader,
    backlog: Vec<Bytes>,
    attempt: Attempt,
) -> Result<Box<dyn FragmentWriter>, StoreError> {
    let pauses_ms: &[u64] = match attempt {
        Attempt::First => &[],
        Attempt::Last => &RETRY_PAUSES_MS,
    };
    let mut pauses_ms = pauses_ms.iter();
    let mut writer = loop {
        match (store.create(drive, header.clone()).await, pauses_ms.next()) {
            // `Exists` means that an earlier attempt was abandoned and the drive may not have
            // cleaned it up yet.
            (
                Err(
                    StoreError::Unavailable { .. }
                    | StoreError::Io { .. }
                    | StoreError::Exists { .. },
                ),
                Some(pause_ms),
            ) => sleep(Duration::from_millis(*pause_ms)).await,
            (created, _) => break created?,
        }
    };
    for block in backlog {
        writer.write_block(block).await?;
    }
    Ok(writer)
}

impl Open {
    async fn write(mut self: Box<Self>, block: Bytes) -> Result<Box<Self>, StoreError> {
        let start = Instant::now();
        self.writer.write_block(block).await?;
        let took = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
        self.busy_us.fetch_add(took, Ordering::Relaxed);
        Ok(self)
    }

    async fn commit(self: Box<Self>) -> Result<(), StoreError> {
        match self.writer.commit().await {
            Err(exists @ StoreError::Exists { .. }) => {
                // No other put writes this fragment, so the request was duplicated or an earlier
                // attempt succeeded.
                match self.store.stat(self.drive, &self.header.id).await {
                    Ok(found) if found == self.header => Ok(()),
                    _ => Err(exists),
                }
            }
            committed => committed,
        }
    }
}
