//! Findings about a database that has lost rows, so that it lacks records of data on the drives.
//! This module also replaces the advice of other findings, where following it would destroy a more
//! complete state of the metadata.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A *restore point* is a state of the metadata from before the database lost rows.
//! The journal on the drives keeps it, so that it can be recovered. A [`Hold`] is the reason why
//! the metadata refuses writes or all requests until the operator chooses a state.

use std::collections::BTreeSet;

use holdfast_admin_api::findings::Severity::{Critical, Warning};
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_metadata::recovery::restore_points::{Cause, Hold, RestorePoint};
use holdfast_metadata::recovery::row_journal::rfc3339;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Drive;

use crate::findings::facts::Facts;

const RUNBOOK: &str = "The runbook \"A lost database\" has the command's other options, and the steps to restore its file.";

/// The evidence that the database has lost rows.
#[derive(Debug, Clone, Default)]
pub(crate) struct LossEvidence {
    points: Vec<RestorePoint>,
    /// The region and name of each restore point with missing journal files. See
    /// [`Metadata::incomplete_restore_points`].
    incomplete: BTreeSet<(String, String)>,
    hold: Option<Hold>,
    /// If the database is empty: a storage node whose drives have held data, which shows that the
    /// store is not new.
    used_node: Option<String>,
}

impl LossEvidence {
    pub(crate) async fn read(metadata: &Metadata) -> Result<Self, MetadataError> {
        let mut losses = Self {
            points: metadata.restore_points().await?,
            ..Self::default()
        };
        if metadata.hold().is_some() || losses.points.iter().any(|it| it.is_open) {
            (losses.hold, losses.used_node) =
                tokio::try_join!(metadata.current_hold(), metadata.used_node())?;
        }
        if !losses.points.is_empty() {
            losses.incomplete = metadata.incomplete_restore_points().await?;
        }
        Ok(losses)
    }
}

impl Facts {
    pub(crate) fn restore_points(&self) -> &[RestorePoint] {
        self.records.as_ref().map_or(&[], |it| &it.losses.points)
    }
}

/// Adds the findings about lost rows to `findings`, and corrects the advice of the others.
pub(crate) fn amend(facts: &Facts, findings: &mut Vec<Finding>) {
    let Ok(losses) = facts.records.as_ref().map(|it| &it.losses) else {
        return;
    };
    let is_unwritable = |code| matches!(code, Code::WritesUnavailable | Code::PolicyUnwritable);
    if let Some(node) = &losses.used_node {
        findings.retain(|it| !is_unwritable(it.code));
        findings.insert(0, empty_database(node));
    }
    findings.extend(incomplete_points(facts, losses));
    let is_full = facts.drives.iter().any(Drive::is_full);
    for finding in findings {
        if finding.code == Code::ReconcilePending {
            if losses.hold == Some(Hold::Promoted) {
                explain_promotion(finding);
            }
            recommend_restore_point(losses, finding);
        } else if !losses.points.is_empty()
            && (finding.code == Code::SpaceLow || is_full && is_unwritable(finding.code))
        {
            finding.next_step += " Deleting objects frees no space until all restore points have expired or been released: \
                                  `holdfast admin metadata restore-point list` shows them.";
        }
    }
}

/// Reports a restore point that is incomplete in every region. One region's drives are enough to
/// recover a point.
fn incomplete_points(facts: &Facts, losses: &LossEvidence) -> Option<Finding> {
    let regions = BTreeSet::from_iter(facts.drives.iter().map(|it| it.region.to_string()));
    let name = losses.points.iter().map(RestorePoint::name).find(|name| {
        let lacks = |region: &String| losses.incomplete.contains(&(region.clone(), name.clone()));
        !regions.is_empty() && regions.iter().all(lacks)
    })?;
    Some(Finding::new(
        Warning,
        Code::RestorePointIncomplete,
        format!("journal files of restore point {name} are lost or offline"),
        "The online drives can't recover that state. No space is freed while the point is kept.",
        format!(
            "Bring offline drives and nodes back. If the files are lost, and you have no backup or recovered file of that \
             state, free the space with `holdfast admin metadata restore-point release {name}`."
        ),
    ))
}

fn empty_database(node: &str) -> Finding {
    Finding::new(
        Critical,
        Code::DatabaseEmpty,
        format!("the database is empty, but the drives of node {node} have been used"),
        "All S3 requests get 503, so that no client takes the store for empty. The data on the drives is not affected.",
        format!(
            "Do not empty any drive. Check the database's URL. If the database was lost, rebuild it with `holdfast admin \
             metadata recover-backup --to FILE`. {RUNBOOK}"
        ),
    )
}

fn explain_promotion(finding: &mut Finding) {
    Hold::Promoted.reason().clone_into(&mut finding.cause);
    "All S3 requests get 503 until you accept the loss. No data is deleted from the drives."
        .clone_into(&mut finding.risk);
    "If the former leader can return, see \"A standby that was promoted too early\" in the manual. Otherwise run \
     `holdfast admin metadata reconcile`, which only compares the database with the drives, and read its report."
        .clone_into(&mut finding.next_step);
}

/// Rewrites the finding `ReconcilePending`, so that it names the best restore point to recover.
/// Only *open* points count: the operator has yet to choose between such a point and the database.
fn recommend_restore_point(losses: &LossEvidence, finding: &mut Finding) {
    let open = losses.points.iter().filter(|it| it.is_open);
    let Some(point) = open.min_by_key(|it| {
        (
            it.cause == Cause::Replaced,
            !it.cause.needs_explicit_discard(),
        )
    }) else {
        return;
    };
    let (name, time) = (point.name(), rfc3339(point.taken_ms));
    let state = match point.cause {
        Cause::Replaced => {
            finding.risk +=
                &format!(" The replaced state of {time} is kept as restore point {name}.");
            return;
        }
        Cause::Truncated => "the state before that",
        Cause::Drill => "a state with those rows",
        Cause::Rollback | Cause::OldDatabase => "a newer state",
    };
    let writes = match losses.hold {
        Some(Hold::Promoted) => "All S3 requests get 503 until you choose a state.",
        Some(_) => "Writes get 503 until you choose a state.",
        None => "Writes continue, and are not part of the restore point.",
    };
    finding.cause = format!(
        "{}, and the drives hold {state}: restore point {name}, with everything up to {time}",
        point.cause.text()
    );
    finding.risk = format!(
        "Objects may be missing from reads and listings, so stop clients that mirror deletions. {writes} No data is deleted from the drives."
    );
    finding.next_step = format!(
        "Recover that state with `holdfast admin metadata recover-backup --point {name} --to FILE`. {RUNBOOK} To give it up \
         instead, run `holdfast admin metadata reconcile` and read its report. `holdfast admin metadata restore-point list` shows all points."
    );
}
