//! Tracks whether this node is intact, for `GET /health?whole`.
//!
//! A node is *intact* if it has its drives, all gateways of its region reach it, and no fragment
//! waits to be rebuilt on it. Only a worker can determine that, because the node has no database.
//! The worker sends its assessment while the node is being probed.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::message::Assessment;

/// How long a probe or an assessment stays valid. If the assessing worker dies, another takes over
/// within 50 s, before the last assessment expires.
const VALID_FOR: Duration = Duration::from_secs(60);

/// Limits logging, because an assessment counts fragments and thus changes constantly during a
/// repair.
const LOG_EVERY: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Readiness(Mutex<State>);

#[derive(Default)]
struct State {
    probed_at: Option<Instant>,
    assessed_at: Option<Instant>,
    problems: Vec<String>,
    logged: Vec<String>,
    logged_at: Option<Instant>,
}

fn is_recent(at: Option<Instant>) -> bool {
    at.is_some_and(|at| at.elapsed() < VALID_FOR)
}

impl Readiness {
    /// Records that the node was probed, and returns whether a recent assessment found it intact.
    pub(super) fn probe(&self) -> bool {
        let mut state = self.0.lock();
        state.probed_at = Some(Instant::now());
        is_recent(state.assessed_at) && state.problems.is_empty()
    }

    pub(super) fn is_probed(&self) -> bool {
        is_recent(self.0.lock().probed_at)
    }

    /// Records an assessment, unless it is for an earlier start of the node.
    pub(super) fn record(&self, assessment: Assessment, session: u64) {
        if assessment.session != session {
            return;
        }
        let (mut state, problems) = (self.0.lock(), assessment.problems);
        let has_flipped =
            state.assessed_at.is_none() || problems.is_empty() != state.problems.is_empty();
        let may_log = state.logged_at.is_none_or(|at| at.elapsed() >= LOG_EVERY);
        if has_flipped || (may_log && problems != state.logged) {
            (state.logged_at, state.logged) = (Some(Instant::now()), problems.clone());
            match problems.is_empty() {
                true => tracing::info!("this node is intact"),
                false => tracing::info!("this node is not intact: {}", problems.join("; ")),
            }
        }
        (state.assessed_at, state.problems) = (Some(Instant::now()), problems);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assessment(session: u64, problems: &[&str]) -> Assessment {
        let problems = problems.iter().map(ToString::to_string).collect();
        Assessment { session, problems }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_recent_assessment_of_the_current_session_is_used() {
        let readiness = Readiness::default();
        assert!(!readiness.is_probed() && !readiness.probe() && readiness.is_probed());
        readiness.record(assessment(1, &[]), 2);
        assert!(!readiness.probe());
        readiness.record(assessment(2, &[]), 2);
        assert!(readiness.probe());
        tokio::time::advance(VALID_FOR).await;
        assert!(!readiness.is_probed() && !readiness.probe());
    }
}
