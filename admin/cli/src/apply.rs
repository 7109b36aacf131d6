//! `holdfast admin apply`: makes a cluster match a cluster file, through the admin API.
//!
//! The command computes a [`plan`] from the cluster's current state, makes one kind of change, then
//! reads the state and plans again. An interrupted run is therefore finished by the next run. A
//! failed change does not block the other changes, unless the failure suggests that the database
//! was lost.
//!
//! A *cluster file* is a TOML description of a store: its nodes, policies, buckets and users. At
//! the end of a run, `apply` saves the values that it set on the server, as *notes*. The next run
//! compares with them to detect manual changes.

mod access;
mod check;
mod export;
mod file;
mod plan;
mod report;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use holdfast_admin_api::api;
use holdfast_admin_api::buckets::configuration::BucketConfiguration;
use holdfast_admin_api::endpoint::{ApiRequest, Endpoint as _};
use holdfast_admin_api::settings::applied::AppliedChange;
use holdfast_admin_api::storage::nodes::{EMPTY_DATABASE, FOREIGN_DRIVES, NodeView};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use self::file::{BucketEntry, ClusterFile};
use self::plan::history::BucketHistory;
use self::plan::regions::remote_region;
use self::plan::{Change, Cluster, Plan, PlanOptions, Stage, notes, plan, preview};
use self::report::{Outcome, Report};
use super::Admin;
use super::client::ApiResponse;
use super::snapshots::settings;

#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// The cluster file (TOML). `holdfast admin export` writes one.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Change nothing, and exit 3 if the store differs from the file, or has a user, a right or a
    /// public bucket that the file does not declare.
    #[arg(long, conflicts_with_all = ["dry_run", "yes", "force", "partial"])]
    check: bool,
    /// Also override changes that were made by hand since the last run, and make changes that
    /// delete history, such as a shorter window.
    #[arg(long)]
    yes: bool,
    /// Drain and remove nodes and drives that are not in the file, and delete such policies, links,
    /// webhooks and bandwidth limits. Also delete the users, roles and providers that were taken out of this file, with
    /// their keys and sessions. Buckets are never deleted.
    #[arg(long)]
    prune: bool,
    /// Accept policies even if there are too few drives for them. Writes then fail until there are enough.
    #[arg(long)]
    force: bool,
    /// Succeed even if items are left that need a run in another region.
    #[arg(long)]
    partial: bool,
}

/// Total time that a run waits for processes and machines that are still starting.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Interval between two `waiting: …` lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of notes per request, because a request body is limited to 64 KiB.
const MAX_NOTES_PER_REQUEST: usize = 200;

/// The state of one `apply` run.
struct Run<'a> {
    admin: &'a Admin,
    file: ClusterFile,
    prune: bool,
    retry: RetryTimer,
}

/// Returns the name and the address, if given, of each storage node in a cluster file.
pub fn nodes_in(file: &std::path::Path) -> anyhow::Result<Vec<(String, Option<String>)>> {
    let nodes = ClusterFile::read_without_includes(file)?.node.into_iter();
    Ok(nodes
        .map(|node| (node.name().to_owned(), node.address))
        .collect())
}

/// Checks the text of a cluster file.
pub(super) fn validate(text: &str) -> Result<(), crate::text::invalid::Invalid> {
    ClusterFile::parse(text).map(drop)
}

/// The deadline for waiting, and the time at which the next `waiting: …` line is due.
struct RetryTimer {
    deadline: Instant,
    next_line: Instant,
}

impl RetryTimer {
    /// Returns false if the deadline has passed. Otherwise prints `cause` if a line is due,
    /// sleeps briefly and returns true.
    async fn wait(&mut self, cause: &str) -> bool {
        let now = Instant::now();
        if now >= self.deadline {
            return false;
        }
        if now >= self.next_line {
            eprintln!("waiting: {cause}");
            self.next_line = now + PROGRESS_INTERVAL;
        }
        sleep(RETRY_DELAY).await;
        true
    }
}

impl Admin {
    pub(super) async fn apply(&self, args: &ApplyArgs) -> anyhow::Result<()> {
        let file = ClusterFile::read(&args.file)?;
        for warning in &file.warnings {
            eprintln!("warning: {warning}");
        }
        let options = PlanOptions {
            override_manual: args.yes || args.check,
            prune: args.prune,
            force: args.force,
        };
        let now = Instant::now();
        let mut run = Run {
            admin: self,
            file,
            prune: args.prune,
            retry: RetryTimer {
                deadline: now + WAIT_TIMEOUT,
                next_line: now,
            },
        };
        let mut report = Report::new(self.json, args.dry_run || args.check);
        let mut final_plan = if args.dry_run || args.check {
            let cluster = run.read_cluster().await?;
            preview(&run.file, cluster, options)
        } else {
            run.converge(options, &mut report).await?
        };
        if args.check {
            // These entities were taken out of the file, so they are reported as undeclared.
            final_plan.left.retain(|it| !it.what.starts_with("IAM "));
            return report.finish_check(final_plan, self.undeclared(&run.file).await?);
        }
        if args.partial {
            plan::regions::defer_remote(&mut final_plan);
        }
        report.finish(final_plan)
    }
}

impl Run<'_> {
    /// Makes all possible changes. Returns the plan for the remaining differences from the file.
    async fn converge(
        &mut self,
        options: PlanOptions,
        report: &mut Report,
    ) -> anyhow::Result<Plan> {
        let mut zones_are_fresh = false;
        loop {
            let mut cluster = self.read_cluster().await?;
            cluster.zones_are_fresh = zones_are_fresh;
            let plan = plan(&self.file, &cluster, options);
            let next = plan.next_step(|it| report.was_attempted(it));
            if let Some(node) = self.offline_node(&cluster, next.is_empty()) {
                let cause = format!("node {} is offline: {}", node.name, node.reason);
                if self.retry.wait(&cause).await {
                    continue;
                }
            }
            let Some(stage) = next.first().map(|change| change.stage) else {
                self.save_notes(&cluster).await?;
                return Ok(plan);
            };
            let is_bucket_change = |it: &&Change| (Stage::Bucket..Stage::Key).contains(&it.stage);
            let mut bucket_changes = plan.changes.iter().filter(is_bucket_change);
            let has_bucket_problem = plan
                .problems
                .iter()
                .any(|it| it.what.starts_with("bucket "));
            if stage == Stage::Key
                && (has_bucket_problem || bucket_changes.any(|it| report.has_failed(it)))
            {
                let reason =
                    "not tried, so that nothing is written to a bucket that lacks its settings";
                for change in next {
                    report.add(change, Outcome::Failed(reason.to_owned()))?;
                }
                continue;
            }
            self.make_changes(next, &cluster, report).await?;
            zones_are_fresh |= stage == Stage::Node;
        }
    }

    /// Returns an offline node to wait for. A node that already has drives is waited for only after
    /// all other changes are done.
    fn offline_node<'c>(
        &self,
        cluster: &'c Cluster,
        is_all_else_done: bool,
    ) -> Option<&'c NodeView> {
        let is_declared_in_this_region = |name: &str| {
            let mut entries = self.file.node.iter();
            entries.any(|it| it.name() == name && remote_region(it, cluster).is_none())
        };
        let mut offline = cluster.nodes.iter().filter(|it| !it.online);
        offline
            .find(|it| is_declared_in_this_region(&it.name) && (is_all_else_done || it.drives == 0))
    }

    /// Makes changes that are independent of each other. Changes that failed temporarily are
    /// planned again until the deadline.
    async fn make_changes(
        &mut self,
        changes: Vec<Change>,
        cluster: &Cluster,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let mut to_retry = Vec::new();
        for change in changes {
            match self.make_change(&change).await {
                Outcome::Unavailable(reason) => to_retry.push((change, reason)),
                // The nodes have used drives that this database does not know. Continuing would
                // create the file's buckets again, and they would look empty to their clients.
                Outcome::Failed(reason)
                    if reason.contains(FOREIGN_DRIVES)
                        && (cluster.buckets.is_empty() || reason.contains(EMPTY_DATABASE)) =>
                {
                    anyhow::bail!("stopped, because the cluster's database may be lost: {reason}")
                }
                outcome => report.add(change, outcome)?,
            }
        }
        let Some((change, reason)) = to_retry.first() else {
            return Ok(());
        };
        let cause = format!("{}: {reason}", change.description);
        if !self.retry.wait(&cause).await {
            for (change, reason) in to_retry {
                report.add(change, Outcome::Failed(reason))?;
            }
        }
        Ok(())
    }

    async fn make_change(&self, change: &Change) -> Outcome {
        let mut request = change.request.clone();
        // Pruning counts the data left on the drives, and adding a link (another S3 service) tests
        // the connection to it, so both are slow. Other changes time out early and are retried.
        request.is_slow = matches!(change.stage, Stage::Link | Stage::Cache | Stage::Prune);
        let response = match self.admin.client.send(request).await {
            Ok(response) => response,
            Err(error) => return Outcome::Unavailable(format!("{error:#}")),
        };
        let is_unavailable = response.is_unavailable();
        let is_too_early = response.is_conflict() && change.request.method == Method::DELETE;
        match response.error_for_status() {
            Ok(response) => {
                self.print_warnings(change, &response.text());
                Outcome::Done
            }
            Err(error) if is_unavailable => Outcome::Unavailable(format!("{error:#}")),
            Err(error) if is_too_early => Outcome::TooEarly(format!("{error:#}")),
            Err(error) => Outcome::Failed(format!("{error:#}")),
        }
    }

    /// Prints the warnings of a response, except those already printed when the file was read.
    fn print_warnings(&self, change: &Change, response: &str) {
        let response: Value = serde_json::from_str(response).unwrap_or_default();
        let warnings = response["warnings"].as_array().into_iter().flatten();
        for warning in warnings.filter_map(Value::as_str) {
            if !self.file.warnings.iter().any(|it| it.ends_with(warning)) {
                eprintln!("warning: {}: {warning}", change.description);
            }
        }
    }

    async fn read_cluster(&mut self) -> anyhow::Result<Cluster> {
        let applied = self.get(api::GetApplied.request()).await?;
        let nodes = self.get(api::ListNodes.request()).await?;
        let drives = self.get(api::ListDrives.request()).await?;
        let policies = self.get(api::ListStoragePolicies.request()).await?;
        let mut cluster = Cluster {
            applied: applied.applied,
            nodes: nodes.nodes,
            drives: drives.drives,
            policies: policies.policies,
            buckets: self.admin.all_buckets().await?.buckets,
            ..Cluster::default()
        };
        self.read_optional(&mut cluster).await?;
        self.read_webhook_users(&mut cluster).await;
        self.read_histories(&mut cluster).await?;
        self.read_access(&mut cluster).await?;
        Ok(cluster)
    }

    /// Reads only the settings that the file mentions, so that a simpler file needs no further
    /// rights.
    async fn read_optional(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        // Only this region's drives are listed. Nodes of other regions must not be mistaken for
        // nodes without drives.
        let has_remote_nodes = cluster.nodes.iter().any(|node| {
            node.drives > 0 && cluster.drives.iter().all(|drive| drive.node != node.name)
        });
        if self.file.has_regions() || (has_remote_nodes && !self.file.node.is_empty()) {
            cluster.regions = Some(self.get(api::ListRegions.request()).await?);
        }
        if !self.file.link.is_empty() {
            self.read_links(cluster).await?;
        }
        if self.file.bucket.iter().any(|it| it.cache.is_some()) {
            cluster.caches = self.get(api::ListCaches.request()).await?.caches;
        }
        let has_events = |it: &BucketEntry| it.events.iter().flatten().next().is_some();
        if !self.file.webhook.is_empty() || self.file.bucket.iter().any(has_events) {
            self.read_webhooks(cluster).await?;
        }
        if self.file.has_bandwidth() {
            let limits = self.get(api::ListBandwidthLimits.request()).await?;
            cluster.bandwidth_limits = Some(limits.limits);
        }
        if self.file.gateway.is_some() {
            cluster.gateway = Some(self.get(api::GetGatewaySettings.request()).await?);
        }
        if !self.file.worker.is_empty() {
            cluster.workers = Some(self.get(api::ListWorkers.request()).await?);
        }
        for bucket in &cluster.buckets {
            let entry = self.file.bucket.iter().find(|it| it.name() == bucket.name);
            let has_read_mode = entry.is_some_and(|it| it.read_mode.is_some());
            let has_configuration =
                entry.is_some_and(|it| it.configuration() != BucketConfiguration::default());
            if entry.is_some_and(BucketEntry::has_retention) {
                let view = self.get(api::GetBucketRetention::new(&bucket.name).request());
                cluster.retention.insert(bucket.name.clone(), view.await?);
            }
            if has_configuration {
                let view = self.get(api::GetBucketConfiguration::new(&bucket.name).request());
                cluster
                    .configurations
                    .insert(bucket.name.clone(), view.await?);
            }
            if has_read_mode {
                let view = self.get(api::GetBucketReadMode::new(&bucket.name).request());
                cluster
                    .read_modes
                    .insert(bucket.name.clone(), view.await?.mode);
            }
        }
        Ok(())
    }

    async fn read_links(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let links = self.get(api::ListLinks.request()).await?.links;
        for entry in self.file.link.clone() {
            let (name, fields) = (entry.name(), entry.fields());
            let has_same_access_key = links.iter().any(|it| {
                it.name == name
                    && fields
                        .access_key
                        .as_ref()
                        .is_none_or(|key| *key == it.access_key)
            });
            if has_same_access_key && fields.secret_key.is_some() {
                let secret = plan::links::select_fields(fields, &["secret"]);
                if !self
                    .get(api::CompareLinkSecret::new(name).with(&secret))
                    .await?
                    .is_equal
                {
                    cluster.outdated_secrets.push(name.to_owned());
                }
            }
        }
        cluster.links = Some(links);
        Ok(())
    }

    async fn read_webhooks(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        cluster.webhooks = Some(self.get(api::ListWebhooks.request()).await?.webhooks);
        for entry in self.file.webhook.clone() {
            let (name, body) = (entry.name(), entry.request());
            let has_secret = body.token.is_some() || body.client_secret_key.is_some();
            if has_secret && plan::webhooks::find(cluster, name).is_some() {
                let request = api::CompareWebhookToken::new(name).with(&body);
                if !self.get(request).await?.is_equal {
                    cluster.outdated_tokens.push(body.name);
                }
            }
        }
        Ok(())
    }

    /// Reads the notification rules of all buckets if a webhook may be pruned. A bucket that the
    /// access key may not read is skipped, because the server refuses to delete a webhook in use
    /// anyway.
    async fn read_webhook_users(&mut self, cluster: &mut Cluster) {
        if !self.prune || plan::webhooks::prunable(&self.file, cluster).is_empty() {
            return;
        }
        for bucket in &cluster.buckets {
            let request = api::GetBucketConfiguration::new(&bucket.name).request();
            if let Ok(view) = self.get(request).await {
                cluster.configurations.insert(bucket.name.clone(), view);
            }
        }
    }

    async fn read_histories(&mut self, cluster: &mut Cluster) -> anyhow::Result<()> {
        let exists = |name: &str| cluster.buckets.iter().any(|it| it.name == name);
        let entries = self
            .file
            .bucket
            .iter()
            .filter(|it| it.has_history() && exists(it.name()));
        for entry in entries.cloned().collect::<Vec<_>>() {
            let name = entry.name();
            let current = self.get(api::GetHistory::new(name).request()).await?;
            let mut wanted = entry.snapshot_schedules.iter().flatten();
            let adds_schedule =
                wanted.any(|it| settings::find(&current.settings, it.every_seconds).is_none());
            let history = BucketHistory {
                snapshots: match adds_schedule && current.snapshots > 0 {
                    true => self.admin.all_snapshots(name).await?,
                    false => Vec::new(),
                },
                settings: current.settings,
            };
            cluster.histories.insert(name.to_owned(), history);
        }
        Ok(())
    }

    /// Sends `request`, and retries until the deadline while the admin API is unavailable.
    async fn get<V: DeserializeOwned + Clone>(
        &mut self,
        request: ApiRequest<V>,
    ) -> anyhow::Result<V> {
        loop {
            let client = &self.admin.client;
            let response = client.send(request.clone()).await;
            let is_reachable = response.as_ref().is_ok_and(|it| !it.is_unavailable());
            match response.and_then(ApiResponse::error_for_status) {
                Ok(response) => return response.json(),
                Err(error) if is_reachable => return Err(error),
                Err(error) => {
                    if !self.retry.wait(&format!("{error:#}")).await {
                        return Err(error);
                    }
                }
            }
        }
    }

    /// Saves the values that now match the file, and removes the notes of deleted items.
    async fn save_notes(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let mut notes = notes(&self.file, cluster).into_iter();
        loop {
            let applied: BTreeMap<_, _> = notes.by_ref().take(MAX_NOTES_PER_REQUEST).collect();
            if applied.is_empty() {
                return Ok(());
            }
            let change = AppliedChange { applied };
            let request = api::ChangeApplied.with(&change);
            self.admin.client.call(request).await?;
        }
    }
}
