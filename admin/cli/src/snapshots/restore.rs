//! `snapshot restore`. The worker `history` does the work, so a restore continues if this command is interrupted.
//!
//! A restore puts a bucket or prefix back to a *point*: a snapshot, a time in the history window,
//! or the newest state that a region has in full (its *safe point*). It first takes an *undo
//! snapshot* of the present state.

use anyhow::bail;
use clap::{ArgGroup, Args};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::snapshots::changes::{DiffEntryView, Difference};
use holdfast_admin_api::snapshots::restores::{NewRestore, RestoreView};
use holdfast_admin_api::units::{count, duration};
use holdfast_model::history::point::SnapshotName;
use holdfast_model::history::snapshot::RestoreState;
use holdfast_runtime::time_left;

use super::POLL_EVERY;
use super::changes::{Listing, Totals, key_line};
use super::text::{printable, shell_quoted, time};
use crate::text::dates::now_ms;
use crate::text::progress::{Position, Progress};
use crate::{Admin, out};

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("action").required(true).args(["point", "newest_in", "status", "wait", "cancel"]),
    group = ArgGroup::new("existing").args(["status", "wait", "cancel"])
        .conflicts_with_all(["prefix", "keep_new", "old_access", "dry_run", "yes", "no_wait"]),
    override_usage = "holdfast admin snapshot restore [OPTIONS] <BUCKET> <POINT|--newest-in <REGION>>\n       \
                      holdfast admin snapshot restore <BUCKET> <--status|--wait|--cancel>"
)]
pub struct RestoreArgs {
    /// The bucket.
    bucket: String,
    /// A snapshot, the safe point in a region such as @west, or a time in the history window such as 2026-12-26T09:15:00Z.
    point: Option<String>,
    /// Restore the newest snapshot of which this region has all bytes.
    #[arg(long, value_name = "REGION")]
    newest_in: Option<String>,
    /// Only keys that begin with this.
    #[arg(long)]
    prefix: Option<String>,
    /// Keep the objects that did not exist at that point. Without this they are deleted.
    #[arg(long)]
    keep_new: bool,
    /// Restore access as it was: objects that were made private or encrypted since lose that protection.
    #[arg(long)]
    old_access: bool,
    /// List the keys that would change, and exit 0.
    #[arg(long, conflicts_with_all = ["yes", "no_wait"])]
    dry_run: bool,
    /// Start the restore. Without this, only count the keys that would change.
    #[arg(long)]
    yes: bool,
    /// Return once the restore has started.
    #[arg(long)]
    no_wait: bool,
    /// Show the bucket's newest restore.
    #[arg(long)]
    status: bool,
    /// Wait for the running restore and show its progress.
    #[arg(long)]
    wait: bool,
    /// Stop the running restore. The keys that it has restored are not changed back.
    #[arg(long)]
    cancel: bool,
}

impl Admin {
    pub(super) async fn restore_snapshot(&self, args: RestoreArgs) -> anyhow::Result<()> {
        let bucket = &args.bucket;
        if args.cancel {
            return self.show(api::CancelRestore::new(bucket), describe).await;
        }
        let restore = match self.resolve_point(&args).await? {
            None => self.fetch(api::GetRestore::new(bucket)).await?,
            Some(point) if !args.yes => return self.preview_restore(&args, &point).await,
            Some(point) => {
                // A failure to compute the warning must not prevent the restore.
                match self.planned_changes(&args, &point).await {
                    Ok(totals) => eprint!("{}", protection_warning(&totals, args.old_access)),
                    Err(error) => eprintln!(
                        "warning: could not check whether objects lose a protection: {error}"
                    ),
                }
                let new = NewRestore {
                    point,
                    prefix: args.prefix.clone().unwrap_or_default(),
                    keep_new: args.keep_new,
                    old_access: args.old_access,
                };
                self.fetch(api::StartRestore::new(bucket).with(&new))
                    .await?
            }
        };
        let is_waiting = !args.status && !args.no_wait;
        let newest = async || {
            self.poll_view(|| api::GetRestore::new(bucket).request())
                .await
        };
        report_restore(restore, is_waiting.then_some(newest), self.json).await
    }

    /// Returns the point to restore, or `None` if the command refers to an existing restore.
    async fn resolve_point(&self, args: &RestoreArgs) -> anyhow::Result<Option<String>> {
        let Some(region) = &args.newest_in else {
            return Ok(args.point.clone());
        };
        let newest = api::GetNewestSnapshotInRegion::new(&args.bucket, region);
        let snapshot = self.fetch(newest.request()).await?;
        if !self.json {
            let (name, taken) = (&snapshot.name, time(snapshot.taken_ms));
            out(&format!(
                "the newest complete snapshot in region {region} is {name}, taken {taken}\n"
            ))?;
        }
        Ok(Some(snapshot.name))
    }

    async fn planned_changes(&self, args: &RestoreArgs, point: &str) -> anyhow::Result<Totals> {
        let diff = api::ListDifferences::new(&args.bucket)
            .from(Some(point))
            .prefix(args.prefix.as_ref());
        let listing = match (args.dry_run, self.json) {
            (false, _) => Listing::Nothing,
            (true, true) => Listing::Json,
            (true, false) => Listing::Lines(planned_line),
        };
        let wanted = |entry: &DiffEntryView| entry.change != Difference::Added || !args.keep_new;
        self.scan_diff(diff, wanted, listing).await
    }

    async fn preview_restore(&self, args: &RestoreArgs, point: &str) -> anyhow::Result<()> {
        let totals = self.planned_changes(args, point).await?;
        if !self.json {
            out(&format!(
                "restoring {} to {point} would recreate {}, overwrite {} and delete {}\n",
                scope(&args.bucket, args.prefix.as_deref().unwrap_or_default()),
                count(totals.removed, "object"),
                totals.changed,
                totals.added
            ))?;
            out(&protection_warning(&totals, args.old_access))?;
        }
        if !args.dry_run {
            bail!("nothing was changed: add --yes to restore, or --dry-run to list the keys");
        }
        Ok(())
    }
}

/// Prints a restore, and fails if it skipped keys. If `newest` is given, this first waits until the
/// restore has ended. `newest` fetches the bucket's newest restore.
pub(super) async fn report_restore(
    mut restore: RestoreView,
    newest: Option<impl AsyncFn() -> anyhow::Result<RestoreView>>,
    json: bool,
) -> anyhow::Result<()> {
    if let Some(newest) = &newest {
        restore = await_restore(restore, newest, json).await?;
    }
    out(&if json {
        serde_json::to_string(&restore)? + "\n"
    } else {
        describe(&restore)
    })?;
    match restore.state {
        RestoreState::Cancelled if newest.is_some() => bail!("the restore was cancelled"),
        RestoreState::Done if restore.skipped > 0 => {
            bail!("the restore skipped {}", count(restore.skipped, "key"))
        }
        _ => Ok(()),
    }
}

async fn await_restore(
    mut restore: RestoreView,
    newest: impl AsyncFn() -> anyhow::Result<RestoreView>,
    json: bool,
) -> anyhow::Result<RestoreView> {
    let undo = restore.undo_snapshot.clone();
    if restore.state == RestoreState::Running && !json {
        let command = command(&restore);
        eprintln!(
            "The restore continues if you interrupt this command. To stop it: {command} --cancel"
        );
    }
    let progress = Progress::start(json, "counting changes");
    while restore.state == RestoreState::Running {
        if let Some(total) = restore.changes_total {
            progress.set(Position::new("restoring", restore.changes_done, total));
        }
        tokio::time::sleep(POLL_EVERY).await;
        restore = newest().await?;
        if restore.undo_snapshot != undo {
            bail!(
                "the restore has ended and another has started, so its result is unknown. The point {undo} has the \
                 state before it"
            );
        }
    }
    Ok(restore)
}

/// Returns the start of the command that follows, cancels or undoes a restore.
fn command(restore: &RestoreView) -> String {
    match restore.is_s3_request {
        true => format!("holdfast history restore {}", url(restore)),
        false => format!("holdfast admin snapshot restore {}", restore.bucket),
    }
}

fn url(restore: &RestoreView) -> String {
    shell_quoted(&format!("s3://{}/{}", restore.bucket, restore.prefix))
}

/// Formats a warning about objects whose tags, encryption or ACL changed since the point. It is
/// empty if there are none.
fn protection_warning(totals: &Totals, old_access: bool) -> String {
    let objects = count(totals.protected, "object");
    let effect = match old_access {
        _ if totals.protected == 0 => return String::new(),
        true => "The restore undoes that, which can give access to users who are denied it now",
        false => {
            "The restore gives no access that an object's tags or ACL refuse now, and \
             skips objects that were encrypted since; --old-access restores those too"
        }
    };
    format!("warning: the tags, encryption or ACL of {objects} changed since. {effect}\n")
}

/// Formats the action that a restore takes for one key. The diff goes from the point to the
/// present, and a restore reverses it.
fn planned_line(entry: &DiffEntryView) -> String {
    let action = match entry.change {
        Difference::Added => "delete",
        Difference::Changed | Difference::Removed => "restore",
    };
    let size = entry.from.as_ref().or(entry.to.as_ref()).map(|it| it.size);
    let line = key_line(action, size.unwrap_or(0), &entry.key);
    match entry.protections.as_slice() {
        [] => line,
        lost => format!(
            "{line}  warning: the old state lacks its current {}\n",
            lost.join(" and ")
        ),
    }
}

fn scope(bucket: &str, prefix: &str) -> String {
    match prefix {
        "" => format!("bucket {bucket}"),
        _ => format!("prefix {} of bucket {bucket}", shell_quoted(prefix)),
    }
}

fn describe(restore: &RestoreView) -> String {
    let (command, undo) = (command(restore), &restore.undo_snapshot);
    let what = match (restore.is_s3_request, restore.point.as_str()) {
        (true, "") => format!("the deleted files of {}", url(restore)),
        (true, point) => format!("{} to {point}", url(restore)),
        (false, point) => format!("{} to {point}", scope(&restore.bucket, &restore.prefix)),
    };
    let state = match restore.state {
        RestoreState::Running => format!("running, {}", position(restore, now_ms())),
        RestoreState::Done => "done".to_owned(),
        RestoreState::Cancelled => "cancelled".to_owned(),
    };
    let mut text = format!(
        "restore of {what}, started {}: {state}\n{} restored, {} deleted, {} skipped\n",
        time(restore.started_ms),
        restore.restored,
        restore.deleted,
        restore.skipped
    );
    for skipped in &restore.skipped_keys {
        text += &format!(
            "  skipped {}: {}\n",
            printable(&skipped.key),
            skipped.reason
        );
    }
    let unlisted = restore
        .skipped
        .saturating_sub(restore.skipped_keys.len() as u64);
    if unlisted > 0 {
        text += &format!("  and {unlisted} more\n");
    }
    if restore.state == RestoreState::Running {
        text += &format!("To follow it: {command} --wait\n");
    }
    let point = match restore.prefix.as_str() {
        _ if restore.is_s3_request => format!("--to {undo}"),
        "" => undo.clone(),
        prefix => format!("{undo} --prefix={}", shell_quoted(prefix)),
    };
    text += &format!("To undo it: {command} {point} --yes\n");
    if SnapshotName::parse(undo).is_ok() {
        text += &format!("Snapshot {undo} keeps the replaced objects until you delete it.\n");
    }
    text
}

/// Formats the progress, such as `25 %, about 3 min left`.
fn position(restore: &RestoreView, now_ms: u64) -> String {
    let Some(total) = restore.changes_total else {
        return "counting changes".to_owned();
    };
    let done = restore.changes_done.min(total);
    let elapsed = std::time::Duration::from_millis(now_ms.saturating_sub(restore.started_ms));
    let Some(left) = time_left(elapsed, done, total - done) else {
        return "0 %".to_owned();
    };
    format!(
        "{} %, about {} left",
        done * 100 / total,
        duration(left.as_secs())
    )
}

#[cfg(test)]
mod tests {

    use holdfast_admin_api::snapshots::restores::SkippedKeyView;

    use super::*;

    fn restore() -> RestoreView {
        RestoreView {
            bucket: "films".to_owned(),
            point: "v1".to_owned(),
            prefix: "raw cuts/".to_owned(),
            is_s3_request: false,
            keep_new: true,
            undo_snapshot: "undo-1".to_owned(),
            state: RestoreState::Done,
            started_ms: 0,
            ended_ms: None,
            changes_total: Some(400),
            changes_done: 100,
            restored: 5,
            deleted: 0,
            skipped: 3,
            skipped_keys: vec![SkippedKeyView {
                key: "a\nb".to_owned(),
                reason: "it is locked".to_owned(),
            }],
        }
    }

    #[test]
    fn report_lists_skipped_keys_and_the_undo_command() {
        let text = describe(&restore());
        assert!(
            text.contains("  skipped a\\nb: it is locked\n  and 2 more\n"),
            "{text}"
        );
        assert!(
            text.contains("restore films undo-1 --prefix='raw cuts/' --yes\n"),
            "{text}"
        );
    }

    #[test]
    fn time_left_is_estimated_from_the_rate_so_far() {
        assert_eq!(position(&restore(), 60_000), "25 %, about 3 min left");
    }
}
