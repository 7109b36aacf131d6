//! Finds the revocations that a restore keeps, and reports them.

use std::convert::Infallible;
use std::fs::File;
use std::io::Seek as _;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use anyhow::{Context as _, bail};
use holdfast_admin_cli::progress::Progress;
use holdfast_metadata::PostgresUrl;
use holdfast_metadata::backup::{NewerState, Revocations, plan_access};

use super::RestoreArgs;
use crate::start::DataFolder;

/// The value of `--access-from`.
#[derive(Debug, Clone)]
pub(super) enum Place {
    File(PathBuf),
    Postgres(PostgresUrl),
}

impl FromStr for Place {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok((text.parse()).map_or_else(|_| Self::File(text.into()), Self::Postgres))
    }
}

#[derive(Default)]
pub(super) struct Plan {
    pub(super) revocations: Revocations,
    /// To be shown once the restore has succeeded.
    pub(super) report: String,
}

/// Where `recover-backup` puts the journal's newest state when it recovers an earlier one into `image`.
pub(in crate::admin) fn newest_beside(image: &Path) -> PathBuf {
    image.with_added_extension("newest")
}

/// Fails with a preview if the restore would open something that may have been revoked.
pub(super) async fn plan(
    args: &RestoreArgs,
    mut backup: &File,
    data: Option<&DataFolder>,
    as_json: bool,
) -> anyhow::Result<Plan> {
    if args.old_access {
        return Ok(Plan::default());
    }
    let progress = Progress::of_file(as_json, "comparing access", backup)?;
    let plan = plan_access(backup.try_clone()?, &places(args, data)).await?;
    progress.stop();
    backup
        .rewind()
        .context("the backup is read twice, so it can't be a pipe: copy it to a file")?;

    let mut report = section("these states were not compared", &plan.failures);
    let heading = match &plan.source {
        Some(source) => {
            let heading = format!("later restrictions in {source} stay (--old-access undoes them)");
            report += &section(&heading, &plan.kept);
            format!(
                "open after the restore, because {source} does not show whether they were revoked"
            )
        }
        None => "open after the restore, because no newer state shows what was revoked".to_owned(),
    };
    report += &section(&heading, &plan.open);
    if plan.needs_consent && !args.yes {
        eprint!("{report}");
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

fn places(args: &RestoreArgs, data: Option<&DataFolder>) -> Vec<NewerState> {
    let server = |url: &PostgresUrl| NewerState::Postgres(url.secret().to_owned());
    match &args.access_from {
        Some(Place::File(path)) => vec![NewerState::File(path.clone())],
        Some(Place::Postgres(url)) => vec![server(url)],
        None => {
            let files = [
                Some(newest_beside(&args.file)),
                data.map(DataFolder::database),
            ];
            let files = files.into_iter().flatten().filter(|it| it.exists());
            let files = files.map(NewerState::File);
            files.chain(args.into.as_ref().map(server)).collect()
        }
    }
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
