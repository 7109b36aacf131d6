//! `holdfast admin bucket`: lists, creates, configures, moves and deletes buckets.

mod owner;
pub(crate) mod quota;
pub(crate) mod rate_limit;
mod read_mode;
mod show;
mod switches;
pub(crate) mod words;

use anyhow::Context as _;
use clap::{Args, Subcommand};
use holdfast_admin_api::api;
use holdfast_admin_api::buckets::{BucketChange, BucketView};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::endpoint::route::DeletedView;

use crate::buckets::owner::BucketMoveArgs;
use crate::buckets::quota::BucketQuotaArgs;
use crate::buckets::rate_limit::BucketRateArgs;
use crate::buckets::read_mode::BucketReadModeArgs;
use crate::buckets::switches::SwitchCommand;
use crate::iam::publish::PublishArgs;
use crate::regions::BucketConfineArgs;
use crate::storage::policies::ReencodeArgs;
use crate::text::show::buckets;
use crate::{Admin, done};

#[derive(Debug, Subcommand)]
pub enum BucketCommand {
    /// List the buckets of all accounts with their owners, usage and limits.
    List,
    /// Create a bucket.
    Create(BucketCreateArgs),
    /// Show a bucket's usage and all its settings.
    Show {
        /// The bucket.
        name: String,
    },
    /// Delete an empty bucket with its settings and unfinished uploads.
    Delete {
        /// The bucket.
        name: String,
    },
    /// Move a bucket to another account, without copying its objects.
    Move(BucketMoveArgs),
    /// Set the storage policy for new objects of a bucket.
    SetPolicy {
        /// The bucket.
        #[arg(value_name = "NAME")]
        name: String,
        /// The policy.
        #[arg(value_name = "POLICY")]
        policy: String,
    },
    /// Convert existing objects to the bucket's current policy. The bucket stays online.
    Reencode(ReencodeArgs),
    /// Restrict the data of an empty bucket to some regions.
    Confine(BucketConfineArgs),
    /// Show or set the default read mode of a bucket.
    ReadMode(BucketReadModeArgs),
    #[command(flatten)]
    Switch(SwitchCommand),
    /// End the protection of a bucket that held the audit log, after the log has moved.
    ReleaseAuditLog {
        /// The bucket.
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Set the quota of a bucket. A limit that you leave out is removed.
    Quota(BucketQuotaArgs),
    /// Set the rate limit of a bucket. A limit that you leave out is removed.
    RateLimit(BucketRateArgs),
    /// Let anyone read the objects of a bucket, but not list them.
    Publish(PublishArgs),
    /// Undo `publish`, for one prefix or for all.
    Unpublish(PublishArgs),
}

#[derive(Debug, Args)]
pub struct BucketCreateArgs {
    /// Its name.
    #[arg(value_name = "NAME")]
    name: String,
    /// Its storage policy [default: default].
    #[arg(long, value_name = "POLICY")]
    policy: Option<String>,
    /// The account that owns the bucket, by name or id [default: the first account].
    #[arg(long, value_name = "ACCOUNT")]
    account: Option<String>,
}

impl Admin {
    pub(super) async fn bucket(&self, command: BucketCommand) -> anyhow::Result<()> {
        match command {
            BucketCommand::List => self.print_value(&self.all_buckets().await?, buckets),
            BucketCommand::Create(args) => {
                let change = BucketChange {
                    name: Some(args.name),
                    policy: args.policy,
                    account: args.account,
                };
                self.show(api::CreateBucket.with(&change), done).await
            }
            BucketCommand::Show { name } => self.show_bucket(&name).await,
            BucketCommand::Delete { name } => {
                let describe = |it: &DeletedView| format!("deleted bucket {}\n", it.deleted);
                self.show(api::DeleteBucket::new(name), describe).await
            }
            BucketCommand::SetPolicy { name, policy } => {
                let change = BucketChange {
                    policy: Some(policy),
                    ..BucketChange::default()
                };
                let request = api::SetBucketStoragePolicy::new(name).with(&change);
                self.show(request, done).await
            }
            BucketCommand::Move(args) => self.move_bucket(args).await,
            BucketCommand::Reencode(args) => self.reencode(args).await,
            BucketCommand::ReadMode(args) => self.read_mode(args).await,
            BucketCommand::Switch(SwitchCommand(request)) => self.show(request, done).await,
            BucketCommand::ReleaseAuditLog { name } => {
                self.show(api::ReleaseAuditBucket::new(name), done).await
            }
            BucketCommand::Confine(args) => self.confine(args).await,
            BucketCommand::Publish(args) => self.publish(args).await,
            BucketCommand::Unpublish(args) => self.unpublish(args).await,
            BucketCommand::Quota(args) => self.set_quota(args).await,
            BucketCommand::RateLimit(args) => self.limit_bucket(args).await,
        }
    }

    pub(crate) async fn find_bucket(&self, name: &str) -> anyhow::Result<BucketView> {
        // A name sorts before all longer names that begin with it, so one result is enough.
        let first = api::ListBuckets::new().prefix(Some(name)).limit(Some(1));
        let buckets = self.fetch(first).await?.buckets;
        let bucket = buckets.into_iter().find(|it| it.name == name);
        bucket
            .with_context(|| format!("there is no bucket {name}: see `holdfast admin bucket list`"))
    }
}
