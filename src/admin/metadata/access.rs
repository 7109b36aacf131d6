//! Finds the revocations that `metadata restore` keeps, and reports them.
//!
//! A backup may contain keys and rights that were revoked after it was taken. The restore therefore
//! compares it with a newer state of the metadata, if it finds one, and keeps that state's
//! restrictions.

use std::convert::Infallible;
use std::fs::File;
use std::io::Seek as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context as _, bail};
use holdfast_admin_cli::text::progress::Progress;
use holdfast_metadata::PostgresUrl;
use holdfast_metadata::recovery::backup::{NewerState, Revocations, plan_access};

use super::RestoreArgs;
use crate::start::DataFolder;

/// The value of `--access-from`.
#[derive(Debug, Clone)]
pub(super) enum AccessSource {
    File(PathBuf),
    Postgres(PostgresUrl),
}

impl FromStr for AccessSource {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok((text.parse()).map_or_else(|_| Self::File(text.into()), Self::Postgres))
    }
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) revocations: Revocations,
    /// The report to show once the restore has succeeded.
    pub(super) report: String,
}

/// Returns the path of a second file beside `image`. When `recover-backup` recovers an earlier
/// state into `image`, it writes the newest state of the journal (the continuous backup on the
/// drives) there.
pub(in crate::admin) fn newest_state_path(image: &Path) -> PathBuf {
    image.with_added_extension("newest")
}

/// Determines the revocations to keep. Fails with a preview if the restore would grant access that
/// may have been revoked.
pub(super) async fn plan(
    args: &RestoreArgs,
    mut backup: &File,
    data: Option<&DataFolder>,
    as_json: bool,
) -> anyhow::Result<Plan> {
    if args.old_access {
        return Ok(Plan::default());
    }
    backup
        .rewind()
        .context("the backup is read twice, so it can't be a pipe: copy it to a file")?;
    let progress = Progress::of_file(as_json, "comparing access", backup)?;
    let plan = plan_access(backup.try_clone()?, &newer_states(args, data)).await?;
    progress.stop();
    backup.rewind()?;

    let mut report = section("these states were not compared", &plan.failures);
    let heading = match &plan.source {
        Some(source) => {
            let heading = format!(
                "later restrictions in {source} stay (--old-access undoes them, also those that SQL statements have caused)"
            );
            report += &section(&heading, &plan.kept);
            format!(
                "open after the restore, because {source} does not show whether they were revoked"
            )
        }
        None => "open after the restore, because no newer state shows what was revoked".to_owned(),
    };
    report += &section(&heading, &plan.open);
    report += &section(
        "these objects return without their later encryption",
        &plan.unencrypted,
    );
    if plan.needs_consent && !args.yes && !args.dry_run {
        eprint!("{report}");
        if !plan.unencrypted.is_empty() {
            bail!(
                "nothing was changed. Add --yes to accept what is listed, and encrypt these objects again afterwards"
            );
        }
        bail!(
            "nothing was changed. Name a newer state with --access-from: the replaced database, a later backup, or \
             the file of `metadata recover-backup`. Or add --yes, and revoke again what must stay closed"
        );
    }
    Ok(Plan {
        revocations: plan.revocations,
        report,
    })
}

fn newer_states(args: &RestoreArgs, data: Option<&DataFolder>) -> Vec<NewerState> {
    let server = |url: &PostgresUrl| NewerState::Postgres(url.secret().to_owned());
    match &args.access_from {
        Some(AccessSource::File(path)) => vec![NewerState::File(path.clone())],
        Some(AccessSource::Postgres(url)) => vec![server(url)],
        None => {
            let files = [
                Some(newest_state_path(&args.file)),
                data.map(DataFolder::database),
            ];
            let files = files.into_iter().flatten().filter(|it| it.exists());
            let files = files.map(NewerState::File);
            let set_aside_paths = data
                .into_iter()
                .flat_map(|it| set_aside_databases(&it.database()));
            let newer_states = files.chain(args.into.as_ref().map(server));
            newer_states
                .chain(set_aside_paths.map(NewerState::SetAside))
                .collect()
        }
    }
}

/// Returns the earlier databases that were moved aside from `database`, newest first.
fn set_aside_databases(database: &Path) -> Vec<PathBuf> {
    let is_database = |path: &PathBuf| {
        let extension = path.extension().and_then(|it| it.to_str());
        // Skip the write-ahead log files, whose names have another `-`.
        let id = extension.and_then(|it| it.strip_prefix("set-aside-"));
        id.is_some_and(|it| !it.contains('-'))
    };
    let entries = database.parent().and_then(|it| it.read_dir().ok());
    let paths = entries.into_iter().flatten().flatten().map(|it| it.path());
    let mut paths = Vec::from_iter(paths.filter(is_database));
    paths.sort_by(|a, b| b.cmp(a));
    paths
}

fn section(heading: &str, lines: &[String]) -> String {
    let indented = |line: &String| format!("  {}\n", line.replace(char::is_control, "?"));
    match lines {
        [] => String::new(),
        _ => format!(
            "{heading}:\n{}",
            String::from_iter(lines.iter().map(indented))
        ),
    }
}
