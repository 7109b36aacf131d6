//! Runs verifications of the running store, one at a time, in a background task.

use std::sync::Arc;

use holdfast_admin_api::maintenance::verification::{VerifyState, VerifyView};
use holdfast_runtime::{Backoff, TaskSet};
use holdfast_workers::healing::verify::{Depth, Report, Verifier, VerifyError, Watch};
use holdfast_workers::runner::WorkerTable;
use parking_lot::Mutex;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;

/// The current or last verification of the running store.
pub struct LiveVerification(Arc<Mutex<Inner>>);

struct Inner {
    /// `None` once the process is stopping, because the verifier's handles must be released then.
    verifier: Option<Verifier>,
    last: Option<VerificationRun>,
    task: TaskSet<(), (), JoinError>,
}

/// A verification that is running or has ended.
struct VerificationRun {
    depth: Depth,
    watch: Watch,
    stop: CancellationToken,
    result: Option<Result<Result<Box<Report>, VerifyError>, JoinError>>,
}

impl LiveVerification {
    /// Creates the state with no verification running.
    pub fn new(verifier: Verifier) -> Self {
        Self(Arc::new(Mutex::new(Inner {
            verifier: Some(verifier),
            last: None,
            task: TaskSet::new(Backoff::from_millis(0, 0)),
        })))
    }

    /// Stops a running verification, prevents new ones, and releases the verifier's handles to the
    /// store.
    pub fn close(&self) {
        let mut inner = self.0.lock();
        inner.verifier = None;
        if let Some(last) = &inner.last {
            last.stop.cancel();
        }
    }

    /// Starts a verification, or returns `None` if one is running. If it finds damage, it wakes the
    /// workers `repair` and `census` (which counts the blobs at risk).
    pub(crate) fn begin(&self, depth: Depth, workers: WorkerTable) -> Option<VerifyView> {
        let mut inner = self.0.lock();
        if inner.view().state == VerifyState::Running {
            return None;
        }
        let verifier = inner.verifier.clone()?;
        let (watch, stop) = (Watch::new(), CancellationToken::new());
        inner.last = Some(VerificationRun {
            depth,
            watch: watch.clone(),
            stop: stop.clone(),
            result: None,
        });
        let shared = Arc::clone(&self.0);
        let work = async move {
            let result = verifier.run(depth, &watch, &stop).await;
            log_result(&result);
            if result.as_ref().is_ok_and(|report| !report.is_whole()) {
                let _woke_local_workers = ["repair", "census"].map(|name| workers.wake(name));
            }
            // Release the verifier before publishing the result, because a caller that waits for
            // the result may then close the store.
            drop(verifier);
            if let Some(last) = &mut shared.lock().last {
                last.result = Some(Ok(result.map(Box::new)));
            }
            Ok(())
        };
        // The previous task has stored its result, but may not have returned yet.
        inner.task.cancel_all();
        inner.task.start((), (), || Box::pin(work));
        Some(inner.view())
    }

    /// Returns the state of the running verification, or else of the last one.
    pub(crate) fn status(&self) -> VerifyView {
        self.0.lock().view()
    }

    /// Stops the running verification, if there is one.
    pub(crate) fn stop(&self) -> VerifyView {
        let mut inner = self.0.lock();
        if let Some(last) = &inner.last {
            last.stop.cancel();
        }
        inner.view()
    }
}

impl Inner {
    fn view(&mut self) -> VerifyView {
        self.task.collect(|(), panic, _| {
            if let Some(last) = &mut self.last {
                last.result = Some(Err(panic));
            }
        });
        let Some(last) = &self.last else {
            return VerifyView {
                state: VerifyState::Never,
                depth: Depth::default(),
                phase: String::new(),
                done: 0,
                total: 0,
                is_total_estimated: false,
                left_seconds: None,
                broken: 0,
                degraded: 0,
                error: None,
                report: None,
            };
        };
        let progress = last.watch.read();
        let (state, error, report) = match &last.result {
            None => (VerifyState::Running, None, None),
            // Serialization can't fail: a report has only maps with text keys and plain values.
            Some(Ok(Ok(report))) => (VerifyState::Ended, None, serde_json::to_value(report).ok()),
            Some(Ok(Err(VerifyError::Stopped))) => (VerifyState::Stopped, None, None),
            Some(Err(panic)) => (VerifyState::Failed, Some(panic.to_string()), None),
            Some(Ok(Err(error))) => (VerifyState::Failed, Some(error.to_string()), None),
        };
        VerifyView {
            state,
            depth: last.depth,
            phase: progress.phase.words().to_owned(),
            done: progress.done,
            total: progress.total,
            is_total_estimated: progress.is_total_estimated,
            left_seconds: progress.left_seconds(),
            broken: progress.broken,
            degraded: progress.degraded,
            error,
            report,
        }
    }
}

fn log_result(result: &Result<Report, VerifyError>) {
    match result {
        Ok(report) if report.is_clean() => tracing::info!(
            versions = report.looked.versions,
            fragments = report.looked.fragments,
            degraded = report.degraded.total(),
            "a verification found nothing broken"
        ),
        Ok(report) => tracing::error!(
            broken = report.broken.total(),
            degraded = report.degraded.total(),
            "a verification found damage: see `holdfast admin verify --last`"
        ),
        Err(VerifyError::Stopped) => tracing::info!("a verification was stopped"),
        Err(error) => tracing::error!("a verification failed: {error}"),
    }
}
