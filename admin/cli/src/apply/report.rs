//! The output of an `apply` run: each change as it is made, then the remaining differences. JSON
//! output is printed once, at the end.

use anyhow::bail;
use holdfast_admin_api::units::count;
use serde::Serialize;

use super::plan::{Change, Difference, Plan, Remark};
use crate::out;

/// The exit code of `--check` if the store differs from its file. An error exits with 1, and an
/// invalid command line with 2.
const EXIT_DRIFT: i32 = 3;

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
    /// With `--check`: the principals and rights that the file does not declare.
    #[serde(skip_serializing_if = "Option::is_none")]
    undeclared: Option<Vec<Remark>>,
}

#[derive(Debug, Serialize)]
struct ChangeView {
    what: String,
    /// `planned`, `done`, `too-early` or `failed`.
    state: &'static str,
    reason: Option<String>,
    deletes_data: bool,
    settings: Vec<Difference>,
}

impl ChangeView {
    fn new(change: Change, state: &'static str, reason: Option<String>) -> Self {
        Self {
            what: change.description,
            state,
            reason,
            deletes_data: change.differences.iter().any(|it| !it.deletes.is_empty()),
            settings: change.differences,
        }
    }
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
    pub(super) fn was_attempted(&self, change: &Change) -> bool {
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
        let line = match &outcome {
            Outcome::Done => format!("{description}: done"),
            Outcome::TooEarly(reason) => format!("{description}: not yet: {reason}"),
            Outcome::Failed(reason) | Outcome::Unavailable(reason) => {
                format!("{description}: FAILED: {reason}")
            }
        };
        self.print_change(&line, &change)?;
        self.changes.push((change, outcome));
        Ok(())
    }

    fn print_line(&self, line: &str) -> anyhow::Result<()> {
        if self.is_json {
            return Ok(());
        }
        out(&format!("{line}\n"))
    }

    fn print_change(&self, line: &str, change: &Change) -> anyhow::Result<()> {
        let details = String::from_iter(change.differences.iter().map(Difference::text));
        self.print_line(format!("{line}\n{details}").trim_end())
    }

    /// Prints the differences from the file that remain.
    fn print_plan(&self, final_plan: &Plan) -> anyhow::Result<()> {
        for change in final_plan.changes.iter().filter(|_| self.is_dry_run) {
            self.print_change(&format!("would {}", change.description), change)?;
        }
        for Remark { what, reason } in &final_plan.left {
            self.print_line(&format!("not changed: {what}: {reason}"))?;
        }
        for Remark { what, reason } in &final_plan.problems {
            self.print_line(&format!("! {what}: {reason}"))?;
        }
        Ok(())
    }

    /// Prints the result of `--check`, and exits with [`EXIT_DRIFT`] if it found any difference.
    pub(super) fn finish_check(self, plan: Plan, undeclared: Vec<Remark>) -> anyhow::Result<()> {
        self.print_plan(&plan)?;
        for Remark { what, reason } in &undeclared {
            self.print_line(&format!("undeclared: {what}: {reason}"))?;
        }
        let found = plan.changes.len() + plan.left.len() + plan.problems.len() + undeclared.len();
        self.print_line(&match found {
            0 => "the store matches the file".to_owned(),
            _ => format!(
                "{} from the file. `apply --yes` makes the listed changes. Remove undeclared items, \
                 declare them, or list them under `accept` in [check]",
                count(found as u64, "difference")
            ),
        })?;
        self.print_json(plan, Some(undeclared))?;
        match found {
            0 => Ok(()),
            _ => std::process::exit(EXIT_DRIFT),
        }
    }

    /// Prints the summary. `final_plan` is the final plan, which lists the remaining differences from the
    /// file.
    pub(super) fn finish(mut self, final_plan: Plan) -> anyhow::Result<()> {
        self.print_plan(&final_plan)?;
        // A failed change counts as done if the final plan no longer needs it. That happens when a
        // request was repeated after a lost response, or when another client made the same change.
        let has_failed = |outcome: &Outcome| matches!(outcome, Outcome::Failed(_));
        let is_pending = |change: &Change| {
            final_plan
                .changes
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
        let failed = failed + final_plan.problems.len();
        let is_idle = self.changes.is_empty() && final_plan.changes.is_empty();
        if is_idle && failed == 0 {
            self.print_line(match final_plan.left.is_empty() {
                true => "nothing to do: the store matches the file",
                false => "nothing else to do",
            })?;
        }
        self.print_json(final_plan, None)?;
        match failed {
            0 => Ok(()),
            1 => bail!("one item could not be applied: see above"),
            _ => bail!("{failed} items could not be applied: see above"),
        }
    }

    fn print_json(self, final_plan: Plan, undeclared: Option<Vec<Remark>>) -> anyhow::Result<()> {
        if !self.is_json {
            return Ok(());
        }
        let tried = self.changes.into_iter().map(|(change, outcome)| {
            let (state, reason) = match outcome {
                Outcome::Done => ("done", None),
                Outcome::TooEarly(reason) => ("too-early", Some(reason)),
                Outcome::Failed(reason) | Outcome::Unavailable(reason) => ("failed", Some(reason)),
            };
            ChangeView::new(change, state, reason)
        });
        let planned = final_plan.changes.into_iter().filter(|_| self.is_dry_run);
        let planned = planned.map(|change| ChangeView::new(change, "planned", None));
        let view = View {
            dry_run: self.is_dry_run,
            changes: tried.chain(planned).collect(),
            left: final_plan.left,
            problems: final_plan.problems,
            undeclared,
        };
        out(&format!("{}\n", serde_json::to_string(&view)?))
    }
}
