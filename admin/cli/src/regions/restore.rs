//! `holdfast admin replication restore`: brings objects back after the loss of a region.
//!
//! First come the fallbacks, which may be newer than a safe point, and then each bucket's `loss-TIME` snapshots, the newest first
//! and up to one that has no lost object.
//! Both go a page at a time, so the command can be interrupted and repeated.

use std::fmt::Write as _;

use anyhow::bail;
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::regions::safe_points::{LossPointView, RecoveryRequest};
use holdfast_model::point::time_text;
use serde::Serialize;

use crate::Admin;
use crate::progress::{Position, Progress};

/// Keys of one bucket that a dry run lists for people.
const KEYS_SHOWN: usize = 100;

/// Regions that were given up within this time count as one loss. An older snapshot would revive every key deleted since.
const ONE_LOSS_MS: u64 = 24 * 3_600_000;

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Only the objects of this bucket.
    #[arg(long, value_name = "NAME")]
    bucket: Option<String>,
    /// Also bring back the keys that were deleted after the bucket's safe point.
    #[arg(long)]
    undelete: bool,
    /// Undelete only the keys that begin with this.
    #[arg(long, requires = "undelete")]
    prefix: Option<String>,
    /// List what the safe points would bring back, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// The output of `--json`.
#[derive(Debug, Default, Serialize)]
struct Restored {
    restored: u64,
    failed: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    points: Vec<FromPoint>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    of_earlier_losses: Vec<LossPointView>,
}

#[derive(Debug, Serialize)]
struct FromPoint {
    #[serde(flatten)]
    point: LossPointView,
    restored: u64,
    undeleted: u64,
    left_deleted: u64,
    /// With `--dry-run`.
    keys: Vec<String>,
}

impl Admin {
    pub(super) async fn restore(&self, args: RestoreArgs) -> anyhow::Result<()> {
        let progress = Progress::start(self.json, "restoring objects");
        let mut all = Restored::default();
        let mut fallbacks =
            (!args.dry_run).then(|| api::RestoreLostObjects::new().bucket(args.bucket.clone()));
        while let Some(request) = fallbacks {
            let page = self.fetch(request.request()).await?;
            all.restored += page.restored;
            all.failed.extend(page.failed);
            progress.set(Position::new("restoring objects", all.restored, 0));
            fallbacks = page.next.map(|next| request.after(Some(next)));
        }
        let mut points = self.fetch(api::GetReplication::new()).await?.loss_points;
        points.retain(|it| {
            args.bucket
                .as_ref()
                .is_none_or(|bucket| *bucket == it.bucket)
        });
        let last_loss_ms = points.iter().map(|it| it.named_ms).max().unwrap_or(0);
        points.sort_by(|a, b| (&a.bucket, b.taken_ms).cmp(&(&b.bucket, a.taken_ms)));
        for point in points {
            // A slower region's point would also revive what was deleted before the newer one.
            let is_whole = |it: &FromPoint| it.point.bucket == point.bucket && it.point.lost == 0;
            match point.named_ms + ONE_LOSS_MS >= last_loss_ms && !all.points.iter().any(is_whole) {
                true => self.recover(point, &args, &mut all, &progress).await?,
                false => all.of_earlier_losses.push(point),
            }
        }
        progress.stop();
        self.print_value(&all, |all| describe(all, &args))?;
        if !all.failed.is_empty() {
            bail!("{} objects could not be restored", all.failed.len());
        }
        if args.undelete && all.points.is_empty() {
            bail!(
                "no key was undeleted, because no loss has left a snapshot here. While a region is only down, fork the \
                 safe point instead: `holdfast admin fork create BUCKET @REGION NEW-BUCKET`"
            );
        }
        Ok(())
    }

    async fn recover(
        &self,
        point: LossPointView,
        args: &RestoreArgs,
        all: &mut Restored,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        let body = RecoveryRequest {
            snapshot: point.snapshot.clone(),
            undelete: args.undelete,
            prefix: args.prefix.clone().unwrap_or_default(),
            dry_run: args.dry_run,
        };
        let mut done = FromPoint {
            point,
            restored: 0,
            undeleted: 0,
            left_deleted: 0,
            keys: Vec::new(),
        };
        let mut after = None;
        loop {
            let bucket = &done.point.bucket;
            let page = self
                .fetch(api::RecoverObjects::new(bucket).after(after).with(&body))
                .await?;
            done.restored += page.restored.len() as u64;
            done.undeleted += page.undeleted.len() as u64;
            done.left_deleted += page.left_deleted;
            all.failed.extend(
                page.failed
                    .iter()
                    .map(|it| format!("{bucket}/{}: {}", it.key, it.reason)),
            );
            done.keys.extend(
                page.restored
                    .into_iter()
                    .chain(page.undeleted)
                    .filter(|_| args.dry_run),
            );
            let restored = if args.dry_run { 0 } else { done.restored };
            progress.set(Position::new(
                "restoring objects",
                all.restored + restored + done.undeleted,
                0,
            ));
            after = page.next;
            if after.is_none() {
                all.restored += restored;
                all.points.push(done);
                return Ok(());
            }
        }
    }
}

fn describe(all: &Restored, args: &RestoreArgs) -> String {
    let mut lines = vec![match args.dry_run {
        true => "dry run: nothing was changed".to_owned(),
        false => format!("restored the previous version of {} objects", all.restored),
    }];
    lines.extend(
        all.failed
            .iter()
            .map(|it| format!("not restored: {}", it.escape_debug())),
    );
    let unused = |it: &LossPointView| {
        format!(
            "bucket {}: snapshot {} is of an earlier loss or older than a whole one, and was not used",
            it.bucket, it.snapshot
        )
    };
    lines.extend(all.of_earlier_losses.iter().map(unused));
    lines.join("\n") + "\n" + &String::from_iter(all.points.iter().map(|it| of_point(it, args)))
}

fn of_point(done: &FromPoint, args: &RestoreArgs) -> String {
    let LossPointView {
        bucket, snapshot, ..
    } = &done.point;
    let time = time_text(done.point.taken_ms);
    let verb = if args.dry_run {
        "would bring"
    } else {
        "brought"
    };
    let mut text = format!(
        "bucket {bucket}: snapshot {snapshot}, the state of {time}, {verb} back {} lost objects and {} deleted keys\n",
        done.restored, done.undeleted
    );
    for key in done.keys.iter().take(KEYS_SHOWN) {
        let _infallible = writeln!(text, "  {}", key.escape_debug());
    }
    if done.keys.len() > KEYS_SHOWN {
        text += "  and more: `--json` lists all\n";
    }
    if done.left_deleted > 0 {
        let _infallible = writeln!(
            text,
            "  {} keys that were deleted after it stay deleted. To list them: `holdfast admin replication restore \
             --bucket {bucket} --undelete --dry-run`",
            done.left_deleted
        );
    }
    if done.point.lost > 0 {
        let _infallible = writeln!(
            text,
            "  {} of its own objects are lost, so a table may not be whole in it",
            done.point.lost
        );
    }
    text + &format!(
        "  To return a table or a group to that moment: `holdfast admin snapshot restore {bucket} {snapshot} --prefix PREFIX`\n  \
         To get that moment as a new bucket: `holdfast admin fork create {bucket} {snapshot} NEW-BUCKET`\n"
    )
}
