//! The output of an `apply` run: each change as it is made, then the remaining differences. JSON
//! output is printed once, at the end.

use anyhow::bail;
use serde::Serialize;

use super::plan::{Change, Plan, Remark};
use crate::out;

/// The result of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    Done,
    /// The change failed temporarily and can be retried.
    Unavailable(String),
    /// The change must wait for background work to finish.
    TooEarly(String),
    Failed(String),
}

pub(super) struct Report {
    is_json: bool,
    is_dry_run: bool,
    changes: Vec<(Change, Outcome)>,
}

/// The JSON form of the report.
#[derive(Debug, Serialize)]
struct View {
    dry_run: bool,
    changes: Vec<ChangeView>,
    /// Differences from the file that were deliberately left unchanged.
    left: Vec<Remark>,
    /// Differences from the file that only an operator can resolve.
    problems: Vec<Remark>,
}

#[derive(Debug, Serialize)]
struct ChangeView {
    what: String,
    /// `planned`, `done`, `too-early` or `failed`.
    state: &'static str,
    reason: Option<String>,
}

impl Report {
    pub(super) fn new(is_json: bool, is_dry_run: bool) -> Self {
        Self {
            is_json,
            is_dry_run,
            changes: Vec::new(),
        }
    }

    /// Returns whether `change` was already attempted.
    pub(super) fn has(&self, change: &Change) -> bool {
        self.changes
            .iter()
            .any(|(it, _)| it.description == change.description)
    }

    pub(super) fn has_failed(&self, change: &Change) -> bool {
        let mut tried = self
            .changes
            .iter()
            .filter(|it| it.0.description == change.description);
        tried.any(|it| matches!(it.1, Outcome::Failed(_)))
    }

    pub(super) fn add(&mut self, change: Change, outcome: Outcome) -> anyhow::Result<()> {
        let description = &change.description;
        self.print_line(&match &outcome {
            Outcome::Done => format!("{description}: done"),
            Outcome::TooEarly(reason) => format!("{description}: not yet: {reason}"),
            Outcome::Failed(reason) | Outcome::Unavailable(reason) => {
                format!("{description}: FAILED: {reason}")
            }
        })?;
        self.changes.push((change, outcome));
        Ok(())
    }

    fn print_line(&self, line: &str) -> anyhow::Result<()> {
        if self.is_json {
            return Ok(());
        }
        out(&format!("{line}\n"))
    }

    /// Prints the summary. `last` is the final plan, which lists the remaining differences from the
    /// file.
    pub(super) fn finish(mut self, last: Plan) -> anyhow::Result<()> {
        if self.is_dry_run {
            for change in &last.changes {
                self.print_line(&format!("would {}{}", change.description, change.follow_up))?;
            }
        }
        for Remark { what, reason } in &last.left {
            self.print_line(&format!("not changed: {what}: {reason}"))?;
        }
        for Remark { what, reason } in &last.problems {
            self.print_line(&format!("! {what}: {reason}"))?;
        }
        // A failed change counts as done if the final plan no longer needs it. That happens when a
        // request was repeated after a lost response, or when another client made the same change.
        let has_failed = |outcome: &Outcome| matches!(outcome, Outcome::Failed(_));
        let is_pending = |change: &Change| {
            last.changes
                .iter()
                .any(|it| it.description == change.description)
        };
        let mut changes = std::mem::take(&mut self.changes);
        for (change, outcome) in changes.iter_mut().filter(|(it, _)| !is_pending(it)) {
            if has_failed(outcome) {
                self.print_line(&format!("{}: done after all", change.description))?;
            }
            *outcome = Outcome::Done;
        }
        self.changes = changes;
        let failed = self.changes.iter().filter(|(_, it)| has_failed(it)).count();
        let failed = failed + last.problems.len();
        let is_idle = self.changes.is_empty() && last.changes.is_empty();
        if is_idle && failed == 0 {
            self.print_line(match last.left.is_empty() {
                true => "nothing to do: the store matches the file",
                false => "nothing else to do",
            })?;
        }
        if self.is_json {
            out(&format!("{}\n", serde_json::to_string(&self.view(last))?))?;
        }
        match failed {
            0 => Ok(()),
            1 => bail!("one item could not be applied: see above"),
            _ => bail!("{failed} items could not be applied: see above"),
        }
    }

    fn view(self, last: Plan) -> View {
        let tried = self.changes.into_iter().map(|(change, outcome)| {
            let (state, reason) = match outcome {
                Outcome::Done => ("done", None),
                Outcome::TooEarly(reason) => ("too-early", Some(reason)),
                Outcome::Failed(reason) | Outcome::Unavailable(reason) => ("failed", Some(reason)),
            };
            ChangeView {
                what: change.description,
                state,
                reason,
            }
        });
        let planned = last.changes.into_iter().filter(|_| self.is_dry_run);
        let planned = planned.map(|change| ChangeView {
            what: change.description + &change.follow_up,
            state: "planned",
            reason: None,
        });
        View {
            dry_run: self.is_dry_run,
            changes: tried.chain(planned).collect(),
            left: last.left,
            problems: last.problems,
        }
    }
}
