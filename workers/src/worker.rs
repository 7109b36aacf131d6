//! The trait for background workers. A worker runs in short steps, waits when it has nothing to do,
//! and can be killed at any moment.
//!
//! The state of the work is in the metadata and on the drives, never in the worker, so a restarted
//! worker finds what is left to do. The idea is Garage's: one trait for all background work, so
//! that one loop throttles it and one table shows it.
//!
//! A worker that changes anything runs in one process at a time, under a *lease*. The runner
//! *fences* its metadata handle, so that the database rejects its writes once the lease is lost.

use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_runtime::Backoff;

/// See [`Worker::default_pace`].
pub(crate) const DEFAULT_PACE_PERCENT: u8 = 50;

/// Whether a worker has more work right now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// There is more work. Run the next step soon.
    Busy,
    /// There is no work. Wait before the next step.
    Idle,
}

impl Progress {
    pub(crate) const fn busy_if(has_more_work: bool) -> Self {
        if has_more_work {
            Self::Busy
        } else {
            Self::Idle
        }
    }
}

/// The progress of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProgressCounts {
    /// Number of units done.
    pub done: u64,
    /// Total number of units.
    pub total: u64,
    /// The name of the unit, in the plural.
    pub unit: &'static str,
}

/// Why a step failed. The step is retried after a pause that grows with each failure.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WorkError {
    /// A metadata query or command failed.
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    /// The step is waiting for drives, memory or another resource. Holds a message for an operator.
    #[error("{0}")]
    Waiting(String),
    /// The step panicked. This is a defect that a person must investigate. The other workers
    /// continue.
    #[error("a work step was aborted: {0}")]
    Panicked(String),
}

/// Background work, one step at a time.
#[boxed]
pub trait Worker: Send + 'static {
    /// Returns the worker's name for logs and tables: one word, or two joined by a hyphen.
    fn name(&self) -> &'static str;

    /// Runs one step of bounded size. The runner never cancels a step, but the process may die
    /// during one. Any intermediate state must be consistent, or be corrected by a later step.
    ///
    /// # Errors
    /// The cause of the failure. The same step is retried later.
    async fn work(&mut self) -> Result<Progress, WorkError>;

    /// Returns when there may be more work. The future is dropped when the process stops.
    async fn wait(&mut self);

    /// Returns the database queue that must have work before the worker needs another step. `None`
    /// means that the worker needs a step anyway, for example to continue a job or to update a
    /// count that is not zero. Called every second after [`Worker::wait`].
    fn wakeup_queue(&mut self) -> Option<Queue> {
        None
    }

    /// Returns the worker's metadata handle, if only one process at a time may run the worker. The
    /// runner fences the handle with the worker's lease whenever it acquires that lease. `None`
    /// means that all processes may run the worker concurrently.
    fn leased(&mut self) -> Option<&mut Metadata>;

    /// Returns the name of the worker's lease: its own name, unless several workers share a lease.
    fn lease(&self) -> &'static str {
        self.name()
    }

    /// Returns whether each region runs its own instance, for that region's drives. Otherwise one
    /// instance serves all regions.
    fn is_regional(&self) -> bool {
        false
    }

    /// Returns whether another process should hold the lease for now. Called before each step.
    ///
    /// # Errors
    /// The database could not be read.
    async fn declines_lease(&mut self) -> Result<bool, MetadataError> {
        Ok(false)
    }

    /// Called between steps when the lease was lost. The worker must stop any work that runs
    /// outside its steps. Another process may have done work by the time of the next step.
    fn lease_lost(&mut self) {}

    /// Describes the worker's progress for an operator.
    fn doing(&self) -> String;

    /// Returns the item that the worker handles, such as a drive, if there is one worker per item.
    fn subject(&self) -> Option<String> {
        None
    }

    /// Returns the progress of the current job, if known.
    fn advance(&self) -> Option<ProgressCounts> {
        None
    }

    /// Returns the default share of the time that the worker runs while it has work, in percent. An
    /// operator's setting overrides it. The value may change after each step.
    fn default_pace(&self) -> u8 {
        DEFAULT_PACE_PERCENT
    }

    /// Called before each step with the share of the time to work, in percent. Only a worker that
    /// throttles itself needs this, because the runner already rests after every busy step.
    fn set_pace(&mut self, percent: u8) {
        let _ = percent;
    }

    /// Called between steps when an operator pauses or resumes the worker. Only a worker that also
    /// works outside its steps needs this, because the runner calls no step during a pause.
    fn set_paused(&mut self, paused: bool) {
        let _ = paused;
    }

    /// Returns the longest rest after a step, at a pace of 50%. A worker whose steps take seconds
    /// must raise it to stay within its share of the time.
    fn max_rest(&self) -> Duration {
        MAX_REST
    }
}

/// See [`Worker::max_rest`].
const MAX_REST: Duration = Duration::from_millis(250);
/// Backoff for failed steps and webhook deliveries.
pub(crate) const RETRY: Backoff = Backoff::from_millis(1000, 60_000);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_minute() {
        let pauses: Vec<u64> = (1..=9).map(|n| RETRY.pause(n).as_secs()).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(RETRY.pause(u32::MAX).as_secs(), 60);
    }
}
