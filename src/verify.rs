//! `holdfast verify`: checks a stopped store without changing it, and reports what is broken.
//!
//! A running store is verified with `holdfast admin verify`, which prints the same report.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use holdfast_admin_cli::maintenance::verify::show::position;
use holdfast_admin_cli::maintenance::verify::{DepthArgs, tell};
use holdfast_admin_cli::text::progress::Progress;
use holdfast_types::FragmentStore;
use holdfast_workers::WorkerConfig;
use holdfast_workers::healing::verify::{Report, Verifier, Watch};
use tokio_util::sync::CancellationToken;

use crate::block_on;
use crate::config::{Config, METADATA_URL, MetadataConfig};
use crate::roles::gateway::blobs_without_reporting;
use crate::start::inspect;
use crate::start::journal::file_stores_in_use;

/// Options of `verify`.
#[derive(Debug, Args)]
pub(crate) struct VerifyArgs {
    /// The data folder of the stopped store.
    #[arg(
        long,
        value_name = "DIR",
        env = "HOLDFAST_DATA",
        default_value = crate::config::DEFAULT_DATA,
        value_parser = crate::cli::folder()
    )]
    pub(crate) data: std::path::PathBuf,
    /// The store's configuration file. It gives the location of the metadata and the grace period
    /// of unreferenced fragments.
    #[arg(long, value_name = "FILE", env = "HOLDFAST_CONFIG")]
    pub(crate) config: Option<std::path::PathBuf>,
    #[command(flatten)]
    pub(crate) depth: DepthArgs,
    /// Print the report as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

/// Verifies the store of a data folder; fails if something is broken.
pub(crate) fn run(args: &VerifyArgs) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new().context("can't start the runtime")?;
    let report = block_on(&runtime, verify(args))?;
    tell(&report, args.json)
}

/// Returns how old a fragment without a metadata row must be before it is reported. By then the
/// inventory, the worker that compares the drives with the metadata, must have found it.
pub(crate) fn grace_ms(workers: &WorkerConfig) -> u64 {
    let found_after = workers
        .unknown_age_seconds
        .saturating_add(workers.inventory_period_seconds.saturating_mul(2));
    found_after.saturating_mul(1000)
}

async fn verify(args: &VerifyArgs) -> anyhow::Result<Report> {
    let config = Config::read_or_default(args.config.as_deref())?;
    let url =
        MetadataConfig::with_environment(std::env::var_os(METADATA_URL), config.metadata)?.url;
    let opened = inspect::open(&args.data, url).await?;
    let store: Arc<dyn FragmentStore> = Arc::clone(&opened.store) as Arc<dyn FragmentStore>;
    let verifier = Verifier {
        metadata: opened.metadata.clone(),
        blobs: blobs_without_reporting(Arc::clone(&store)),
        store,
        journal: file_stores_in_use(&opened.store, &opened.metadata),
        clock: Arc::clone(&opened.clock),
        region: opened.region.clone(),
        grace_ms: grace_ms(&config.worker),
        is_live: false,
        wait_budget: Duration::ZERO,
    };
    let watch = Watch::new();
    let progress = show_progress(watch.clone(), args.json);
    let never_cancelled = CancellationToken::new();
    let report = verifier
        .run(args.depth.depth(), &watch, &never_cancelled)
        .await;
    progress.stop();
    opened.metadata.close().await;
    drop(opened.data);
    Ok(report?)
}

fn show_progress(watch: Watch, json: bool) -> Progress {
    Progress::poll(json, move || {
        let status = watch.read();
        let found = (status.broken, status.degraded);
        position(
            status.phase.words(),
            (status.done, status.total, status.is_total_estimated),
            found,
        )
    })
}
