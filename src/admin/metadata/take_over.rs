//! `holdfast admin metadata claim-drives`: assigns the drives to a database that they currently
//! reject, because it is older than the one that last used them, or a different one.

use std::sync::Arc;

use anyhow::{anyhow, bail};
use clap::Args;
use holdfast_admin_api::DEFAULT_REGION;
use holdfast_metadata::{Metadata, MetadataConfig, PostgresUrl};
use holdfast_types::{Region, SystemClock};

#[derive(Debug, Args)]
pub(crate) struct TakeOverArgs {
    /// The database that gets the drives (`postgres://...`).
    #[arg(value_name = "URL")]
    url: PostgresUrl,
}

pub(super) async fn run(TakeOverArgs { url }: TakeOverArgs) -> anyhow::Result<()> {
    let config = MetadataConfig::new(url.secret().to_owned());
    // Any region will do: it matters only for queries about the location of fragments.
    let region = Region::parse(DEFAULT_REGION)?;
    let opened = Metadata::open(&config, region, Arc::new(SystemClock)).await;
    let metadata = opened.map_err(|error| anyhow!("{url}: {error}"))?;
    if metadata.drive_records().await?.is_empty() {
        bail!("{url} has no drive records: name a database with this store's metadata");
    }
    metadata.force_claim().await?;
    metadata.close().await;
    eprintln!(
        "The next process that starts with this database takes the drives, and processes of any other \
         database stop. Nothing is deleted until `holdfast admin metadata reconcile --confirm`."
    );
    Ok(())
}
