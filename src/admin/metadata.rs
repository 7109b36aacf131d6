//! `holdfast admin metadata`: backups of a running store, and offline commands such as verify and
//! restore.

mod access;
mod take_over;

use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin_api::units::bytes;
use holdfast_admin_cli::maintenance::backups::{
    BackupArgs, BackupsCommand, ReconcileArgs, RestorePointCommand,
};
use holdfast_admin_cli::text::progress::Progress;
use holdfast_admin_cli::text::show::headed;
use holdfast_admin_cli::{Admin, out};
use holdfast_metadata::PostgresUrl;
use holdfast_metadata::recovery::backup::{Restore, RestoreTarget, restore};
use holdfast_metadata::recovery::image::{ImageInfo, ImageReader};
use holdfast_metadata::recovery::row_journal::rfc3339;
use holdfast_storage_node::FileStoreFolder;
use holdfast_types::{Clock as _, SystemClock};

pub(super) use self::access::newest_state_path;
use self::take_over::TakeOverArgs;
use super::recover::command as recover;
use super::recover::command::RecoverArgs;
use super::relocate::{self, MoveArgs};
use crate::cli::ConnectionArgs;
use crate::config::DEFAULT_DATA;
use crate::start::{DataFolder, cluster_of, read_only_file_stores};

#[derive(Debug, Subcommand)]
pub(crate) enum MetadataCommand {
    /// Write a consistent backup of all metadata to a new file on the server's machine, or into a
    /// bucket.
    Backup(BackupArgs),
    /// List and forget the metadata backups that were written to files or buckets.
    #[command(subcommand)]
    Backups(BackupsCommand),
    /// List, extend and release restore points: automatic metadata backups from just before PostgreSQL lost rows.
    #[command(subcommand)]
    RestorePoint(RestorePointCommand),
    /// Recover lost metadata from the continuous backup (journal) of PostgreSQL, or from a backup that was stored in a bucket. Reads the
    /// drives of a stopped store or storage nodes. Without --to, lists what they have.
    RecoverBackup(RecoverArgs),
    /// Check a backup file completely and summarise its content. Needs no server.
    Verify(FileArgs),
    /// Restore a stopped store's metadata from a backup, into DATA or an empty PostgreSQL database.
    /// Later revocations stay. Afterwards no data is deleted from the drives until `reconcile --confirm`.
    Restore(RestoreArgs),
    /// Move a stopped store's metadata from DATA to PostgreSQL, or back. With --node and --zone,
    /// also turn the store into a cluster.
    Move(MoveArgs),
    /// Assign the drives to a PostgreSQL database that they refuse because it is older or a
    /// different one. Objects that only the other database knows become unreachable.
    #[command(name = "claim-drives")]
    TakeOver(TakeOverArgs),
    /// After a restore, compare the metadata with the drives. `--confirm` accepts the result.
    Reconcile(ReconcileArgs),
}

#[derive(Debug, Args)]
pub(crate) struct FileArgs {
    /// The backup file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// The backup file.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Restore into this empty PostgreSQL database (`postgres://...`) instead of DATA.
    #[arg(long, value_name = "URL")]
    into: Option<PostgresUrl>,
    /// Restore access as it was: keys, rights and public buckets that were revoked since work again.
    #[arg(long)]
    old_access: bool,
    /// The state with the later revocations: a newer backup, an SQLite database or `postgres://...` [default: the
    /// newest in DATA, in FILE.newest or on the server of --into].
    #[arg(long, value_name = "FILE|URL", conflicts_with = "old_access")]
    access_from: Option<access::AccessSource>,
    /// Restore although later revocations are unknown. Without this, only list what would be open.
    #[arg(long)]
    yes: bool,
    /// List the later restrictions that would stay and the access that would be open, and change nothing.
    #[arg(long, conflicts_with = "old_access")]
    dry_run: bool,
}

pub(super) async fn run(
    command: MetadataCommand,
    connection: &ConnectionArgs,
) -> anyhow::Result<()> {
    // These commands change a store's files. So unlike other admin commands, they never default to
    // the data folder of the installed service.
    let data = connection.data.as_deref().unwrap_or(DEFAULT_DATA.as_ref());
    let as_json = connection.json;
    match command {
        MetadataCommand::Backup(args) => Admin::new(connection)?.backup(args).await,
        MetadataCommand::Backups(command) => Admin::new(connection)?.backups(command).await,
        MetadataCommand::RestorePoint(command) => {
            Admin::new(connection)?.restore_point(command).await
        }
        MetadataCommand::Reconcile(args) => Admin::new(connection)?.reconcile(args).await,
        MetadataCommand::Verify(FileArgs { file }) => {
            let info = tokio::task::spawn_blocking(move || read(&file, as_json)).await??;
            print_summary(&info, as_json)
        }
        MetadataCommand::Restore(args) => restore_into(args, data, as_json).await,
        MetadataCommand::RecoverBackup(args) => recover::run(args, data, as_json).await,
        MetadataCommand::Move(args) => relocate::run(args, data, as_json).await,
        MetadataCommand::TakeOver(args) => take_over::run(args).await,
    }
}

fn open(file: &std::path::Path) -> anyhow::Result<File> {
    File::open(file).with_context(|| format!("can't read {}", file.display()))
}

pub(super) fn read(file: &std::path::Path, as_json: bool) -> anyhow::Result<ImageInfo> {
    let open = open(file)?;
    let _progress = Progress::of_file(as_json, "checking the backup", &open)?;
    ImageReader::new(Box::new(BufReader::with_capacity(1 << 20, open)))
        .and_then(ImageReader::verify)
        .with_context(|| format!("{} is not a valid backup", file.display()))
}

pub(super) fn print_summary(info: &ImageInfo, as_json: bool) -> anyhow::Result<()> {
    if as_json {
        return out(&format!("{}\n", serde_json::to_string(info)?));
    }
    let cluster = info.cluster.map_or("-".to_owned(), |id| id.to_string());
    let mut table = headed(&["table", "rows"]);
    for (name, rows, _) in info.tables.iter().filter(|table| table.1 > 0) {
        table.add_row([Cell::new(name), Cell::new(rows)]);
    }
    out(&format!(
        "intact: {} of cluster {cluster}, epoch {}, schema {}\n{table}\n",
        bytes(info.bytes),
        info.epoch,
        info.schema_version
    ))
}

async fn restore_into(
    args: RestoreArgs,
    data: &std::path::Path,
    as_json: bool,
) -> anyhow::Result<()> {
    let content = open(&args.file)?;
    let is_into_postgres = args.into.is_some();
    let root = data;
    // The lock is held to the end, so that no server starts meanwhile. A cluster's metadata needs
    // no data folder.
    let mut data = match root.exists() || !is_into_postgres {
        true => Some(DataFolder::lock(root)?),
        false => None,
    };
    let (mut file_stores, mut cluster) = (Vec::new(), None);
    if let Some(data) = &data {
        file_stores = read_only_file_stores(data, FileStoreFolder::Metadata).await?;
        cluster = cluster_of(data)?;
    }
    let plan = access::plan(&args, &content, data.as_ref(), as_json).await?;
    if args.dry_run {
        eprintln!("{}dry run: nothing was changed", plan.report);
        return Ok(());
    }
    let into = match (args.into, &data) {
        (Some(url), _) => RestoreTarget::Postgres(url.secret().to_owned()),
        (None, Some(data)) => {
            data.create_database_folder()?;
            RestoreTarget::Sqlite(data.database())
        }
        (None, None) => bail!("there is no data folder to restore into"),
    };
    let progress = Progress::of_file(as_json, "restoring", &content)?;
    let restored = restore(Restore {
        file: args.file,
        content,
        into,
        cluster,
        file_stores,
        now_ms: SystemClock.now_ms(),
        revocations: plan.revocations,
    })
    .await?;
    progress.stop();
    // Record in the data folder which kind of database was restored, so that the server later
    // refuses to start with another. Skip this for a cluster's metadata, which is recognized by
    // having storage nodes.
    let mut tables = restored.info.tables.iter();
    let is_cluster_metadata = tables.any(|(name, rows, _)| name == "nodes" && *rows > 0);
    if let (Some(cluster), false) = (restored.info.cluster, is_cluster_metadata) {
        let data = match data.take() {
            Some(data) => data,
            None => DataFolder::lock(root)?,
        };
        data.marker().write(cluster, is_into_postgres)?;
    }
    print_summary(&restored.info, as_json)?;
    eprint!("{}", plan.report);
    if let Some(aside) = restored.set_aside {
        eprintln!("the previous database was moved to {}", aside.display());
    }
    eprintln!(
        "restored as epoch {}. No data is deleted from the drives until you run `holdfast admin \
         metadata reconcile` and confirm its result. The metadata has everything up to {}.",
        restored.epoch,
        rfc3339(restored.info.taken_ms)
    );
    Ok(())
}
