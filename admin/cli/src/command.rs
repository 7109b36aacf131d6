//! The subcommands of `holdfast admin`, and their dispatch.

use anyhow::bail;
use clap::{Args, Subcommand};
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::status::probes::ReadyView;
use holdfast_macros::boxed;

use crate::apply::ApplyArgs;
use crate::buckets::BucketCommand;
use crate::buckets::rate_limit::KeyRateArgs;
use crate::client::{ApiResponse, Client, Connection};
use crate::https::HttpsCommand;
use crate::iam::IamArgs;
use crate::iam::key_pair::KeyPairArgs;
use crate::maintenance::clock::ClockArgs;
use crate::maintenance::verify::AdminVerifyArgs;
use crate::maintenance::workers::{DriveCommand, RepairCommand, WorkerCommand};
use crate::regions::{RegionCommand, ReplicationCommand};
use crate::snapshots::SnapshotCommand;
use crate::snapshots::forks::ForkCommand;
use crate::snapshots::history::HistoryCommand;
use crate::storage::nodes::NodeCommand;
use crate::storage::policies::PolicyCommand;
use crate::text::show;
use crate::webhook::WebhookCommand;
use crate::{Admin, done, out};

// The commands about the whole store, which the help lists first.
#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Make the store match a cluster file: regions, nodes, policies, buckets, limits, users.
    Apply(ApplyArgs),
    /// Print the cluster file of the running store, without secrets.
    Export,
    /// Show a verdict, each problem with its next step, and the state of every part of the store.
    Status(crate::status::StatusArgs),
    /// Show where the space is: each kind of data, with the command that frees it.
    Space(crate::storage::space::SpaceArgs),
    /// Show who stores and requests how much, who is busy now, and which folders are cold.
    Usage(crate::usage::UsageArgs),
    /// Exit 0 if the server is ready. From another machine you need a key to see why it is not.
    Ready(ReadyArgs),
    /// Check a running store for damage, and queue bad fragments for repair.
    Verify(AdminVerifyArgs),
}

#[derive(Debug, Subcommand)]
pub enum TopicCommand {
    /// Show whether the server's clock is trusted, or confirm that it is correct.
    Clock(ClockArgs),
    /// Show or replace the HTTPS certificate.
    #[command(subcommand)]
    Https(HttpsCommand),
    /// Manage storage nodes, the machines that hold a cluster's drives.
    #[command(subcommand)]
    Node(NodeCommand),
    /// Manage regions: sites with their own drives and gateways that share one namespace.
    #[command(subcommand)]
    Region(RegionCommand),
    /// Inspect and control replication between regions.
    #[command(subcommand)]
    Replication(ReplicationCommand),
    /// List, add, drain and remove drives.
    #[command(subcommand)]
    Drive(DriveCommand),
    /// List, pause and throttle background work.
    #[command(subcommand)]
    Worker(WorkerCommand),
    /// Show pending repairs, or start a repair pass.
    #[command(subcommand)]
    Repair(RepairCommand),
    /// Manage buckets and their policies, quotas and limits.
    #[command(subcommand)]
    Bucket(BucketCommand),
    /// Take, compare, restore and schedule snapshots of buckets.
    #[command(subcommand)]
    Snapshot(SnapshotCommand),
    /// Manage a bucket's history window (automatic snapshots of every second), size limit and change feed.
    #[command(subcommand)]
    History(HistoryCommand),
    /// Manage forks: writable buckets that start as a past state of another bucket.
    #[command(subcommand)]
    Fork(ForkCommand),
    /// Manage storage policies: the layout of objects and their copies in other regions.
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Manage accounts, users, groups, roles, their policies and keys; explain why a request is denied.
    Iam(IamArgs),
    /// Move buckets in from another S3 store, and users and keys from a MinIO.
    #[command(subcommand)]
    Import(crate::import::ImportCommand),
    /// Serve a bucket of another S3 store, and keep the objects that are read most.
    #[command(subcommand)]
    Cache(crate::cache::CacheCommand),
    /// Replicate buckets to other S3 services.
    #[command(subcommand)]
    Link(crate::link::LinkCommand),
    /// Show the requests of all gateways as they happen.
    Trace(crate::trace::TraceArgs),
    /// Manage root keys. For the keys of users, see `holdfast admin iam key`.
    #[command(subcommand)]
    Key(KeyCommand),
    /// Check the webhook that gets the findings.
    #[command(subcommand)]
    Alert(AlertCommand),
    /// Manage webhooks, which receive bucket events.
    #[command(subcommand)]
    Webhook(WebhookCommand),
}

#[derive(Debug, Args)]
pub struct ReadyArgs {
    /// Require that writes work too. By default, reads are enough.
    #[arg(long)]
    pub(crate) writes: bool,
}

#[derive(Debug, Subcommand)]
pub enum AlertCommand {
    /// Have the server post a test message.
    Test,
}

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Create or import a root key, which has all rights unless you limit it. For a person or an
    /// application, use `holdfast admin iam key create`. Prints the secret once.
    Create(KeyCreateArgs),
    /// List the keys. Secrets are never shown.
    List,
    /// Set a key's rate limits. A limit that you omit is removed.
    RateLimit(KeyRateArgs),
    /// Delete a key. Requests signed with it are refused from then on.
    Delete {
        /// The access key.
        #[arg(value_name = "KEY")]
        access_key: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum MasterKeyCommand {
    /// List the master keys and how many data keys each wraps. The keys themselves are never shown.
    List,
    /// Create a new master key and rewrap existing data keys with it in the background. In a
    /// cluster, this prints the steps to follow.
    Rotate,
    /// Remove an old master key that no longer wraps any data key.
    Retire {
        /// The master key's id, as `list` shows it.
        #[arg(value_name = "ID")]
        id: String,
        /// Declare the key permanently lost. All objects encrypted under it stay unreadable.
        #[arg(long)]
        lost: bool,
    },
    /// Encrypt the secrets of access keys, after all gateways and workers have been given the master key.
    EncryptSecrets,
}

#[derive(Debug, Args)]
pub struct KeyCreateArgs {
    #[command(flatten)]
    pub(crate) pair: KeyPairArgs,
    /// What the key is for.
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) description: String,
    /// Limit the key to S3: it can't use the admin API, so it can't create other keys.
    #[arg(long)]
    pub(crate) s3_only: bool,
    /// Limit the key to reading and listing. Implies --s3-only.
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Limit the key to this bucket. Implies --s3-only. May be given several times.
    #[arg(long, value_name = "NAME")]
    pub(crate) bucket: Vec<String>,
}

impl StoreCommand {
    #[boxed(?Send)]
    pub async fn run(self, connection: &dyn Connection) -> anyhow::Result<()> {
        let admin = || Admin::new(connection);
        match self {
            Self::Apply(args) => admin()?.apply(&args).await,
            Self::Export => admin()?.export().await,
            Self::Status(args) => admin()?.status(&args, connection).await,
            Self::Space(args) => admin()?.space(&args).await,
            Self::Usage(args) => args.run(connection).await,
            Self::Ready(args) => ready(connection, &args).await,
            Self::Verify(args) => admin()?.verify(&args).await,
        }
    }
}

impl MasterKeyCommand {
    #[boxed(?Send)]
    pub async fn run(self, connection: &dyn Connection) -> anyhow::Result<()> {
        let admin = Admin::new(connection)?;
        match self {
            Self::List => admin.show(api::ListMasterKeys, show::master_keys).await,
            Self::EncryptSecrets => admin.show(api::EncryptSecrets, show::master_keys).await,
            Self::Rotate => admin.show(api::RotateMasterKey, show::new_master_key).await,
            Self::Retire { id, lost } => admin.retire_master_key(&id, lost).await,
        }
    }
}

impl TopicCommand {
    #[boxed(?Send)]
    pub async fn run(self, connection: &dyn Connection) -> anyhow::Result<()> {
        let admin = Admin::new(connection)?;
        match self {
            Self::Alert(AlertCommand::Test) => admin.show(api::TestAlerts, done).await,
            Self::Webhook(command) => admin.webhook(command).await,
            Self::Clock(args) => admin.clock(&args).await,
            Self::Https(command) => admin.https(command, connection).await,
            Self::Node(command) => admin.node(command).await,
            Self::Region(command) => admin.region(command).await,
            Self::Replication(command) => admin.replication(command).await,
            Self::Drive(command) => admin.drive(command).await,
            Self::Worker(command) => admin.worker(command).await,
            Self::Repair(command) => admin.repair(command).await,
            Self::Bucket(command) => admin.bucket(command).await,
            Self::Snapshot(command) => admin.snapshot(command).await,
            Self::History(command) => admin.history(command).await,
            Self::Fork(command) => admin.fork(command).await,
            Self::Iam(args) => admin.iam(args).await,
            Self::Import(command) => admin.import(command).await,
            Self::Cache(command) => admin.cache(command).await,
            Self::Link(command) => admin.link(command).await,
            Self::Trace(args) => admin.trace(args).await,
            Self::Policy(command) => admin.policy(command).await,
            Self::Key(KeyCommand::List) => admin.show(api::ListKeys, show::keys).await,
            Self::Key(KeyCommand::Create(key)) => admin.create_key(key).await,
            Self::Key(KeyCommand::RateLimit(args)) => admin.limit_key(args).await,
            Self::Key(KeyCommand::Delete { access_key }) => admin.delete_key(&access_key).await,
        }
    }
}

/// Checks readiness, first without a key. A server on another machine gives its reasons only to a
/// signed request, so the request is repeated with a key if needed.
async fn ready(connection: &dyn Connection, args: &ReadyArgs) -> anyhow::Result<()> {
    let readiness = api::GetReadiness::new().writes(args.writes.then_some(""));
    let unsigned = Client::new(connection, None)?;
    let mut response = unsigned.send(readiness.request()).await?;
    let has_reasons = |response: &ApiResponse<ReadyView>| {
        let view = response.json();
        view.is_ok_and(|it| it.readiness.writes || !it.readiness.reasons.is_empty())
    };
    if response.is_forbidden() || !has_reasons(&response) {
        match connection.credentials() {
            Ok(key) => {
                let signed = Client::new(connection, Some(key))?;
                let with_reasons = signed.send(readiness.request()).await?;
                // If the key may not read the reasons, keep the unsigned response.
                if response.is_forbidden() || !with_reasons.is_forbidden() {
                    response = with_reasons;
                }
            }
            Err(error) if response.is_forbidden() => return Err(error),
            Err(_) => {}
        }
    }
    if response.is_forbidden() {
        return response.error_for_status().map(drop);
    }
    let view: ReadyView = response.json()?;
    if connection.wants_json() {
        out(&response.text())?;
    } else {
        out(&show::ready(&view))?;
    }
    if view.ready {
        Ok(())
    } else {
        bail!("not ready")
    }
}
