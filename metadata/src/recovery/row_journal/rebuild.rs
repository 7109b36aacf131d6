//! Rebuilds the database from PostgreSQL's journal. It merges a *chain* (one region's sequence of
//! journal files) into an *image* (a complete copy of the metadata), which can be restored like a
//! backup.
//!
//! A row that would make the restore fail is omitted and reported, so that the other rows can still
//! be restored.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use holdfast_macros::boxed;
use holdfast_types::JournalStore;
use parking_lot::Mutex;
use rusqlite::Connection;

use super::file::{Trailer, decode_cells, encode_cells};
use super::replay::ChainReader;
use super::staging::{self, blocking};
use super::{FileName, JournalError, Plan, Survey, conflicts};
use crate::recovery::image::ImageWriter;

/// The progress of a [`rebuild`], which first merges the files and then writes the rows.
#[derive(Debug, Default)]
pub struct RebuildProgress {
    /// Number of files merged, and their total.
    pub files: [AtomicU64; 2],
    /// Number of rows written, and their total. The total is 0 until the files are merged.
    pub rows: [AtomicU64; 2],
    warnings: Mutex<Vec<String>>,
}

impl RebuildProgress {
    /// Returns the finished rebuild's messages about rows that were omitted or changed.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.lock().clone()
    }
}

/// Writes the newest state at or before `until_ms` to `image`. `staging` is a path for a temporary
/// file of about the same size.
///
/// # Errors
/// See [`JournalError`].
#[boxed]
pub async fn rebuild(
    store: &dyn JournalStore,
    mut survey: Survey,
    until_ms: u64,
    staging: &Path,
    image: File,
    progress: Arc<RebuildProgress>,
) -> Result<Plan, JournalError> {
    loop {
        let plan = survey.plan(until_ms)?;
        match merge(store, &survey, &plan, staging, &progress).await? {
            MergeOutcome::All(rows) => {
                blocking(move || rows.write_image(image, &progress)).await?;
                return Ok(plan);
            }
            // Mark the file as lost. The next plan then uses another region's chain, or reports the
            // gap.
            MergeOutcome::Unreadable(name) if plan.files.contains(&name) => {
                drop(survey.files.insert(name, Vec::new()))
            }
            // The unreadable file is not in the plan: a worker has combined planned files into it
            // during this rebuild. Mark one of the files that it replaced as lost.
            MergeOutcome::Unreadable(name) => {
                let replaced = plan.files.iter().find(|it| it.segment <= name.segment);
                survey
                    .files
                    .insert(*replaced.ok_or(JournalError::Incomplete)?, Vec::new());
            }
        }
    }
}

enum MergeOutcome {
    All(Box<StagedRows>),
    Unreadable(FileName),
}

/// Replays the planned files into the staging database. Stops at a file without an intact copy.
async fn merge(
    store: &dyn JournalStore,
    survey: &Survey,
    plan: &Plan,
    staging: &Path,
    progress: &RebuildProgress,
) -> Result<MergeOutcome, JournalError> {
    let newest = *plan.files.first().ok_or(JournalError::Incomplete)?;
    let Some(file) = survey.read(store, newest).await else {
        return Ok(MergeOutcome::Unreadable(newest));
    };
    let path = staging.to_owned();
    let mut rows = blocking(move || {
        Ok(Box::new(StagedRows {
            trailer: Trailer::read(&file)?,
            staging: staging::create(Some(&path))?,
            malformed: 0,
        }))
    })
    .await?;
    // A restore of an earlier state must get a higher epoch (restore counter) than any on the
    // drives.
    rows.trailer.header.epoch = plan.epoch;
    let (total, mut reader) = (plan.files.len(), ChainReader::new(plan.files.clone()));
    progress.files[1].store(total as u64, Relaxed);
    while let Some((name, file)) = reader.next(store, survey).await {
        let Some(file) = file else {
            return Ok(MergeOutcome::Unreadable(name));
        };
        rows = blocking(move || rows.add(&name, &file).map(|()| rows)).await?;
        progress.files[0].store(total.saturating_sub(reader.files_left()) as u64, Relaxed);
    }
    Ok(MergeOutcome::All(rows))
}

/// The newest journal entry for each row in the files that were replayed so far.
struct StagedRows {
    staging: Connection,
    trailer: Trailer,
    malformed: u64,
}

impl StagedRows {
    fn add(&mut self, name: &FileName, file: &[u8]) -> Result<(), JournalError> {
        let (changes, malformed) = self.trailer.changes(name, file)?;
        self.malformed += malformed;
        for change in &changes {
            staging::put(
                &self.staging,
                change,
                change.row.as_deref().map(encode_cells),
            )?;
        }
        Ok(())
    }

    fn write_image(&self, mut image: File, progress: &RebuildProgress) -> Result<(), JournalError> {
        let Trailer {
            header, counters, ..
        } = &self.trailer;
        let mut warnings = conflicts::resolve(&self.staging, header)?;
        if self.malformed > 0 {
            warnings.push(format!(
                "left out journal entries that can't be decoded: {}",
                self.malformed
            ));
        }
        if !warnings.is_empty() {
            warnings.push(
                "the journal lacks some changes: run `holdfast admin verify` after the restore"
                    .to_owned(),
            );
        }
        *progress.warnings.lock() = warnings;
        let count: i64 = self
            .staging
            .query_row("SELECT COUNT(cells) FROM entries", [], |row| row.get(0))?;
        progress.rows[1].store(count.unsigned_abs(), Relaxed);
        let mut writer = ImageWriter::new(header);
        let mut select = self.staging.prepare(
            "SELECT place, cells FROM entries WHERE cells IS NOT NULL ORDER BY place, key",
        )?;
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            let (table_index, cells): (u32, Vec<u8>) = row.try_into()?;
            writer.row(table_index as usize, &decode_cells(&cells)?);
            if let Some(chunk) = writer.chunk() {
                image.write_all(&chunk)?;
            }
            progress.rows[0].fetch_add(1, Relaxed);
        }
        Ok(image.write_all(&writer.end(counters.clone()))?)
    }
}
