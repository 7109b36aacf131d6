//! Futures that get their own task only when they need one. Errors and panics are both reported as
//! a message string.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::task::AbortOnDropHandle;

const WRITER_DIED: &str = "the fragment's writer died";

/// Work that starts inline and continues in a task if it has to wait. Dropping it cancels the work.
pub(super) enum Step<T> {
    Ended(Result<T, String>),
    Running(AbortOnDropHandle<Result<T, String>>),
}

impl<T: Send + 'static> Step<T> {
    pub(super) fn start(work: impl Future<Output = Result<T, String>> + Send + 'static) -> Self {
        let mut work = catch_panics(work);
        match work.as_mut().now_or_never() {
            Some(outcome) => Self::Ended(outcome),
            None => Self::Running(AbortOnDropHandle::new(tokio::spawn(work))),
        }
    }

    pub(super) fn has_failed(&mut self) -> bool {
        if let Self::Running(task) = self
            && let Some(joined) = task.now_or_never()
        {
            *self = Self::Ended(outcome_of(joined));
        }
        matches!(self, Self::Ended(Err(_)))
    }

    /// Returns whether the step was still running at the last [`Step::has_failed`].
    pub(super) const fn is_running(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    /// Takes the step, leaving a failed placeholder.
    pub(super) const fn take(&mut self) -> Self {
        std::mem::replace(self, Self::Ended(Err(String::new())))
    }

    pub(super) async fn outcome(self) -> Result<T, String> {
        match self {
            Self::Ended(outcome) => outcome,
            Self::Running(task) => outcome_of(task.await),
        }
    }
}

/// Work that runs in the task that awaits it. If dropped, it continues in its own task.
pub(super) struct DetachOnDrop {
    /// `None` once the work has ended or has moved to `task`.
    work: Option<BoxFuture<'static, Result<(), String>>>,
    task: Option<JoinHandle<Result<(), String>>>,
}

impl DetachOnDrop {
    pub(super) fn new(work: impl Future<Output = Result<(), String>> + Send + 'static) -> Self {
        Self {
            work: Some(catch_panics(work)),
            task: None,
        }
    }

    /// Moves the work to its own task, so that it progresses without being awaited.
    pub(super) fn spawn(&mut self) {
        if let Ok(runtime) = Handle::try_current()
            && let Some(work) = self.work.take()
        {
            self.task = Some(runtime.spawn(work));
        }
    }

    pub(super) async fn outcome(mut self) -> Result<(), String> {
        if let Some(task) = self.task.take() {
            return outcome_of(task.await);
        }
        let outcome = self.work.as_mut().expect("it is in no task").await;
        self.work = None;
        outcome
    }
}

impl Drop for DetachOnDrop {
    fn drop(&mut self) {
        self.spawn();
    }
}

/// Turns a panic in `work` into an error.
fn catch_panics<T>(
    work: impl Future<Output = Result<T, String>> + Send + 'static,
) -> BoxFuture<'static, Result<T, String>> {
    let caught = AssertUnwindSafe(work).catch_unwind();
    Box::pin(caught.map(|outcome| outcome.unwrap_or_else(|_panic| Err(WRITER_DIED.to_owned()))))
}

fn outcome_of<T>(joined: Result<Result<T, String>, JoinError>) -> Result<T, String> {
    joined.unwrap_or_else(|error| Err(format!("{WRITER_DIED}: {error}")))
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::{DetachOnDrop, Step, WRITER_DIED};

    /// Returns work that waits for the sender and then notifies the receiver.
    fn waiting() -> (
        oneshot::Sender<()>,
        impl Future<Output = Result<(), String>>,
        oneshot::Receiver<()>,
    ) {
        let ((go, wait), (notify, done)) = (oneshot::channel(), oneshot::channel());
        let work = async move {
            wait.await.map_err(|error| error.to_string())?;
            notify.send(()).map_err(|()| String::new())
        };
        (go, work, done)
    }

    #[test]
    fn work_that_does_not_wait_needs_no_runtime() {
        assert!(matches!(Step::start(async { Ok(7) }), Step::Ended(Ok(7))));
        let panicked = Step::<()>::start(async { panic!("on purpose") });
        assert!(matches!(panicked, Step::Ended(Err(reason)) if reason == WRITER_DIED));
    }

    #[tokio::test]
    async fn a_step_runs_in_the_background_until_it_is_dropped() {
        let (go, work, done) = waiting();
        let _step = Step::start(work);
        go.send(()).unwrap();
        assert!(done.await.is_ok());

        let (go, work, done) = waiting();
        let first = Step::start(work);
        drop(Step::start(first.outcome()));
        assert!(done.await.is_err() && go.is_closed());
    }

    #[tokio::test]
    async fn detached_work_completes_after_it_is_dropped() {
        for is_begun in [false, true] {
            let (go, work, done) = waiting();
            let mut outcome = Box::pin(DetachOnDrop::new(work).outcome());
            if is_begun {
                assert!(futures::poll!(&mut outcome).is_pending());
            }
            drop(outcome);
            go.send(()).unwrap();
            assert!(done.await.is_ok());
        }
    }
}
