//! The commands of `holdfast admin metadata` that call a running store: `backup`, `backups`,
//! `restore-point` and `reconcile`.
//!
//! A backup is a copy of the metadata. While it is kept, the object data that it refers to is not
//! deleted. A *restore point* is a state of the metadata from before the database lost rows. The
//! journal on the drives keeps it, so that it can be recovered. After a restore, nothing is deleted
//! until the operator has *reconciled*: compared the restored metadata with the drives, and
//! confirmed the result.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use comfy_table::Cell;
use holdfast_admin_api::api;
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_admin_api::maintenance::backups::{
    BackupView, BackupsView, ExtendRestorePoint, RestorePointView, RestorePointsView, TakeBackup,
};
use holdfast_admin_api::units::bytes;
use holdfast_macros::boxed;

use crate::maintenance::verify::AdminVerifyArgs;
use crate::text::dates;
use crate::text::progress::Progress;
use crate::text::show::headed;
use crate::{Admin, done, out};

#[derive(Debug, Subcommand)]
pub enum BackupsCommand {
    /// List the backups, and until when each keeps the data that it refers to.
    List,
    /// Forget a backup, so that the data that only it keeps may be deleted.
    Forget {
        /// The backup's id, as `backups list` shows it.
        #[arg(value_name = "ID")]
        id: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum RestorePointCommand {
    /// List the restore points. `recover-backup --point NAME` recovers one.
    List,
    /// Keep a restore point longer. No space is freed meanwhile.
    Extend {
        /// The restore point.
        #[arg(value_name = "NAME")]
        name: String,
        /// Keep it for at least this many days from now.
        #[arg(long, value_name = "DAYS")]
        keep_days: u16,
    },
    /// End a restore point, so that space is freed again. Objects that only it has are lost.
    Release {
        /// The restore point.
        #[arg(value_name = "NAME")]
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct BackupArgs {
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
pub struct ReconcileArgs {
    /// Accept the result of the last comparison. Unknown fragments may be deleted from then on.
    #[arg(long)]
    confirm: bool,
    /// Continue without the changes in this restore point. Required after a truncated table, a failed drill or a
    /// rollback by over five minutes. Can be repeated.
    #[arg(long, value_name = "POINT", requires = "confirm")]
    discard: Vec<String>,
}

impl Admin {
    #[boxed(?Send)]
    pub async fn restore_point(&self, command: RestorePointCommand) -> anyhow::Result<()> {
        match command {
            RestorePointCommand::List => {
                let table = |view: &RestorePointsView| restore_points_table(&view.restore_points);
                self.show(api::ListRestorePoints, table).await
            }
            RestorePointCommand::Extend { name, keep_days } => {
                let request =
                    api::ExtendRestorePoint::new(name).with(&ExtendRestorePoint { keep_days });
                self.show(request, |point| {
                    format!("{} is kept until {}\n", point.name, kept_until(point))
                })
                .await
            }
            RestorePointCommand::Release { name } => {
                self.show(api::ReleaseRestorePoint::new(name), done).await
            }
        }
    }

    #[boxed(?Send)]
    pub async fn backups(&self, command: BackupsCommand) -> anyhow::Result<()> {
        match command {
            BackupsCommand::List => self.show(api::ListBackups, backups_table).await,
            BackupsCommand::Forget { id } => self.show(api::ForgetBackup::new(id), done).await,
        }
    }

    #[boxed(?Send)]
    pub async fn backup(&self, args: BackupArgs) -> anyhow::Result<()> {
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
        // The backup is a single request, so the only progress to show is the elapsed time.
        let progress = Progress::start(self.json, "backing up the metadata");
        let response = self.client.call(request).await?;
        progress.stop();
        self.print(&response, |taken: &BackupView| {
            format!(
                "{}: {}; the data that it refers to is kept until {}\n",
                taken.place,
                bytes(taken.bytes),
                dates::minute(taken.expires_ms)
            )
        })
    }

    #[boxed(?Send)]
    pub async fn reconcile(&self, args: ReconcileArgs) -> anyhow::Result<()> {
        if args.confirm {
            let discarded_points = (!args.discard.is_empty()).then(|| args.discard.join(","));
            return self
                .show(api::ConfirmRestore::new().discard(discarded_points), done)
                .await;
        }
        let view = self.fetch(api::ListBackups).await?;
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
        let view = self.fetch_if_allowed(api::ListRestorePoints).await?;
        let points = view.map(|it| it.restore_points).unwrap_or_default();
        for point in points.iter().filter(|it| it.expires_ms.is_none()) {
            eprintln!(
                "! {}: the drives hold a state of {} that this database lacks. `recover-backup --point {name}` recovers it, and \
                 `reconcile --confirm --discard {name}` gives it up.",
                point.cause,
                dates::minute(point.taken_ms),
                name = point.name
            );
        }
        self.verify(&AdminVerifyArgs::default()).await
    }
}

pub(crate) fn kept_until(point: &RestorePointView) -> String {
    point.expires_ms.map_or_else(
        || "at least 8 days after your choice".to_owned(),
        dates::minute,
    )
}

pub fn restore_points_table(points: &[RestorePointView]) -> String {
    if points.is_empty() {
        return "there are no restore points\n".to_owned();
    }
    let mut table = headed(&["restore point", "state of", "kept until", "cause"]);
    for point in points {
        table.add_row([
            point.name.clone(),
            dates::minute(point.taken_ms),
            kept_until(point),
            point.cause.clone(),
        ]);
    }
    format!("{table}\n")
}

pub fn backups_table(view: &BackupsView) -> String {
    let mut table = headed(&["id", "taken", "keeps data until", "holds", "size", "place"]);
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
