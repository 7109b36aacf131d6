//! `holdfast admin metadata`: backups while it is served, and what is done with one while it is not.

mod take_over;

use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin::api;
use holdfast_admin::backups::{BackupView, BackupsView, TakeBackup};
use holdfast_admin::endpoint::Endpoint as _;
use holdfast_metadata::PostgresUrl;
use holdfast_metadata::backup::{Restore, RestoreInto, restore};
use holdfast_metadata::image::{ImageInfo, ImageReader};
use holdfast_metadata::row_journal::rfc3339;
use holdfast_storage_node::ShelfFolder;
use holdfast_types::{Clock as _, SystemClock};

use self::take_over::TakeOverArgs;
use super::recover::command::{self as recover, RecoverArgs};
use super::relocate::{self, MoveArgs};
use super::show::{bytes, headed};
use super::verify::AdminVerifyArgs;
use super::{Admin, done, out};
use crate::dates;
use crate::progress::Progress;
use crate::start::{DataFolder, closed_shelves, cluster_of};

#[derive(Debug, Subcommand)]
pub(crate) enum MetadataCommand {
    /// Write a consistent backup of all metadata to a new file on the server's machine, or into a
    /// bucket.
    Backup(BackupArgs),
    /// List and forget backups.
    #[command(subcommand)]
    Backups(BackupsCommand),
    /// Recover lost metadata from the journal of PostgreSQL, or from a backup that was stored in a bucket. Reads the
    /// drives of a stopped store or storage nodes. Without --to, lists what they have.
    RecoverBackup(RecoverArgs),
    /// Check a backup file completely and summarise its content. Needs no server.
    Verify(FileArgs),
    /// Restore a stopped store's metadata from a backup, into DATA or an empty PostgreSQL database.
    /// Afterwards no data is deleted from the drives until `reconcile --confirm`.
    Restore(RestoreArgs),
    /// Move a stopped store's metadata from DATA to PostgreSQL, or back. With --node and --zone,
    /// also turn the store into a cluster.
    Move(MoveArgs),
    /// Assign the drives to a PostgreSQL database that they refuse because it is older or a
    /// different one. Objects that only the other database knows become unreachable.
    TakeOver(TakeOverArgs),
    /// After a restore, compare the metadata with the drives. `--confirm` accepts the result.
    Reconcile(ReconcileArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum BackupsCommand {
    /// List the backups, and until when each pins the data that it refers to.
    List,
    /// Forget a backup, so that the data it pinned may be deleted.
    Forget(ForgetArgs),
}

#[derive(Debug, Args)]
pub(crate) struct BackupArgs {
    /// The new file: an absolute path on the server's machine.
    #[arg(long, value_name = "FILE", required_unless_present = "to_bucket")]
    to: Option<PathBuf>,
    /// A bucket of this store and the key of a new object in it [default key: one with the current
    /// time].
    #[arg(long, value_name = "BUCKET[/KEY]", conflicts_with = "to")]
    to_bucket: Option<String>,
    /// Keep all object data that the backup refers to for this many days.
    #[arg(long, value_name = "DAYS", default_value_t = 7)]
    keep_days: u32,
}

#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// The backup's id, as `backups list` shows it.
    #[arg(value_name = "ID")]
    id: String,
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
}

#[derive(Debug, Args)]
pub(crate) struct ReconcileArgs {
    /// Accept the result of the last comparison. Unknown fragments may be deleted from then on.
    #[arg(long)]
    confirm: bool,
}

/// Runs a command that needs no server; gives back one that does.
pub(super) async fn offline(
    command: MetadataCommand,
    data: &std::path::Path,
    as_json: bool,
) -> anyhow::Result<Option<MetadataCommand>> {
    match command {
        MetadataCommand::Verify(FileArgs { file }) => {
            let info = tokio::task::spawn_blocking(move || read(&file, as_json)).await??;
            tell(&info, as_json)?;
            Ok(None)
        }
        MetadataCommand::Restore(args) => {
            restore_into(args, data, as_json).await?;
            Ok(None)
        }
        MetadataCommand::RecoverBackup(args) => {
            recover::run(args, data, as_json).await?;
            Ok(None)
        }
        MetadataCommand::Move(args) => {
            relocate::run(args, data, as_json).await?;
            Ok(None)
        }
        MetadataCommand::TakeOver(args) => {
            take_over::run(args).await?;
            Ok(None)
        }
        online => Ok(Some(online)),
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

pub(super) fn tell(info: &ImageInfo, as_json: bool) -> anyhow::Result<()> {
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
    // Held to the end: nobody serves it meanwhile. The metadata of a cluster goes without.
    let mut data = match root.exists() || !is_into_postgres {
        true => Some(DataFolder::take(root)?),
        false => None,
    };
    let (mut shelves, mut cluster) = (Vec::new(), None);
    if let Some(data) = &data {
        shelves = closed_shelves(data, ShelfFolder::Metadata).await?;
        cluster = cluster_of(data)?;
    }
    let into = match (args.into, &data) {
        (Some(url), _) => RestoreInto::Postgres(url.secret().to_owned()),
        (None, Some(data)) => {
            data.make_database_folder()?;
            RestoreInto::Sqlite(data.database())
        }
        (None, None) => bail!("there is no data folder to restore into"),
    };
    let progress = Progress::of_file(as_json, "restoring", &content)?;
    let restored = restore(Restore {
        file: args.file,
        content,
        into,
        cluster,
        shelves,
        now_ms: SystemClock.now_ms(),
    })
    .await?;
    progress.stop();
    // From now on a start asks for this database and for no other. Only a cluster has nodes.
    let mut tables = restored.info.tables.iter();
    let is_of_cluster = tables.any(|(name, rows, _)| name == "nodes" && *rows > 0);
    if let (Some(cluster), false) = (restored.info.cluster, is_of_cluster) {
        let data = match data.take() {
            Some(data) => data,
            None => DataFolder::take(root)?,
        };
        data.marker().write(cluster, is_into_postgres)?;
    }
    tell(&restored.info, as_json)?;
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

impl Admin {
    pub(super) async fn metadata(&self, command: MetadataCommand) -> anyhow::Result<()> {
        match command {
            MetadataCommand::Backup(args) => self.backup(args).await,
            MetadataCommand::Backups(BackupsCommand::List) => {
                self.show(api::ListBackups.request(), backups_table).await
            }
            MetadataCommand::Backups(BackupsCommand::Forget(ForgetArgs { id })) => {
                self.show(api::ForgetBackup::new(id).request(), done).await
            }
            MetadataCommand::Reconcile(ReconcileArgs { confirm: true }) => {
                self.show(api::ConfirmRestore.request(), done).await
            }
            MetadataCommand::Reconcile(_) => self.reconcile().await,
            MetadataCommand::Verify(_)
            | MetadataCommand::Restore(_)
            | MetadataCommand::Move(_)
            | MetadataCommand::TakeOver(_)
            | MetadataCommand::RecoverBackup(_) => bail!("this command runs without a server"),
        }
    }

    async fn backup(&self, args: BackupArgs) -> anyhow::Result<()> {
        let keep = Duration::from_secs(u64::from(args.keep_days) * 24 * 3600);
        let (bucket, key) = match args.to_bucket.as_deref().map(|to| to.split_once('/')) {
            Some(Some((bucket, key))) => (Some(bucket.to_owned()), Some(key.to_owned())),
            Some(None) => (args.to_bucket, None),
            None => (None, None),
        };
        let request = api::TakeBackup.with(&TakeBackup {
            file: args.to.map(|to| to.display().to_string()),
            bucket,
            key,
            keep_seconds: Some(keep.as_secs()),
        });
        // One request does all of it, so only the elapsed time is known.
        let progress = Progress::start(self.json, "backing up the metadata");
        let answer = self.client.call(request).await?;
        progress.stop();
        self.print(&answer, |taken: &BackupView| {
            format!(
                "{}: {}; the data that it refers to is kept until {}\n",
                taken.place,
                bytes(taken.bytes),
                dates::minute(taken.expires_ms)
            )
        })
    }

    async fn reconcile(&self) -> anyhow::Result<()> {
        let view = self.fetch(api::ListBackups.request()).await?;
        if view.reconcile_pending_since_ms.is_none() {
            return match self.json {
                true => out("{\"reconcile_pending_since_ms\":null}\n"),
                false => out("there is no restore to reconcile\n"),
            };
        }
        eprintln!(
            "comparing the restored metadata with the drives. BROKEN marks data that the backup \
             refers to but the drives lack. Fragments that are unknown to the restored metadata \
             belong to newer or deleted objects, and are deleted some time after `--confirm`."
        );
        self.verify(&AdminVerifyArgs::default()).await
    }
}

pub(super) fn backups_table(view: &BackupsView) -> String {
    let mut table = headed(&["id", "taken", "pins until", "holds", "size", "place"]);
    for backup in &view.backups {
        let size = match backup.bytes {
            0 => "incomplete".to_owned(),
            len => bytes(len),
        };
        table.add_row([
            Cell::new(&backup.id),
            Cell::new(dates::minute(backup.taken_ms)),
            Cell::new(dates::minute(backup.expires_ms)),
            Cell::new(backup.holds_bytes.map_or_else(String::new, bytes)),
            Cell::new(size),
            Cell::new(&backup.place),
        ]);
    }
    let pending = match view.reconcile_pending_since_ms {
        None => String::new(),
        Some(since) => format!(
            "restored {}: no data is deleted until `holdfast admin metadata reconcile --confirm`\n",
            dates::minute(since)
        ),
    };
    format!("{table}\n{pending}")
}
