//! `holdfast admin import`: takes over the users, groups, policies and keys of a MinIO.

mod iam;
mod minio_export;
mod minio_policy;
mod report;

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Admin;

#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Create MinIO's users, groups, policies and access keys, with their secrets. It can be repeated.
    Iam(ImportIamArgs),
}

#[derive(Debug, Args)]
pub(crate) struct ImportIamArgs {
    /// The ZIP file of `mc admin cluster iam export ALIAS`.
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
    pub(super) async fn import(
        &self,
        ImportCommand::Iam(args): ImportCommand,
    ) -> anyhow::Result<()> {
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
