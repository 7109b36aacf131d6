//! `holdfast admin cache`: manages caches. A *cache* is a read-only bucket that serves a bucket of
//! another S3 service, and keeps copies of some of its objects.

use clap::{Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::links::caches::{CacheFields, CacheView, CachesView};
use holdfast_admin_api::units::{bytes, duration};

use crate::link::{RemoteArgs, link_name};
use crate::snapshots::text::printable;
use crate::text::show::{headed, number};
use crate::text::units;
use crate::{Admin, done};

#[derive(Debug, Subcommand)]
pub enum CacheCommand {
    /// Create a read-only bucket that serves a bucket of another S3 store, and keeps the objects that are read most.
    Create(Box<CacheArgs>),
    /// Change a cache's budget or staleness.
    Update {
        /// The cache.
        bucket: String,
        /// The most bytes to keep, such as 2TiB. Parity comes on top.
        #[arg(long, value_name = "SIZE", value_parser = units::size, required_unless_present = "max_stale")]
        budget: Option<u64>,
        /// Serve a copy for this long without asking the source, such as 10m, or 0.
        #[arg(long, value_name = "DURATION", value_parser = units::seconds)]
        max_stale: Option<u64>,
    },
    /// Show each cache's size, hits, and the bytes that it has fetched and saved.
    #[command(visible_alias = "list")]
    Status,
    /// Delete a cache's bucket with its copies and pins. Nothing is deleted at the source.
    Remove {
        /// The cache.
        bucket: String,
    },
}

#[derive(Debug, Args)]
pub struct CacheArgs {
    /// The bucket at the other store.
    bucket: String,
    /// The address of the other store's S3 API, without a bucket.
    #[arg(long, value_name = "URL", required_unless_present = "link")]
    from: Option<String>,
    #[command(flatten)]
    remote: RemoteArgs,
    /// The name under which the address and the key are stored [default: the host and port]. Without --from, an existing link.
    #[arg(long, value_name = "NAME")]
    link: Option<String>,
    /// Give the bucket another name here.
    #[arg(long = "as", value_name = "NAME")]
    name_here: Option<String>,
    /// The most bytes to keep, such as 2TiB. Parity comes on top.
    #[arg(long, value_name = "SIZE", value_parser = units::size)]
    budget: u64,
    /// Serve a copy for this long without asking the source, such as 10m [default: 0, so never stale].
    #[arg(long, value_name = "DURATION", value_parser = units::seconds)]
    max_stale: Option<u64>,
}

impl Admin {
    pub(super) async fn cache(&self, command: CacheCommand) -> anyhow::Result<()> {
        match command {
            CacheCommand::Create(args) => self.create_cache(*args).await,
            CacheCommand::Update {
                bucket,
                budget,
                max_stale,
            } => {
                let fields = CacheFields {
                    budget_bytes: budget,
                    max_stale_seconds: max_stale,
                    ..CacheFields::default()
                };
                let request = api::SetCache::new(bucket).with(&fields);
                self.show(request, describe).await
            }
            CacheCommand::Status => self.show(api::ListCaches, table).await,
            CacheCommand::Remove { bucket } => self.show(api::RemoveCache::new(bucket), done).await,
        }
    }

    async fn create_cache(&self, args: CacheArgs) -> anyhow::Result<()> {
        let default_link = || link_name(args.from.as_deref().unwrap_or_default());
        let link = args.link.unwrap_or_else(default_link);
        if let Some(url) = args.from {
            let source = args.remote.complete_fields(url)?;
            self.fetch(api::AddLink::new(&link).with(&source)).await?;
        } else {
            anyhow::ensure!(
                args.remote.is_empty(),
                "the options of the other store need --from: to change link {link}, use `holdfast admin link update`"
            );
        }
        let request = api::SetCache::new(args.name_here.as_ref().unwrap_or(&args.bucket));
        let fields = CacheFields {
            link: Some(link),
            source_bucket: Some(args.bucket),
            budget_bytes: Some(args.budget),
            max_stale_seconds: args.max_stale,
        };
        self.show(request.with(&fields), describe).await
    }
}

fn describe(cache: &CacheView) -> String {
    let staleness = match cache.max_stale_seconds {
        0 => String::new(),
        seconds => format!(", and its answers may be {} old", duration(seconds)),
    };
    format!(
        "bucket {} is a cache of {}/{}: it keeps up to {}{staleness}\n",
        cache.bucket,
        cache.link,
        cache.source_bucket,
        bytes(cache.budget_bytes)
    )
}

fn table(view: &CachesView) -> String {
    if view.caches.is_empty() {
        return "there are no caches\n".to_owned();
    }
    let mut table = headed(&[
        "BUCKET", "SOURCE", "STATE", "OBJECTS", "SIZE", "BUDGET", "HITS", "MISSES", "FETCHED",
        "SAVED",
    ]);
    let mut errors = String::new();
    for cache in &view.caches {
        let state = match (cache.is_removed, &cache.error) {
            (true, _) => "removing",
            (_, Some(_)) => "failing",
            _ => "serving",
        };
        table.add_row([
            Cell::new(&cache.bucket),
            Cell::new(format!("{}/{}", cache.link, cache.source_bucket)),
            Cell::new(state),
            number(cache.objects.to_string()),
            number(bytes(cache.bytes)),
            number(bytes(cache.budget_bytes)),
            number(cache.hits.to_string()),
            number(cache.misses.to_string()),
            number(bytes(cache.fetched_bytes)),
            number(bytes(cache.saved_bytes)),
        ]);
        if let Some(error) = &cache.error {
            errors += &format!("{}: {}\n", cache.bucket, printable(error));
        }
    }
    format!("{}\n{errors}", table.trim_fmt())
}
