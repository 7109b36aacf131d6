//! The rule that decides whether a failed command or request may have changed anything.
//!
//! A command has changed nothing only if its engine [proves](super::job::Job::failed) that it was
//! rolled back. Any other failure is reported as [`MetadataError::OutcomeUnknown`]. A request has
//! changed nothing only if that holds for all its commands. See [`watch_commits`].

use std::cell::Cell;

use tokio::sync::oneshot;

use crate::error::{MetadataError, Result};
use crate::model::OpId;

/// The message for a client whose failed request may have changed something. Clients look for this
/// text.
pub const MAY_HAVE_TAKEN_EFFECT: &str =
    "The request may or may not have taken effect. Please check before you retry.";

tokio::task_local! {
    /// The number of the current request's commands that are not known to be rolled back.
    static COMMITS: Cell<u64>;
}

/// False only if the command with this result was rolled back.
pub const fn may_have_committed<T>(result: &Result<T>) -> bool {
    matches!(result, Ok(_) | Err(MetadataError::OutcomeUnknown(_)))
}

/// Runs a request. Also returns whether any command that it ran in this task was committed, or may
/// have been.
pub async fn watch_commits<T>(request: impl Future<Output = T>) -> (T, bool) {
    let watched = async { (request.await, COMMITS.with(Cell::get) > 0) };
    COMMITS.scope(Cell::new(0), watched).await
}

/// Awaits the outcome of a submitted command.
pub(super) async fn outcome<T>(
    result: oneshot::Receiver<Result<T>>,
    op: Option<OpId>,
) -> Result<T> {
    // Count the command before waiting. If the caller times out and drops this future, the command
    // may still commit.
    let _unwatched = COMMITS.try_with(|it| it.set(it.get() + 1));
    let result = result.await;
    let result = result.unwrap_or(Err(MetadataError::OutcomeUnknown(op)));
    if !may_have_committed(&result) {
        let _unwatched = COMMITS.try_with(|it| it.set(it.get().saturating_sub(1)));
    }
    result
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    async fn command(result: Option<Result<()>>) -> Result<()> {
        let (sender, receiver) = oneshot::channel();
        drop(result.map(|it| sender.send(it)));
        outcome(receiver, None).await
    }

    #[tokio::test]
    async fn a_request_is_without_effect_only_if_all_its_commands_were_rolled_back() {
        let rolled_back = || command(Some(Err(MetadataError::Fenced)));
        assert!(!watch_commits(rolled_back()).await.1);

        let (unknown, may_have_committed) = watch_commits(command(None)).await;
        assert_matches!(unknown, Err(MetadataError::OutcomeUnknown(None)));
        assert!(may_have_committed);

        let second_fails = async { command(Some(Ok(()))).await.and(rolled_back().await) };
        assert!(watch_commits(second_fails).await.1);
    }
}
