//! `snapshot create`, `list`, `show`, `lock`, `copy` and `delete`.
//!
//! Besides its named snapshots, a bucket has automatic ones. The *history window* makes every
//! second of a period readable. A *safe point* is the newest automatic snapshot of a bucket of
//! which a region has every object. A *fallback* is the previous version of an overwritten key,
//! kept until every region has the new one.

use anyhow::bail;
use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::snapshots::named::{
    AutomaticSnapshotsView, CopyRequest, LockRequest, SnapshotCopyView, SnapshotNames,
    SnapshotRequest, SnapshotView, SnapshotsView,
};
use holdfast_admin_api::units::count;
use serde_json::json;

use super::text::{exact, fields, time, versions};
use super::{SigningRegion, seconds};
use crate::iam::keys::expiry;
use crate::regions::safe_points;
use crate::text::progress::Progress;
use crate::text::show::headed;
use crate::{Admin, out};

#[derive(Debug, Args)]
pub struct CreateArgs {
    /// Up to 100 buckets.
    #[arg(value_name = "BUCKET", required = true)]
    buckets: Vec<String>,
    /// The snapshot's name: 1 to 48 of a-z, 0-9 and single hyphens.
    name: String,
    /// Protect it from deletion for this long, such as 30d. No key can shorten a lock.
    #[arg(long, value_name = "DURATION", value_parser = seconds)]
    lock: Option<u64>,
    /// Copy all its bytes to this region. May be given several times.
    #[arg(long = "region", value_name = "REGION")]
    regions: Vec<String>,
    /// Keep one bucket's safe point in a region, such as @west, instead of its present state.
    #[arg(long, value_name = "@REGION", value_parser = safe_point, conflicts_with_all = ["lock", "regions"])]
    from: Option<String>,
    #[command(flatten)]
    _signing: SigningRegion,
}

/// Parses `@REGION` and returns the region.
fn safe_point(text: &str) -> Result<String, &'static str> {
    let region = text.strip_prefix('@').filter(|it| !it.is_empty());
    region
        .map(str::to_owned)
        .ok_or("write a region's safe point like @west")
}

#[derive(Debug, Args)]
pub struct LockArgs {
    /// The bucket.
    bucket: String,
    /// The snapshot.
    name: String,
    /// Lock it for this long from now, such as 30d.
    #[arg(long = "for", value_name = "DURATION", value_parser = seconds, required_unless_present = "until_ms")]
    for_seconds: Option<u64>,
    /// Lock it until this time, such as 2030-01-31 or 2030-01-31T12:00:00Z.
    #[arg(long = "until", value_name = "TIME", value_parser = expiry, conflicts_with = "for_seconds")]
    until_ms: Option<u64>,
}

#[derive(Debug, Args)]
pub struct CopyArgs {
    /// The bucket.
    bucket: String,
    /// The snapshot.
    name: String,
    /// The destination. May be given several times.
    #[arg(long = "region", value_name = "REGION", required = true)]
    regions: Vec<String>,
    #[command(flatten)]
    _signing: SigningRegion,
}

#[derive(Debug, Args)]
pub struct DeleteArgs {
    /// The bucket.
    bucket: String,
    /// Up to 1,000 snapshots. All are deleted, or none.
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Show the space that this would free, and exit 0.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Delete them. This can't be undone.
    #[arg(long)]
    yes: bool,
}

impl Admin {
    pub(super) async fn create_snapshot(&self, args: CreateArgs) -> anyhow::Result<()> {
        if let Some(region) = &args.from {
            let [bucket] = &args.buckets[..] else {
                anyhow::bail!(
                    "--from takes one bucket: the safe points of several are not of one moment"
                );
            };
            return self
                .show(api::NameSafePoint::new(bucket, region, &args.name), created)
                .await;
        }
        let request = api::CreateSnapshot.with(&SnapshotRequest {
            buckets: args.buckets,
            name: args.name,
            lock: args.lock.map(LockRequest::ForSeconds),
            regions: args.regions,
        });
        self.show(request, |taken| {
            taken.snapshots.iter().map(created).collect()
        })
        .await
    }

    pub(super) async fn list_snapshots(&self, bucket: &str) -> anyhow::Result<()> {
        let first = api::ListSnapshots::new(bucket).automatic(Some(""));
        let mut all = self.fetch(first.request()).await?;
        while let Some(after) = all.next.take() {
            let list = api::ListSnapshots::new(bucket).after(Some(after));
            let page = self.fetch(list.request()).await?;
            all.snapshots.extend(page.snapshots);
            all.next = page.next;
        }
        self.print_value(&all, |all| listing(bucket, all))
    }

    /// Fetches all pages of snapshots as one list.
    pub(crate) async fn all_snapshots(&self, bucket: &str) -> anyhow::Result<Vec<SnapshotView>> {
        let list = |after| api::ListSnapshots::new(bucket).after(after).request();
        self.all_pages(list, |it| (it.snapshots, it.next)).await
    }

    pub(super) async fn lock_snapshot(&self, args: LockArgs) -> anyhow::Result<()> {
        let end = match (args.for_seconds, args.until_ms) {
            (Some(seconds), _) => LockRequest::ForSeconds(seconds),
            (None, Some(until_ms)) => LockRequest::UntilMs(until_ms),
            (None, None) => bail!("give --for or --until"),
        };
        let request = api::LockSnapshot::new(args.bucket, args.name).with(&end);
        self.show(request, describe).await
    }

    pub(super) async fn copy_snapshot(&self, args: CopyArgs) -> anyhow::Result<()> {
        let body = CopyRequest {
            regions: args.regions,
        };
        let request = api::CopySnapshot::new(args.bucket, args.name).with(&body);
        self.show(request, describe).await
    }

    pub(super) async fn delete_snapshots(&self, mut args: DeleteArgs) -> anyhow::Result<()> {
        args.names.sort();
        args.names.dedup();
        let (bucket, body) = (&args.bucket, SnapshotNames { names: args.names });
        let progress = Progress::start(self.json, "computing the space to be freed");
        let preview = api::PreviewSnapshotDeletion::new(bucket).with(&body);
        let freed = self.fetch(preview).await?.freed;
        progress.stop();
        let snapshots = match &body.names[..] {
            [name] => format!("snapshot {name} of bucket {bucket}"),
            names => format!(
                "{} of bucket {bucket}",
                count(names.len() as u64, "snapshot")
            ),
        };
        if !self.json {
            out(&match freed.count {
                0 => format!("deleting {snapshots} frees no space now\n"),
                _ => format!("deleting {snapshots} frees up to {}\n", versions(freed)),
            })?;
        }
        if args.yes {
            let delete = api::DeleteSnapshots::new(bucket).with(&body);
            self.client.call(delete).await?;
        }
        let result = json!({"names": body.names, "freed": freed, "deleted": args.yes});
        self.print_value(&result, |_| match args.yes {
            true => format!("deleted {snapshots}\n"),
            false => String::new(),
        })?;
        if !args.yes && !args.dry_run {
            bail!("nothing was changed: add --yes to delete {snapshots} permanently");
        }
        Ok(())
    }
}

fn created(snapshot: &SnapshotView) -> String {
    let SnapshotView {
        bucket,
        name,
        alias,
        ..
    } = snapshot;
    let mut text = format!("took snapshot {name} of bucket {bucket}: read it as s3://{alias}\n");
    if let Some(until_ms) = snapshot.locked_until_ms {
        text += &format!("  locked until {}\n", time(until_ms));
    }
    if !snapshot.copies.is_empty() {
        let regions = regions(snapshot);
        text +=
            &format!("  copies: {regions}; see `holdfast admin snapshot show {bucket} {name}`\n");
    }
    text
}

pub(super) fn describe(snapshot: &SnapshotView) -> String {
    let lock = snapshot
        .locked_until_ms
        .map(|it| format!("until {}", time(it)));
    let mut lines = vec![
        ("snapshot", snapshot.name.clone()),
        ("bucket", snapshot.bucket.clone()),
        ("read it as", format!("s3://{}", snapshot.alias)),
        ("taken", time(snapshot.taken_ms)),
        ("locked", lock.unwrap_or_else(|| "no".to_owned())),
    ];
    let schedule = snapshot.every_seconds.map(exact);
    lines.extend(schedule.map(|every| ("schedule", format!("every {every}"))));
    lines.extend(snapshot.copies.iter().map(|copy| {
        let state = match copy.complete_ms {
            Some(at_ms) => format!("complete since {}", time(at_ms)),
            None => "pending".to_owned(),
        };
        ("copy", format!("{}: {state}", copy.region))
    }));
    fields(&lines)
}

/// Formats the state of a snapshot's copies, such as `west complete, north pending`.
fn regions(snapshot: &SnapshotView) -> String {
    let state = |copy: &SnapshotCopyView| match copy.complete_ms {
        Some(_) => format!("{} complete", copy.region),
        None => format!("{} pending", copy.region),
    };
    Vec::from_iter(snapshot.copies.iter().map(state)).join(", ")
}

fn listing(bucket: &str, all: &SnapshotsView) -> String {
    let named = (!all.snapshots.is_empty()).then(|| table(&all.snapshots));
    let automatic = all.automatic.as_ref().and_then(automatic_table);
    match (named, automatic) {
        (Some(named), Some(automatic)) => format!("{named}\n{automatic}"),
        (Some(text), None) | (None, Some(text)) => text,
        (None, None) => format!("bucket {bucket} has no snapshots\n"),
    }
}

/// Formats the automatic snapshots. The first column is the name that commands accept as a point.
fn automatic_table(view: &AutomaticSnapshotsView) -> Option<String> {
    let mut table = headed(&["AUTOMATIC", "KIND", "AS OF"]);
    if let Some(from_ms) = view.window_from_ms {
        let span = format!("any second since {}", time(from_ms));
        table.add_row(["TIME", "history window", &span]);
    }
    for point in &view.safe_points {
        let (name, state) = (
            format!("@{}", point.region),
            safe_points::state(point, time),
        );
        table.add_row([name.as_str(), "safe point", &state]);
    }
    if view.has_fallbacks {
        let state = "overwritten keys, until every region has their new versions";
        table.add_row(["-", "fallbacks", state]);
    }
    (!table.is_empty()).then(|| format!("{}\n", table.trim_fmt()))
}

fn table(snapshots: &[SnapshotView]) -> String {
    let has_copies = snapshots.iter().any(|it| !it.copies.is_empty());
    let columns = ["SNAPSHOT", "TAKEN", "LOCKED UNTIL", "ALIAS", "COPIES"];
    let columns = &columns[..4 + usize::from(has_copies)];
    let mut table = headed(columns);
    for snapshot in snapshots {
        let row = [
            snapshot.name.clone(),
            time(snapshot.taken_ms),
            snapshot
                .locked_until_ms
                .map_or_else(|| "-".to_owned(), time),
            snapshot.alias.clone(),
            regions(snapshot),
        ];
        table.add_row(row.into_iter().take(columns.len()));
    }
    format!("{}\n", table.trim_fmt())
}
