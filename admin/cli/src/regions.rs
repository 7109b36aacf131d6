//! `holdfast admin region` and `replication`: manage the regions and show their replication
//! backlog.
//!
//! `region plan` previews what would be lost if a region were destroyed. `region forget` gives a
//! destroyed region up for good. A *safe point* is the newest automatic snapshot of a bucket of
//! which a region has every object. A *loss point* is a safe point that was kept as a snapshot when
//! a region was forgotten. A *fallback* is the previous version of an overwritten key, kept until
//! the new version has reached every region. A *blob* is the stored bytes of one PUT or part.

pub(crate) mod bandwidth;
mod outage;
pub mod pin;
mod restore;
pub(crate) mod safe_points;
mod status;

use std::collections::BTreeSet;
use std::fmt::Write as _;

use anyhow::bail;
use clap::{Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use holdfast_admin_api::regions::outage::{DatabaseEffect, MetadataLossView, OutageView};
use holdfast_admin_api::regions::safe_points::{LossPointView, SafePointView};
use holdfast_admin_api::regions::{
    AddRegion, AloneVersionView, BucketRegions, PendingVersionView, PendingView, RegionsView,
};
use holdfast_admin_api::units::{bytes, duration};
use serde::Serialize;

use super::{Admin, done, out};
use crate::text::progress::{Position, Progress};
use crate::text::show::{headed, number};
use bandwidth::LimitArgs;

#[derive(Debug, Subcommand)]
pub enum RegionCommand {
    /// List the regions and their state.
    #[command(visible_alias = "status")]
    List,
    /// Add a region. Do this before you start its processes.
    Add(RegionArgs),
    /// Remove a region that never had drives.
    Remove(RegionArgs),
    /// Show what would happen to the metadata, the objects and new writes if a region were destroyed now.
    Plan(PlanArgs),
    /// Declare a region down, and choose for each bucket whether writes continue without it.
    Down(outage::DownArgs),
    /// Declare a region up, so that all commit modes apply again.
    Up(RegionArgs),
    /// Permanently remove a destroyed region. Objects that were stored only there are lost.
    Forget(ForgetArgs),
}

#[derive(Debug, Args)]
pub struct RegionArgs {
    /// Its name: 1 to 32 of a-z, 0-9 and `-`.
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Debug, Args)]
pub struct PlanArgs {
    /// The region.
    #[arg(value_name = "NAME")]
    name: String,
    /// List each object version.
    #[arg(long)]
    list: bool,
}

#[derive(Debug, Args)]
pub struct ForgetArgs {
    /// The region.
    #[arg(value_name = "NAME")]
    name: String,
    /// Confirm the removal. Without this, the command only shows what would be lost.
    #[arg(long)]
    yes: bool,
}

/// The JSON output of `region plan`.
#[derive(Debug, Serialize)]
struct Plan {
    region: String,
    looked_at: u64,
    /// The objects that would be lost, by bucket.
    buckets: Vec<BucketLoss>,
    /// See [`AloneView::offline_drives`].
    offline_drives: u64,
    /// `None` if the request for it failed, as with a worker whose release lacks that route.
    outage: Option<OutageView>,
    /// The safe points that the buckets in `buckets` have in other regions.
    safe_points: Vec<SafePointView>,
}

#[derive(Debug, Serialize)]
struct BucketLoss {
    bucket: String,
    count: u64,
    /// Number of these versions that are already unreadable.
    already_lost: u64,
    /// Number of these versions that only snapshots, history windows or forks hold.
    in_history: u64,
    bytes: u64,
    /// Filled only with `--list`.
    versions: Vec<AloneVersionView>,
}

/// The JSON output of `region forget`.
#[derive(Debug, Default, Serialize)]
struct ForgetReport {
    /// Number of blobs that this run processed.
    blobs: u64,
    /// Number of losses in this run and in earlier runs.
    lost: u64,
    /// The first page of `replication lost`.
    versions: Vec<PendingVersionView>,
    /// The safe points that were kept, including those of earlier losses.
    loss_points: Vec<LossPointView>,
}

const LOSSES_SHOWN: usize = 100;

#[derive(Debug, Subcommand)]
pub enum ReplicationCommand {
    /// Show the replication backlog by region and bucket, the safe points and the pins.
    Status,
    /// List the object versions that are not yet copied to a region.
    Pending {
        /// The region [default: the region of the endpoint].
        #[arg(value_name = "REGION")]
        of: Option<String>,
    },
    /// List the object versions that were lost with `region forget`.
    Lost,
    /// Bring back an earlier version of each lost object, and on request the keys that were deleted just before the loss.
    Restore(restore::RestoreArgs),
    /// Limit how fast one region copies from another. Without options: list the limits.
    Limit(LimitArgs),
}

#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("where").required(true).args(["regions", "anywhere"])))]
pub struct BucketConfineArgs {
    /// The bucket.
    #[arg(value_name = "NAME")]
    name: String,
    /// A region that may store the bucket's data. Repeat it for several.
    #[arg(long = "region", value_name = "REGION")]
    regions: Vec<String>,
    /// Remove the restriction.
    #[arg(long)]
    anywhere: bool,
    #[command(flatten)]
    _signing: super::snapshots::SigningRegion,
}

impl Admin {
    pub(super) async fn confine(&self, args: BucketConfineArgs) -> anyhow::Result<()> {
        let regions = BucketRegions {
            regions: args.regions,
        };
        self.show(api::SetBucketRegions::new(args.name).with(&regions), done)
            .await
    }

    pub(super) async fn region(&self, command: RegionCommand) -> anyhow::Result<()> {
        match command {
            RegionCommand::List => self.show(api::ListRegions, regions).await,
            RegionCommand::Add(RegionArgs { name }) => {
                self.show(api::AddRegion.with(&AddRegion { name }), done)
                    .await
            }
            RegionCommand::Remove(RegionArgs { name }) => {
                self.show(api::RemoveRegion::new(name), done).await
            }
            RegionCommand::Plan(args) => self.plan(args).await,
            RegionCommand::Down(args) => self.region_down(args).await,
            RegionCommand::Up(RegionArgs { name }) => {
                self.show(api::DeclareRegionUp::new(name), done).await
            }
            RegionCommand::Forget(args) => self.forget(args).await,
        }
    }

    /// Scans all objects in batches, with a progress bar, and prints the objects that would be lost
    /// with the region.
    async fn plan(&self, PlanArgs { name, list }: PlanArgs) -> anyhow::Result<()> {
        let regions = self.fetch(api::ListRegions).await?;
        if !regions.regions.iter().any(|region| region.name == name) {
            bail!("there is no region {name}: see `holdfast admin region list`");
        }
        let buckets = self.all_buckets().await?.buckets;
        // The buckets' histories are needed only for the total of the progress bar. Ignore an
        // error, so that a caller who may not list them still gets a plan.
        let histories = self.all_histories().await.unwrap_or_default();
        let counts = buckets.iter().map(|bucket| bucket.objects.count);
        let total_versions = counts.chain(histories.iter().map(|it| it.kept.count)).sum();
        let progress = Progress::start(self.json, "checking objects");
        let mut plan = Plan {
            outage: self.outage(&name).await.ok(),
            region: name,
            looked_at: 0,
            buckets: Vec::new(),
            offline_drives: 0,
            safe_points: Vec::new(),
        };
        for bucket in buckets {
            let mut lost = BucketLoss {
                bucket: bucket.name,
                count: 0,
                already_lost: 0,
                in_history: 0,
                bytes: 0,
                versions: Vec::new(),
            };
            let mut request =
                api::ListVersionsOnlyInRegion::new(&plan.region).bucket(Some(&lost.bucket));
            loop {
                let page = self.fetch(request.request()).await?;
                plan.looked_at += page.looked_at;
                plan.offline_drives = plan.offline_drives.max(page.offline_drives);
                lost.count += page.versions.len() as u64;
                lost.already_lost += page.versions.iter().filter(|it| it.is_lost).count() as u64;
                let in_history = page
                    .versions
                    .iter()
                    .filter(|it| it.version_id == IN_HISTORY);
                lost.in_history += in_history.count() as u64;
                lost.bytes += page.versions.iter().map(|it| it.size).sum::<u64>();
                if list {
                    lost.versions.extend(page.versions);
                }
                progress.set(Position::new(
                    "checking objects",
                    plan.looked_at,
                    total_versions,
                ));
                match page.next {
                    Some(next) => request.after = Some(next),
                    None => break,
                }
            }
            if lost.count > 0 {
                plan.buckets.push(lost);
            }
        }
        progress.stop();
        // Ignore an error, so that a caller who may not read the replication status still gets a
        // plan.
        let replication = self.fetch(api::GetReplication::new()).await.ok();
        let as_of_ms = replication.as_ref().map_or(0, |it| it.as_of_ms);
        let buckets_with_losses = BTreeSet::from_iter(plan.buckets.iter().map(|it| &it.bucket));
        let points = replication.into_iter().flat_map(|it| it.safe_points);
        plan.safe_points = points
            .filter(|it| it.region != plan.region && buckets_with_losses.contains(&it.bucket))
            .collect();
        let takeover = plan
            .outage
            .as_ref()
            .map(outage::describe_takeover)
            .unwrap_or_default();
        self.print_value(&plan, |plan| {
            let metadata = plan.outage.as_ref().map(|it| it.metadata.as_slice());
            describe_metadata(metadata.unwrap_or_default())
                + &describe_losses(plan)
                + &safe_points::surviving(&plan.safe_points, as_of_ms)
                + &offline_warning(plan)
                + &takeover
        })
    }

    pub(super) async fn replication(&self, command: ReplicationCommand) -> anyhow::Result<()> {
        match command {
            ReplicationCommand::Status => {
                self.show(api::GetReplication::new(), status::describe)
                    .await
            }
            ReplicationCommand::Pending { of } => {
                let list = api::ListPendingVersions::new().region(of);
                self.print_versions(|after| list.clone().after(after).request())
                    .await
            }
            ReplicationCommand::Lost => {
                self.print_versions(|after| api::ListLostVersions::new().after(after).request())
                    .await
            }
            ReplicationCommand::Restore(args) => self.restore(args).await,
            ReplicationCommand::Limit(args) => self.limit_bandwidth(args).await,
        }
    }

    /// Forgets a region in batches. The command can be interrupted at any point and repeated.
    async fn forget(&self, ForgetArgs { name, yes }: ForgetArgs) -> anyhow::Result<()> {
        if !yes {
            let list = false;
            self.plan(PlanArgs { name, list }).await?;
            bail!(
                "nothing was changed: to remove the region permanently, repeat the command with --yes"
            );
        }
        let progress = Progress::start(self.json, "forgetting objects and parts");
        let mut report = ForgetReport::default();
        let mut forget = api::ForgetRegion::new(&name);
        let total_lost = loop {
            let part = self.fetch(forget.request()).await?;
            report.blobs += part.blobs;
            report.lost += part.lost;
            progress.set(Position::new(
                "forgetting objects and parts",
                report.blobs,
                0,
            ));
            match part.next {
                Some(next) => forget.after = Some(next),
                None => break part.total_lost,
            }
        };
        report.lost = report.lost.max(total_lost.unwrap_or(0));
        progress.stop();
        if report.lost > 0 {
            // Ignore errors: the region is forgotten even if this key may not list the losses.
            let first = api::ListLostVersions::new().limit(Some(LOSSES_SHOWN));
            let page = self.fetch(first.request()).await;
            report.versions = page.map(|it| it.versions).unwrap_or_default();
        }
        let replication = self.fetch(api::GetReplication::new()).await;
        report.loss_points = replication.map(|it| it.loss_points).unwrap_or_default();
        self.print_value(&report, |report| {
            describe_forgotten(&name, report)
                + &safe_points::describe_loss_points(&report.loss_points)
        })
    }

    /// Prints a list of versions. Text is printed page by page, because the list may be long. JSON
    /// is printed as one list.
    async fn print_versions(
        &self,
        page_after: impl Fn(Option<String>) -> ApiRequest<PendingView>,
    ) -> anyhow::Result<()> {
        let mut all = PendingView {
            versions: Vec::new(),
            next: None,
        };
        let (mut after, mut count) = (None, 0);
        loop {
            let page = self.fetch(page_after(after)).await?;
            count += page.versions.len();
            if self.json {
                all.versions.extend(page.versions);
            } else {
                out(&pending(&page.versions))?;
            }
            match page.next {
                Some(next) => after = Some(next),
                None => break,
            }
        }
        match (self.json, count) {
            (true, _) => out(&format!("{}\n", serde_json::to_string(&all)?)),
            (false, 0) => out("none\n"),
            (false, _) => Ok(()),
        }
    }
}

fn describe_forgotten(region: &str, report: &ForgetReport) -> String {
    let ForgetReport {
        blobs,
        lost,
        versions,
        ..
    } = report;
    let removed = format!("removed region {region} ({blobs} objects or parts in this run)");
    if *lost == 0 {
        return format!("{removed}: no existing object lost data with it\n");
    }
    format!(
        "{removed}: {lost} objects or parts had no other copy\n{}\
         `holdfast admin replication lost` lists all lost objects, except those that only history or a fork \
         holds. Restore their previous versions with `holdfast admin replication restore`, or upload them again. \
         For a schedule that names a region, there is also `holdfast admin snapshot restore BUCKET --newest-in REGION`\n",
        pending(versions)
    )
}

fn regions(view: &RegionsView) -> String {
    let mut table = headed(&["REGION", "STATE", "DRIVES", "POLICIES THAT COPY HERE", ""]);
    for region in &view.regions {
        let mut remarks = Vec::new();
        let mut state = region.state.to_string();
        if region.down_since_ms.is_some() {
            state += ", declared down";
        }
        if region.is_first {
            remarks.push("first region");
        }
        if region.name == view.here {
            remarks.push("this endpoint");
        }
        table.add_row([
            Cell::new(&region.name),
            Cell::new(state),
            number(region.drives.to_string()),
            Cell::new(match region.policies.is_empty() {
                true => "-".to_owned(),
                false => region.policies.join(", "),
            }),
            Cell::new(remarks.join(", ")),
        ]);
    }
    format!("{}{table}\n", status::unreadable(view.unreadable.as_ref()))
}

/// The version id under which the admin API lists a version that only history holds.
const IN_HISTORY: &str = "in-history";

/// Formats the effect of a loss on the metadata. This is the first part of a loss report.
pub(super) fn describe_metadata(losses: &[MetadataLossView]) -> String {
    let mut text = String::new();
    for loss in losses {
        let _infallible = writeln!(text, "metadata: {}", loss.summary);
    }
    if losses.is_empty() {
        text +=
            "metadata: the database's location is unknown, because the server did not report it\n";
    } else if losses
        .iter()
        .all(|it| it.database == DatabaseEffect::Survives)
    {
        return text;
    }
    text + "\nprovided that the database is available:\n"
}

fn describe_losses(plan: &Plan) -> String {
    if plan.buckets.is_empty() {
        return format!(
            "no object data would be lost with region {}: all {} objects are stored in another region\n",
            plan.region, plan.looked_at
        );
    }
    let mut table = headed(&["BUCKET", "LOST", "BYTES"]);
    let mut details = String::new();
    for bucket in &plan.buckets {
        table.add_row([
            Cell::new(&bucket.bucket),
            number(bucket.count.to_string()),
            number(bytes(bucket.bytes)),
        ]);
        for version in &bucket.versions {
            let _infallible = writeln!(
                details,
                "{}/{} (version {}, {})",
                bucket.bucket,
                version.key.escape_debug(),
                version.version_id,
                bytes(version.size)
            );
        }
    }
    let already_lost: u64 = plan.buckets.iter().map(|it| it.already_lost).sum();
    if already_lost > 0 {
        let _infallible = writeln!(details, "{already_lost} of them can't be read even now");
    }
    let in_history: u64 = plan.buckets.iter().map(|it| it.in_history).sum();
    if in_history > 0 {
        let _infallible = writeln!(
            details,
            "{in_history} of them exist only in snapshots, history windows or forks"
        );
    }
    format!(
        "if region {} were destroyed now, of {} objects these would be lost:\n{table}\n{details}",
        plan.region, plan.looked_at
    )
}

fn offline_warning(plan: &Plan) -> String {
    match plan.offline_drives {
        0 => String::new(),
        count => format!(
            "! {count} drives of the other regions are offline, and this plan counts the copies on them. If \
             they don't come back, more may be lost: see `holdfast admin status` in those regions\n"
        ),
    }
}

fn pending(versions: &[PendingVersionView]) -> String {
    let now_ms = crate::text::dates::now_ms();
    let mut text = String::new();
    for version in versions {
        let ago = duration(now_ms.saturating_sub(version.since_ms) / 1000);
        let fallback = version.fallback_ms.map(|written_ms| {
            let before = duration(version.since_ms.saturating_sub(written_ms) / 1000);
            format!("; a version written {before} earlier was kept")
        });
        let _infallible = writeln!(
            text,
            "{}/{} (version {}, {}) for {ago}{}",
            version.bucket,
            version.key.escape_debug(),
            version.version_id,
            bytes(version.size),
            fallback.unwrap_or_default()
        );
    }
    text
}
