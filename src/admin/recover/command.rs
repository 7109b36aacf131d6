//! `metadata recover-backup`: chooses between the journal of PostgreSQL and the backups in buckets.
//!
//! Both are read from the drives, without a database. The *journal* is the continuous backup of
//! PostgreSQL's rows, and a *survey* is the list of its files on all drives. A *restore point* is
//! the journal's last state before the database lost rows.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use anyhow::{Context as _, bail};
use clap::Args;
use holdfast_admin::maintenance::backups::restore_point_view;
use holdfast_admin_api::maintenance::backups::{BackupView, BackupsView};
use holdfast_admin_cli::maintenance::backups::{backups_table, restore_points_table};
use holdfast_admin_cli::out;
use holdfast_admin_cli::text::progress::{Position, Progress};
use holdfast_metadata::recovery::backup::{Manifest, Manifests};
use holdfast_metadata::recovery::image::ImageInfo;
use holdfast_metadata::recovery::restore_points::{Cause, RestorePoint};
use holdfast_metadata::recovery::row_journal::{RebuildProgress, Survey, rebuild, rfc3339};
use holdfast_types::{Clock as _, JournalStore, SystemClock};
use serde_json::json;
use time::OffsetDateTime;
use time::format_description::well_known::{Iso8601, Rfc3339};
use uuid::Uuid;

use super::nodes::{Nodes, NodesArgs};
use super::{Drives, backup_from_drives, create_output};
use crate::admin::metadata::{newest_state_path, print_summary, read};

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Write the metadata to this new file, for `verify` and `restore`.
    #[arg(long, value_name = "FILE")]
    to: Option<PathBuf>,
    /// The id of a backup [default: the journal or the newest backup, whichever is newer].
    #[arg(long, value_name = "ID", requires = "to")]
    id: Option<Uuid>,
    /// Recover the last state before this time, such as 2026-12-26T09:15:00Z.
    #[arg(long, value_name = "TIME", requires = "to", conflicts_with = "id", value_parser = time_ms)]
    until: Option<u64>,
    /// Recover this restore point: the last state before the database lost rows.
    #[arg(long, value_name = "NAME", requires = "to", conflicts_with_all = ["id", "until"])]
    point: Option<String>,
    /// Recover the newest state, although it lacks the rows of an unconfirmed restore point.
    #[arg(long, requires = "to", conflicts_with_all = ["id", "until", "point"])]
    latest: bool,
    #[command(flatten)]
    nodes: NodesArgs,
}

fn time_ms(text: &str) -> anyhow::Result<u64> {
    let text = text
        .trim()
        .to_uppercase()
        .replace(" UTC", "Z")
        .replacen(' ', "T", 1);
    let time = OffsetDateTime::parse(&text, &Rfc3339)
        .or_else(|_| OffsetDateTime::parse(&text, &Iso8601::DEFAULT));
    let ms = time
        .ok()
        .and_then(|it| u64::try_from(it.unix_timestamp_nanos() / 1_000_000).ok());
    ms.context("write a date and a time with its zone, like 2026-12-26T09:15:00Z or 2026-12-26T10:15:00+01:00")
}

pub(crate) async fn run(args: RecoverArgs, data: &Path, as_json: bool) -> anyhow::Result<()> {
    let drives = match Nodes::connect(&args.nodes).await? {
        Some(nodes) => Drives::OnNodes(nodes),
        None => Drives::in_data_folder(data).await?,
    };
    let (manifests, (files, mut survey)) = (drives.manifests().await?, drives.journal().await?);
    for reason in &manifests.bad {
        eprintln!("! {reason}");
    }
    for (drive, error) in &survey.failures {
        eprintln!("! can't list the journal on drive {drive}: {error}");
    }
    let mut points = survey.restore_points();
    points.retain(|it| it.is_kept(SystemClock.now_ms()));
    let Some(to) = args.to.clone() else {
        return list(&manifests, &survey, &points, as_json);
    };
    let point = choose_point(&args, &points)?;
    if let Some(point) = point {
        survey.end_at(point.end());
    }
    let until_ms = args.until.unwrap_or(u64::MAX);
    let is_wanted = |manifest: &&Manifest| {
        args.id.is_none_or(|id| id == manifest.backup) && manifest.taken_ms <= until_ms
    };
    let manifest = manifests
        .found
        .iter()
        .find(is_wanted)
        .filter(|_| point.is_none());
    let journal_ms = survey.newest_ms(until_ms).filter(|_| args.id.is_none());
    let source = match manifest {
        Some(manifest) if journal_ms <= Some(manifest.taken_ms) => {
            backup_from_drives(&drives, manifest, &to, as_json).await?;
            backup_url(manifest)
        }
        None if args.id.is_some() || survey.files.is_empty() => {
            bail!("no reachable drive has a manifest of such a backup, or a journal of PostgreSQL")
        }
        _ => {
            let rebuilt = recover_from_journal(&*files, survey, until_ms, &to, as_json).await;
            if let (Err(_), Some(manifest)) = (&rebuilt, manifest) {
                eprintln!(
                    "`--id {}` recovers the backup of {}.",
                    manifest.backup.simple(),
                    rfc3339(manifest.taken_ms)
                );
            }
            rebuilt.map(|()| "the journal".to_owned())?
        }
    };
    let file = to.clone();
    let info = tokio::task::spawn_blocking(move || read(&file, as_json)).await??;
    print_summary(&info, as_json)?;
    warn_of_unread_nodes(&drives, &info);
    if (point.is_some() || args.until.is_some() || args.id.is_some())
        && let (files, survey) = drives.journal().await?
        && let Err(error) = recover_newest(&*files, survey, &info, &newest_state_path(&to)).await
    {
        eprintln!(
            "the journal's newest state can't be recovered, so its revocations are unknown: {error:#}"
        );
    }
    if let Some(point) = point.filter(|it| it.taken_ms > info.taken_ms) {
        eprintln!(
            "! {} continues until {}, but its last files are not on the reachable drives",
            point.name(),
            rfc3339(point.taken_ms)
        );
    }
    for other in points
        .iter()
        .filter(|it| Some(*it) != point && it.taken_ms < info.taken_ms)
    {
        eprintln!(
            "! this state may lack earlier objects, because {}: `--point {}` recovers the state before that",
            other.cause.text(),
            other.name()
        );
    }
    eprintln!(
        "recovered {source} from the drives, with everything up to {}. To restore it, run `holdfast admin metadata \
         restore {}`, for PostgreSQL with `--into URL`.",
        rfc3339(info.taken_ms),
        to.display()
    );
    Ok(())
}

/// Returns the chosen restore point. The states before and after a loss of rows may each have
/// objects that the other lacks, so only the operator can choose.
fn choose_point<'p>(
    args: &RecoverArgs,
    points: &'p [RestorePoint],
) -> anyhow::Result<Option<&'p RestorePoint>> {
    if let Some(name) = &args.point {
        return points.iter().find(|it| it.name() == *name).map(Some).with_context(|| {
            format!(
                "the reachable drives have no restore point {name}. A new one reaches them within seconds. Without --to and --point, \
                 this command lists what they have"
            )
        });
    }
    let has_chosen = args.latest || args.id.is_some() || args.until.is_some();
    // A restore point needs no choice if the operator has confirmed the loss of rows (the point is
    // then no longer open), or caused the loss with `restore` or `claim-drives`.
    let is_decided = |it: &RestorePoint| !it.is_open || it.cause == Cause::Replaced;
    if has_chosen || points.iter().all(is_decided) {
        return Ok(None);
    }
    let options = points.iter().map(|it| {
        format!(
            "  --point {}  everything up to {}, before {}\n",
            it.name(),
            rfc3339(it.taken_ms),
            it.cause.text()
        )
    });
    bail!(
        "the database has lost rows, so its newest state may not be the best. Add one of:\n{}  --latest  the newest state, without the lost rows",
        String::from_iter(options)
    )
}

async fn recover_from_journal(
    files: &dyn JournalStore,
    survey: Survey,
    until_ms: u64,
    to: &Path,
    as_json: bool,
) -> anyhow::Result<()> {
    if let Some((oldest_ms, _)) = survey.span_ms().filter(|it| it.0 > until_ms) {
        eprintln!(
            "! the oldest state in the journal is of {}",
            rfc3339(oldest_ms)
        );
    }
    let (new, counts) = (create_output(to)?, Arc::<RebuildProgress>::default());
    let live_counts = Arc::clone(&counts);
    let progress = Progress::poll(as_json, move || {
        let (step, [done, total]) = match live_counts.rows[1].load(Relaxed) {
            0 => ("reading the journal's files", &live_counts.files),
            _ => ("writing the rows", &live_counts.rows),
        };
        Position::new(step, done.load(Relaxed), total.load(Relaxed))
    });
    let staging = to.with_added_extension("staging");
    let plan = rebuild(
        files,
        survey,
        until_ms,
        &staging,
        new.file.try_clone()?,
        Arc::clone(&counts),
    )
    .await?;
    progress.stop();
    for warning in counts.warnings() {
        eprintln!("! {warning}");
    }
    if let Some(newer_ms) = plan.unusable_ms {
        eprintln!(
            "! another journal continues until {}, but it is incomplete on the reachable drives",
            rfc3339(newer_ms)
        );
    }
    new.finish()
        .with_context(|| format!("can't create {}", to.display()))
}

/// Recovers the journal's newest state if it is later than `recovered`. The restore reads that
/// state to learn which keys and rights were revoked in the meantime.
async fn recover_newest(
    files: &dyn JournalStore,
    survey: Survey,
    recovered: &ImageInfo,
    to: &Path,
) -> anyhow::Result<()> {
    if survey.newest_ms(u64::MAX) <= Some(recovered.taken_ms) {
        return Ok(());
    }
    // An existing file is left over from an earlier recovery to the same name.
    if to.exists() {
        std::fs::remove_file(to)?;
    }
    eprintln!(
        "recovering the newest state too, into {}: the restore keeps its revocations",
        to.display()
    );
    let (new, staging) = (create_output(to)?, to.with_added_extension("staging"));
    let image = new.file.try_clone()?;
    rebuild(files, survey, u64::MAX, &staging, image, Arc::default()).await?;
    Ok(new.finish()?)
}

/// Warns if some storage nodes were not read. They may hold the only copies of the journal's last
/// files, and a missing end leaves no gap that would be noticed.
fn warn_of_unread_nodes(drives: &Drives, info: &ImageInfo) {
    let recorded = info
        .tables
        .iter()
        .find(|it| it.0 == "nodes")
        .map_or(0, |it| it.1);
    if let Drives::OnNodes(nodes) = drives
        && let read = nodes.store.nodes().len() as u64
        && read < recorded
    {
        eprintln!(
            "! only {read} of the cluster's {recorded} storage nodes were read. If the time below is too early, the others may have newer changes"
        );
    }
}

fn backup_url(manifest: &Manifest) -> String {
    format!("s3://{}/{}", manifest.bucket, manifest.key)
}

fn list(
    manifests: &Manifests,
    survey: &Survey,
    points: &[RestorePoint],
    as_json: bool,
) -> anyhow::Result<()> {
    let backups = manifests.found.iter().map(|manifest| BackupView {
        id: manifest.backup.simple().to_string(),
        taken_ms: manifest.taken_ms,
        expires_ms: manifest.expires_ms,
        place: backup_url(manifest),
        bytes: manifest.bytes,
        holds_bytes: None,
    });
    let view = BackupsView {
        backups: backups.collect(),
        reconcile_pending_since_ms: None,
    };
    let span = survey.span_ms();
    let points = Vec::from_iter(points.iter().map(restore_point_view));
    if as_json {
        let mut view = serde_json::to_value(&view)?;
        view["restore_points"] = serde_json::to_value(&points)?;
        view["journal"] = span
            .map(|(from, until)| json!({"from_ms": from, "until_ms": until}))
            .into();
        return out(&format!("{view}\n"));
    }
    let journal = span.map(|(from, until)| {
        format!(
            "the journal has states from {} to {}\n",
            rfc3339(from),
            rfc3339(until)
        )
    });
    out(&(backups_table(&view) + &journal.unwrap_or_default() + &restore_points_table(&points)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_its_zone_and_can_be_copied_from_messages() {
        let ms = 1_798_276_500_000;
        for text in [
            "2026-12-26T09:15:00Z",
            "2026-12-26 10:15:00+01:00",
            "2026-12-26 09:15 UTC",
            " 20261226t091500z\r",
        ] {
            assert_eq!(time_ms(text).ok(), Some(ms), "{text}");
        }
        assert_eq!(time_ms(&rfc3339(ms + 7)).unwrap(), ms + 7);
        for text in [
            "",
            "2026-12-26",
            "2026-12-26 09:15:00",
            "1969-01-01T00:00:00Z",
        ] {
            assert!(time_ms(text).is_err(), "{text}");
        }
    }
}
