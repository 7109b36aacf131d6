//! Decides when a finding has begun and ended, as seen by one process, so that a brief or flapping
//! problem does not cause a stream of alerts. A *finding* is one problem that `holdfast admin
//! status` reports, with its cause, its risk and the next step.
//!
//! Time is counted in *rounds*: `reporter` computes all findings once per round.

use std::collections::BTreeMap;

use holdfast_admin_api::findings::{Code, Finding, Severity, Subject};
use serde::{Deserialize, Serialize};

use crate::status::outcomes::explains;

/// Number of rounds in the configured alert delay.
pub(super) const ROUNDS_PER_DELAY: u32 = 4;
/// A finding that returns within this many rounds of its end is flapping.
const FLAP_WINDOW_ROUNDS: u32 = 60 * ROUNDS_PER_DELAY;
/// Number of rounds for which a flapping finding must be absent before it ends.
const FLAP_END_ROUNDS: u32 = 15 * ROUNDS_PER_DELAY;
const MAX_JOINED_CAUSES: usize = 8;

/// The severity and the number of findings. An alert is posted again when its level rises.
pub(super) type Level = (Severity, usize);

/// The findings that share one code and subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Problem {
    pub(super) finding: Finding,
    count: usize,
}

impl Problem {
    pub(super) const fn level(&self) -> Level {
        (self.finding.severity, self.count)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The finding has not lasted long enough to begin.
    Pending,
    /// The finding has begun, and was found in this round.
    Present,
    /// The finding has begun, and was not found in this round.
    Absent,
    Ended,
    /// It is unknown whether the finding has ended, because it depended on in-memory state that a
    /// restart has erased.
    Forgotten,
}

#[derive(Debug)]
pub(super) struct TrackedProblem {
    pub(super) problem: Problem,
    pub(super) state: State,
    /// Number of rounds that found the finding. 0 if it dates from before a restart.
    rounds_found: u32,
    /// Number of consecutive rounds in which the finding was absent.
    rounds_absent: u32,
    /// Whether the finding has ended before.
    is_flapping: bool,
}

#[derive(Debug, Default)]
pub(super) struct Tracker {
    pub(super) all: BTreeMap<String, TrackedProblem>,
}

impl Tracker {
    /// Resumes tracking a problem that this process reported before its restart.
    pub(super) fn resume(&mut self, id: &str, problem: &Problem) {
        let tracked = self.entry(id, problem);
        if tracked.state == State::Pending {
            tracked.state = State::Absent;
        }
    }

    fn entry(&mut self, id: &str, problem: &Problem) -> &mut TrackedProblem {
        self.all
            .entry(id.to_owned())
            .or_insert_with(|| TrackedProblem {
                problem: problem.clone(),
                state: State::Pending,
                rounds_found: 0,
                rounds_absent: 0,
                is_flapping: false,
            })
    }

    /// Returns whether `finding` begins without the usual delay. A finding about failing requests
    /// does, because the requests have already failed for a while before it appears.
    ///
    /// The delay still applies if an open alert about an outage explains the failures. The finding
    /// about the requests outlasts the outage by a few seconds, and would otherwise raise a new
    /// alert just as the outage ends.
    fn is_urgent(&self, finding: &Finding) -> bool {
        let (code, region) = (finding.code, finding.subject.region.as_deref());
        let mut open = self
            .all
            .values()
            .filter(|it| matches!(it.state, State::Present | State::Absent));
        code.is_outcome() && !open.any(|it| explains(&it.problem.finding, code, region))
    }

    /// Processes the findings of one round. A finding begins once more than `begin_after` rounds
    /// have found it. They need not be consecutive, so a finding that flaps quickly begins too.
    /// `is_hidden` says whether an absent finding may still be true.
    pub(super) fn observe(
        &mut self,
        findings: &[Finding],
        begin_after: u32,
        is_hidden: impl Fn(&Finding) -> bool,
    ) {
        let mut problems = by_id(findings);
        for (id, problem) in &problems {
            self.entry(id, problem);
        }
        let urgent = problems
            .iter()
            .filter(|(_, tracked)| self.is_urgent(&tracked.finding));
        let urgent: Vec<String> = urgent.map(|(id, _)| id.clone()).collect();
        for (id, tracked) in &mut self.all {
            let is_open = matches!(tracked.state, State::Present | State::Absent);
            if let Some(problem) = problems.remove(id) {
                (tracked.problem, tracked.rounds_found, tracked.rounds_absent) =
                    (problem, tracked.rounds_found.saturating_add(1), 0);
                let urgency_bonus_rounds = u32::from(urgent.contains(id)) * ROUNDS_PER_DELAY;
                if is_open || tracked.rounds_found + urgency_bonus_rounds > begin_after {
                    tracked.state = State::Present;
                }
            } else if is_open {
                tracked.rounds_absent = if is_hidden(&tracked.problem.finding) {
                    0
                } else {
                    tracked.rounds_absent + 1
                };
                tracked.state = State::Absent;
                if tracked.rounds_absent
                    > if tracked.is_flapping {
                        FLAP_END_ROUNDS
                    } else {
                        ROUNDS_PER_DELAY
                    }
                {
                    tracked.end();
                }
            } else {
                tracked.rounds_absent += 1;
                if tracked.rounds_absent > ROUNDS_PER_DELAY {
                    tracked.rounds_found = 0;
                }
            }
        }
        self.all
            .retain(|_, tracked| tracked.rounds_absent <= FLAP_WINDOW_ROUNDS);
    }
}

impl TrackedProblem {
    fn end(&mut self) {
        let is_erased = self.rounds_found == 0 && is_kept_in_memory(self.problem.finding.code);
        self.state = if is_erased {
            State::Forgotten
        } else {
            State::Ended
        };
        (self.rounds_found, self.rounds_absent, self.is_flapping) = (0, 0, true);
    }
}

const fn is_kept_in_memory(code: Code) -> bool {
    matches!(
        code,
        Code::DataDamaged
            | Code::DriveDamaged
            | Code::DriveSlow
            | Code::NodeSlow
            | Code::HistoryLate
            | Code::SnapshotCopyBehind
    )
}

/// Groups the findings by id. `findings` must have the most urgent first.
fn by_id(findings: &[Finding]) -> BTreeMap<String, Problem> {
    let mut problems = BTreeMap::new();
    for finding in findings {
        let first = || Problem {
            finding: finding.clone(),
            count: 0,
        };
        let problem = problems.entry(id(finding)).or_insert_with(first);
        if (1..MAX_JOINED_CAUSES).contains(&problem.count) {
            problem.finding.cause += &format!("; {}", finding.cause);
        }
        problem.count += 1;
    }
    problems
}

/// Returns the alert id of a finding. It is the same in all processes and after a restart.
fn id(finding: &Finding) -> String {
    let (code, subject) = (finding.code.to_string(), &finding.subject);
    let mut parts = vec![code.as_str()];
    parts.extend(names(subject).into_iter().flatten());
    parts.extend(
        subject
            .nodes
            .iter()
            .chain(&subject.folders)
            .map(String::as_str),
    );
    parts.join(":")
}

/// Returns the single-valued fields of a subject. From `process PID on HOST` it takes only the
/// host, which survives a restart.
pub(super) fn names(subject: &Subject) -> [Option<&str>; 5] {
    let host = subject
        .process
        .as_deref()
        .and_then(|it| it.rsplit(' ').next());
    [
        subject.region.as_deref(),
        subject.zone.as_deref(),
        subject.server.as_deref(),
        subject.worker.as_deref(),
        host,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates rounds in which the finding is found (`x`), absent (`.`) or hidden (`?`). Returns
    /// whether its alert is open afterwards.
    fn is_open_after(rounds: &str) -> bool {
        let found = [Finding::new(Severity::Warning, Code::SpaceLow, "", "", "")];
        let mut tracker = Tracker::default();
        for round in rounds.chars() {
            tracker.observe(
                &found[..usize::from(round == 'x')],
                ROUNDS_PER_DELAY,
                |_| round == '?',
            );
        }
        matches!(
            tracker.all["space-low"].state,
            State::Present | State::Absent
        )
    }

    #[test]
    fn failing_requests_are_not_delayed_twice() {
        let found = [Finding::new(
            Severity::Critical,
            Code::WritesFailing,
            "",
            "",
            "",
        )];
        let mut tracker = Tracker::default();
        tracker.observe(&found, ROUNDS_PER_DELAY, |_| false);
        assert_eq!(tracker.all["writes-failing"].state, State::Present);

        let outage = [Finding::new(
            Severity::Critical,
            Code::NoDatabaseLeader,
            "",
            "",
            "",
        )];
        let mut tracker = Tracker::default();
        tracker.observe(&outage, 0, |_| false);
        tracker.observe(&found, ROUNDS_PER_DELAY, |_| false);
        assert_eq!(tracker.all["writes-failing"].state, State::Pending);
    }

    #[test]
    fn only_lasting_changes_count() {
        for (rounds, is_open) in [
            ("xxxx", false),
            ("xxxx.....xxxx", false),
            ("xxxxx", true),
            ("x.x.x.x.x", true),
            ("xxxxx....x....", true),
            ("xxxxx??????????....", true),
            ("xxxxx.....", false),
            ("xxxxx.....xxxx", false),
            ("xxxxx.....xxxxx..........", true),
        ] {
            assert_eq!(is_open_after(rounds), is_open, "{rounds}");
        }
        assert!(!is_open_after(&format!(
            "xxxxx.....xxxxx{}",
            ".".repeat(61)
        )));
    }
}
