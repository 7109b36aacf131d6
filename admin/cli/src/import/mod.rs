//! `holdfast admin import`: imports the buckets of another store, and the users, groups, policies
//! and keys of a MinIO server.
//!
//! An import goes through the phases copied, verified and finished. The commands `sync`, `verify`
//! and `finish` each tell the server to advance it to one of them. A *mirror* is the replication
//! that sends an imported bucket's changes back to its source. A *late write* is one that a client
//! made directly to the source after the import finished.

mod iam;
mod minio_export;
mod release;
mod report;
mod start;
mod steps;
mod volume_users;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use holdfast_admin_api::links::imports::ImportOrder;
use holdfast_model::links::ImportPhase;

use super::Admin;
use crate::link::conflicts::{ResolveArgs, Scope};

#[derive(Debug, Subcommand)]
pub enum ImportCommand {
    /// Start to import buckets. Clients can use them at once: what has not arrived is read from the source.
    Start(Box<start::ImportStartArgs>),
    /// Show the progress of imports.
    Status {
        /// Only these buckets.
        #[arg(value_name = "BUCKET")]
        buckets: Vec<String>,
        /// Wait until the running work has ended, and fail if keys are missing or differ.
        #[arg(long)]
        watch: bool,
    },
    /// Copy what is still missing, and what was written directly to the source.
    Sync {
        #[command(flatten)]
        buckets: Buckets,
        /// Also copy versions again whose metadata, tags, lock or bytes differ. Reads everything on both sides.
        #[arg(long)]
        deep: bool,
        /// Move imported versions that the source has deleted or lost to the bucket BUCKET-deleted-at-source.
        #[arg(long)]
        delete: bool,
        /// Continue although the source's bucket has become empty.
        #[arg(long)]
        allow_empty: bool,
        /// All clients now use this store. After this sync, reads of copied objects no longer consult the source.
        #[arg(long)]
        switched: bool,
        /// Also import these keys of one bucket, which the source may not list: a file with one key a line.
        #[arg(long, value_name = "FILE", conflicts_with = "all")]
        keys: Option<PathBuf>,
    },
    /// Compare every version with the source: ids, dates, metadata, tags, locks and bytes.
    Verify {
        #[command(flatten)]
        buckets: Buckets,
        /// Compare only the listings, and the keys that are known to differ.
        #[arg(long)]
        quick: bool,
    },
    /// List the keys and settings that are in conflict with the source.
    Conflicts {
        /// The bucket.
        bucket: String,
    },
    /// Resolve conflicts with the source: choose a side, or accept both. Those of the bucket's links stay open.
    Resolve(ResolveArgs),
    /// Stop reading from the source, and start lifecycle and COMPLIANCE locks. Refuses while anything is missing.
    Finish(Buckets),
    /// Delete the files of a stopped MinIO, each key after its copy is verified, and finish their imports.
    Release {
        #[command(flatten)]
        buckets: Buckets,
        /// Delete them. Without this, the command only checks the drives and the space, and names what would be left out.
        #[arg(long)]
        yes: bool,
        /// Continue although some keys survive the loss of fewer drives here than in MinIO.
        #[arg(long)]
        accept_less_parity: bool,
    },
    /// Go back to the source: wait until it has all mirrored writes, compare, then end the import. Stop the writers first.
    Revert(Buckets),
    /// End the mirror of a finished import, or give up an unfinished one. Nothing is deleted on either side.
    Stop {
        #[command(flatten)]
        buckets: Buckets,
        /// Also if the import is not finished, or the source may have the only copy of an object, such as a late write.
        #[arg(long)]
        yes: bool,
    },
    /// Create MinIO's users, groups, policies and access keys, with their secrets. It can be repeated.
    Iam(ImportIamArgs),
}

#[derive(Debug, Args)]
pub struct Buckets {
    /// The buckets.
    #[arg(value_name = "BUCKET", required_unless_present = "all")]
    names: Vec<String>,
    /// All buckets.
    #[arg(long, conflicts_with = "names")]
    all: bool,
}

#[derive(Debug, Args)]
pub struct ImportIamArgs {
    /// The ZIP file of `mc admin cluster iam export ALIAS`, or the folders of a stopped MinIO, such as /data.
    file: PathBuf,
    /// Show the report and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// MinIO's root user. Its service accounts go to a user of that name with all S3 rights.
    #[arg(long, value_name = "NAME")]
    root_user: Option<String>,
    /// The account to import into, by name or id [default: the first account].
    #[arg(long, value_name = "ACCOUNT")]
    account: Option<String>,
}

impl Admin {
    pub(super) async fn import(&self, command: ImportCommand) -> anyhow::Result<()> {
        let (buckets, order, goal) = match command {
            ImportCommand::Iam(args) => return self.import_iam(args).await,
            ImportCommand::Start(args) => return self.start_imports(*args).await,
            ImportCommand::Status { buckets, watch } => {
                return self.import_status(&buckets, watch).await;
            }
            ImportCommand::Release {
                buckets,
                yes,
                accept_less_parity,
            } => {
                return self.release_volumes(buckets, yes, accept_less_parity).await;
            }
            ImportCommand::Conflicts { bucket } => {
                return self.list_import_conflicts(&bucket).await;
            }
            ImportCommand::Resolve(args) => return self.resolve(args, Scope::Import).await,
            ImportCommand::Revert(buckets) => return self.revert_imports(buckets).await,
            ImportCommand::Stop { buckets, yes } => return self.stop_imports(buckets, yes).await,
            ImportCommand::Sync {
                buckets,
                deep,
                delete,
                allow_empty,
                switched,
                keys,
            } => {
                if let Some(file) = keys {
                    self.add_import_keys(&buckets, &file).await?;
                }
                (
                    buckets,
                    ImportOrder::Sync {
                        deep,
                        delete,
                        allow_empty,
                        switched,
                    },
                    ImportPhase::Copied,
                )
            }
            ImportCommand::Verify { buckets, quick } => (
                buckets,
                ImportOrder::Verify { quick },
                ImportPhase::Verified,
            ),
            ImportCommand::Finish(buckets) => (buckets, ImportOrder::Finish, ImportPhase::Finished),
        };
        self.advance_imports(buckets, order, goal).await
    }

    async fn import_iam(&self, args: ImportIamArgs) -> anyhow::Result<()> {
        let export = minio_export::Export::read(&args.file, args.root_user.as_deref())?;
        let report = iam::import(self, &args, &export).await?;
        self.print_value(&report, report::Report::text)?;
        anyhow::ensure!(
            report.skipped.is_empty(),
            "the import is incomplete: see the skipped entries"
        );
        Ok(())
    }
}
