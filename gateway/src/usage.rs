//! Counts requests by account, bucket and caller, and adds the counts to the metadata.
//!
//! A request only changes counters in memory. [`Usage::run`] turns them into numbered batches, and
//! resends each batch until the metadata has stored it. While the database is unreachable the
//! counters keep growing, so counts are lost only if the process ends.

mod folders;
mod request;
mod traffic;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::usage::UsageBatch;
use holdfast_metadata::{Metadata, MetadataError};
use tokio::sync::Mutex;
use uuid::Uuid;

use self::folders::FolderReads;
pub(crate) use self::folders::record_read;
pub(crate) use self::request::RequestUsage;
pub(crate) use self::traffic::Counters;
use self::traffic::Traffic;

/// The shortest pause between saves. The pause is [`PAUSE_PER_ROW`] for each saved row, which
/// bounds the load on the database.
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(60);
const PAUSE_PER_ROW: Duration = Duration::from_millis(10);
/// Maximum rows of each kind in a batch, so that it occupies SQLite's writer for only a few
/// milliseconds.
const ROWS_PER_BATCH: usize = 500;

/// The usage that one process has counted. Cheap to clone, and clones share the counts.
#[derive(Debug, Clone)]
pub struct Usage(Arc<State>);

#[derive(Debug)]
struct State {
    source: Uuid,
    started_ms: u64,
    traffic: Traffic,
    reads: FolderReads,
    outbox: Mutex<Outbox>,
}

#[derive(Debug, Default)]
struct Outbox {
    last_number: u64,
    /// The unconfirmed batches, in order. The first may already be stored, if the response was
    /// lost.
    batches: VecDeque<UsageBatch>,
}

impl Usage {
    /// Starts to count at `now_ms`.
    pub fn new(now_ms: u64) -> Self {
        Self(Arc::new(State {
            source: Uuid::new_v4(),
            started_ms: now_ms,
            traffic: Traffic::default(),
            reads: FolderReads::default(),
            outbox: Mutex::default(),
        }))
    }

    /// Saves the counts periodically. Never returns.
    #[boxed]
    pub async fn run(self, metadata: Metadata) {
        let mut pause = MIN_PAUSE;
        loop {
            tokio::time::sleep(pause).await;
            match self.save(&metadata).await {
                Ok(rows) => pause = (PAUSE_PER_ROW * rows as u32).clamp(MIN_PAUSE, MAX_PAUSE),
                Err(error) => tracing::info!(%error, "can't save the usage: keeping it in memory"),
            }
        }
    }

    /// Saves all counts, and returns the number of rows. Sends nothing if there are none. The future
    /// may be dropped at any point.
    ///
    /// # Errors
    /// If the metadata can't store a batch. A later call saves the remaining counts.
    #[boxed]
    pub async fn save(&self, metadata: &Metadata) -> Result<usize, MetadataError> {
        let mut outbox = self.0.outbox.lock().await;
        outbox.send(metadata).await?;
        let at_ms = metadata.now_ms();
        let (mut traffic, mut reads) = (self.0.traffic.take(at_ms), self.0.reads.take());
        let rows = traffic.len() + reads.len();
        while !traffic.is_empty() || !reads.is_empty() {
            outbox.last_number += 1;
            let batch = UsageBatch {
                source: self.0.source,
                started_ms: self.0.started_ms,
                number: outbox.last_number,
                at_ms,
                traffic: traffic.split_off(traffic.len().saturating_sub(ROWS_PER_BATCH)),
                reads: reads.split_off(reads.len().saturating_sub(ROWS_PER_BATCH)),
            };
            outbox.batches.push_back(batch);
        }
        outbox.send(metadata).await?;
        Ok(rows)
    }
}

impl Outbox {
    async fn send(&mut self, metadata: &Metadata) -> Result<(), MetadataError> {
        while let Some(batch) = self.batches.front() {
            metadata.add_usage(batch).await?;
            self.batches.pop_front();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
