//! `holdfast admin replication restore`: restores objects after the loss of a region.
//!
//! The server chooses the object to restore for each key. The keys of each bucket's `loss-TIME`
//! snapshots come first, then all other lost objects. Both passes work a page at a time, so the
//! command can be interrupted and repeated.
//!
//! A *safe point* is the newest automatic snapshot of a bucket of which a region has every object.
//! When a region is given up, the safe point is kept as a snapshot named `loss-TIME`: a *loss
//! point*. A *fallback* is the previous version of an overwritten key, kept until the new version
//! has reached every region. To *undelete* is to bring back a key that was deleted after the loss
//! point.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use anyhow::bail;
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::regions::safe_points::{
    LossPointView, RecoveryRequest, ReturnedObjectView,
};
use holdfast_model::history::point::time_text;
use serde::Serialize;

use crate::Admin;
use crate::text::progress::{Position, Progress};

/// Maximum number of objects in the text output.
const OBJECTS_SHOWN: usize = 100;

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
    /// Restore access as it was: objects return without the later ACL, tags and encryption of their keys.
    #[arg(long)]
    old_access: bool,
    /// List the objects that would come back, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// The output of `--json`. For a dry run, it describes what the real run would do.
#[derive(Debug, Default, Serialize)]
struct RestoreReport {
    restored: u64,
    /// The restored and undeleted objects, by bucket and key.
    objects: Vec<ReturnedObjectView>,
    failed: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    points: Vec<PointReport>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    of_earlier_losses: Vec<LossPointView>,
    /// The buckets and keys that a dry run has counted. A dry run restores nothing, so later passes
    /// find these keys again and must skip them.
    #[serde(skip)]
    counted: BTreeSet<(String, String)>,
}

#[derive(Debug, Serialize)]
struct PointReport {
    #[serde(flatten)]
    point: LossPointView,
    restored: u64,
    undeleted: u64,
    left_deleted: u64,
    /// Filled only with `--dry-run`.
    keys: Vec<String>,
}

impl RestoreArgs {
    fn includes(&self, bucket: &str) -> bool {
        self.bucket.as_ref().is_none_or(|it| it == bucket)
    }
}

impl RestoreReport {
    fn is_new(&self, bucket: &str, key: &str) -> bool {
        !self.counted.contains(&(bucket.to_owned(), key.to_owned()))
    }

    fn position(&self) -> Position {
        Position::new("restoring objects", self.objects.len() as u64, 0)
    }
}

impl Admin {
    pub(super) async fn restore(&self, args: RestoreArgs) -> anyhow::Result<()> {
        if let Some(bucket) = &args.bucket {
            self.find_bucket(bucket).await?;
        }
        let mut points = self.fetch(api::GetReplication::new()).await?.loss_points;
        points.retain(|it| args.includes(&it.bucket));
        points.sort_by(|a, b| (&a.bucket, b.taken_ms).cmp(&(&b.bucket, a.taken_ms)));
        let progress = Progress::start(self.json, "restoring objects");
        let mut report = RestoreReport::default();
        for point in points {
            match point.is_used {
                true => {
                    self.restore_from_point(point, &args, &mut report, &progress)
                        .await?
                }
                false => report.of_earlier_losses.push(point),
            }
        }
        match args.dry_run {
            true => self.preview_others(&args, &mut report, &progress).await?,
            false => self.restore_others(&args, &mut report, &progress).await?,
        }
        progress.stop();
        report.objects.sort();
        self.print_value(&report, |report| describe(report, &args))?;
        if !report.failed.is_empty() {
            bail!("{} objects could not be restored", report.failed.len());
        }
        if args.undelete && report.points.is_empty() {
            bail!(
                "no key was undeleted, because the last loss has left no snapshot here. While a region is only down, fork \
                 the safe point instead: `holdfast admin fork create BUCKET @REGION NEW-BUCKET`"
            );
        }
        Ok(())
    }

    async fn restore_others(
        &self,
        args: &RestoreArgs,
        report: &mut RestoreReport,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        let first = api::RestoreLostObjects::new().bucket(args.bucket.clone());
        let mut next = Some(first.old_access(args.old_access.then_some("true")));
        while let Some(request) = next {
            let page = self.fetch(request.request()).await?;
            report.restored += page.restored;
            report.objects.extend(page.objects);
            report.failed.extend(page.failed);
            progress.set(report.position());
            next = page.next.map(|it| request.after(Some(it)));
        }
        // A key that could not be restored from a snapshot fails again in this pass and is then
        // listed twice. Remove the duplicates.
        report.failed.sort();
        report.failed.dedup();
        Ok(())
    }

    /// Previews the restore of the lost objects that no loss point covers. The server's list of
    /// lost objects names the surviving fallback of each.
    async fn preview_others(
        &self,
        args: &RestoreArgs,
        report: &mut RestoreReport,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        let mut next = Some(api::ListLostVersions::new());
        while let Some(request) = next {
            let page = self.fetch(request.request()).await?;
            for lost in page.versions {
                if let Some(written_ms) = lost.fallback_ms
                    && args.includes(&lost.bucket)
                    && report.is_new(&lost.bucket, &lost.key)
                {
                    report.restored += 1;
                    report.objects.push(ReturnedObjectView {
                        bucket: lost.bucket,
                        key: lost.key,
                        written_ms,
                    });
                }
            }
            progress.set(report.position());
            next = page.next.map(|it| request.after(Some(it)));
        }
        Ok(())
    }

    async fn restore_from_point(
        &self,
        point: LossPointView,
        args: &RestoreArgs,
        overall_report: &mut RestoreReport,
        progress: &Progress,
    ) -> anyhow::Result<()> {
        let body = RecoveryRequest {
            snapshot: point.snapshot.clone(),
            undelete: args.undelete,
            prefix: args.prefix.clone().unwrap_or_default(),
            dry_run: args.dry_run,
            old_access: args.old_access,
        };
        let mut report = PointReport {
            point,
            restored: 0,
            undeleted: 0,
            left_deleted: 0,
            keys: Vec::new(),
        };
        let mut after = None;
        loop {
            let bucket = &report.point.bucket;
            let mut page = self
                .fetch(api::RecoverObjects::new(bucket).after(after).with(&body))
                .await?;
            page.restored
                .retain(|key| overall_report.is_new(bucket, key));
            page.undeleted
                .retain(|key| overall_report.is_new(bucket, key));
            page.objects
                .retain(|it| overall_report.is_new(bucket, &it.key));
            overall_report.objects.extend(page.objects);
            report.restored += page.restored.len() as u64;
            report.undeleted += page.undeleted.len() as u64;
            report.left_deleted += page.left_deleted;
            overall_report.failed.extend(
                page.failed
                    .iter()
                    .map(|it| format!("{bucket}/{}: {}", it.key, it.reason)),
            );
            report.keys.extend(
                page.restored
                    .into_iter()
                    .chain(page.undeleted)
                    .filter(|_| args.dry_run),
            );
            progress.set(overall_report.position());
            after = page.next;
            if after.is_none() {
                overall_report.restored += report.restored;
                let counted = report.keys.iter().map(|key| (bucket.clone(), key.clone()));
                overall_report.counted.extend(counted);
                overall_report.points.push(report);
                return Ok(());
            }
        }
    }
}

fn describe(report: &RestoreReport, args: &RestoreArgs) -> String {
    let mut lines = vec![match args.dry_run {
        true => format!(
            "dry run: would restore the previous version of {} objects",
            report.restored
        ),
        false => format!(
            "restored the previous version of {} objects",
            report.restored
        ),
    }];
    lines.extend(report.objects.iter().take(OBJECTS_SHOWN).map(|it| {
        let (key, time) = (it.key.escape_debug(), time_text(it.written_ms));
        format!("  {}/{key}, as written at {time}", it.bucket)
    }));
    if report.objects.len() > OBJECTS_SHOWN {
        lines.push("  and more: `--json` lists all".to_owned());
    }
    lines.extend(
        report
            .failed
            .iter()
            .map(|it| format!("not restored: {}", it.escape_debug())),
    );
    let unused = |it: &LossPointView| {
        format!(
            "bucket {0}: snapshot {1} is of an earlier loss or older than an intact one, so no key is undeleted from it. To \
             see its objects: `holdfast admin fork create {0} {1} NEW-BUCKET`",
            it.bucket, it.snapshot
        )
    };
    lines.extend(report.of_earlier_losses.iter().map(unused));
    lines.join("\n")
        + "\n"
        + &String::from_iter(report.points.iter().map(|it| describe_point(it, args)))
}

fn describe_point(report: &PointReport, args: &RestoreArgs) -> String {
    let LossPointView {
        bucket, snapshot, ..
    } = &report.point;
    let time = time_text(report.point.taken_ms);
    let verb = if args.dry_run {
        "would bring"
    } else {
        "brought"
    };
    let mut text = format!(
        "bucket {bucket}: snapshot {snapshot}, the state of {time}, {verb} back {} lost objects and {} deleted keys\n",
        report.restored, report.undeleted
    );
    if report.restored > 0 {
        text += "  Each lost object gets its newest surviving version, which may be newer than the snapshot\n";
    }
    if report.left_deleted > 0 {
        let _infallible = writeln!(
            text,
            "  {} keys that were deleted after it stay deleted. To list them: `holdfast admin replication restore \
             --bucket {bucket} --undelete --dry-run`",
            report.left_deleted
        );
    }
    if report.point.lost > 0 {
        let _infallible = writeln!(
            text,
            "  {} of its own objects are lost, so a table may be incomplete in it",
            report.point.lost
        );
    }
    text + &format!(
        "  To return a table or a group to that moment: `holdfast admin snapshot restore {bucket} {snapshot} --prefix PREFIX`\n  \
         To get that moment as a new bucket: `holdfast admin fork create {bucket} {snapshot} NEW-BUCKET`\n"
    )
}
