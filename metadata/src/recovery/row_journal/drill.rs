//! Gives a [drill](crate::recovery::drill) access to PostgreSQL and to one region's journal chain.
//!
//! A *drill* replays the journal on the drives and compares the result with the live database.
//! PostgreSQL's journal is a *chain* of *segments*, each with the rows that changed since its
//! parent. A *walk* adds a copy of all tables, spread over many segments, from which a replay can
//! start. A segment's *stamp* is a rising number that orders it in the chain.

use std::io;
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_types::{DriveId, JournalStore};

use super::catalog::{Catalog, decode_record, table_of};
use super::file::{Trailer, WALK_CHANGE_NUMBER};
use super::replay::ChainReader;
use super::segment::query_raw;
use super::staging::{Change, blocking};
use super::{JournalError, RegionJournal, Survey};
use crate::Metadata;
use crate::recovery::drill::{Cursor, DrillError, ReplayedChange, Source};
use crate::recovery::image::{Cell, Schema};

pub(crate) struct PostgresSource {
    metadata: Metadata,
    store: Arc<dyn JournalStore>,
    drives: Vec<DriveId>,
    catalog: Catalog,
    /// The chain's state before the drill read its first page of rows from the database.
    start: RegionJournal,
    /// The stamps that the chain has had since the drill read its last page of rows.
    later_stamps: Vec<u64>,
    replay: Option<(Survey, ChainReader, Arc<Trailer>)>,
}

impl PostgresSource {
    pub(crate) async fn new(
        metadata: Metadata,
        store: Arc<dyn JournalStore>,
        drives: Vec<DriveId>,
    ) -> Result<Self, DrillError> {
        let start = complete_journal(&metadata).await?;
        let mut reader = metadata.journal_snapshot().await?;
        let catalog = query_raw(&mut reader, (), |it, ()| Box::pin(Catalog::read(it))).await?;
        Ok(Self {
            metadata,
            store,
            drives,
            catalog,
            start,
            later_stamps: Vec::new(),
            replay: None,
        })
    }

    /// Returns the chain's current state. Fails if a recovery would now begin at a different walk.
    async fn journal_with_same_base(&self) -> Result<RegionJournal, DrillError> {
        let journal = complete_journal(&self.metadata).await?;
        match journal.base == self.start.base {
            true => Ok(journal),
            false => Err(DrillError::Interrupted(
                "the journal got a new copy of all tables during the drill",
            )),
        }
    }

    /// Builds the error for a missing file. The drill fails only if the file is still needed and
    /// can't be on an offline drive.
    async fn missing_file_error(&self, file: String) -> DrillError {
        if let Err(error) = self.journal_with_same_base().await {
            return error;
        }
        let survey = Survey::take(&*self.store, self.drives.clone()).await;
        match survey.failures.first() {
            Some((drive, error)) => {
                io::Error::other(format!("{file} may be on drive {drive}: {error}")).into()
            }
            None => DrillError::Failed(format!("no drive has an intact copy of {file}")),
        }
    }
}

async fn complete_journal(metadata: &Metadata) -> Result<RegionJournal, DrillError> {
    let mut all = metadata.region_journals().await?.into_iter();
    all.find(|it| it.region == *metadata.region() && it.recovery_point().age_ms.is_some())
        .ok_or(DrillError::NotReady(
            "waiting for the journal to have all tables",
        ))
}

#[boxed]
impl Source for PostgresSource {
    fn schema(&self) -> &Schema {
        &self.catalog.schema
    }

    async fn page(
        &mut self,
        after: &Cursor,
        limit: usize,
    ) -> Result<Vec<(usize, Vec<Cell>)>, DrillError> {
        let mut reader = self.metadata.journal_snapshot().await?;
        let page = query_raw(
            &mut reader,
            (&self.catalog, after, limit),
            |it, (catalog, after, limit)| {
                Box::pin(catalog.page(it, &after.table, &after.key, *limit))
            },
        );
        let rows = page.await?.into_iter().map(|(table, record)| {
            Ok((
                table_of(self.schema(), table.as_bytes())?.0,
                decode_record(&record)?,
            ))
        });
        Ok(rows.collect::<Result<_, JournalError>>()?)
    }

    async fn catch_up(&mut self) -> Result<bool, DrillError> {
        let journal = self.journal_with_same_base().await?;
        self.later_stamps.push(journal.stamp);
        self.later_stamps.dedup();
        // Wait for two more segments, unless the journal has every change. The first may come from
        // a snapshot that was taken before the drill read its last page, but the second can't.
        if journal.has_changes() && self.later_stamps.len() < 3 {
            return Ok(false);
        }
        let survey = Survey::take(&*self.store, self.drives.clone()).await;
        let mut names = survey.chain(journal.head().unwrap_or_default());
        if names
            .last()
            .is_none_or(|it| it.segment.stamp > journal.base)
        {
            return Err(self.missing_file_error("a journal file".to_owned()).await);
        }
        names.retain(|it| it.segment.stamp >= journal.base);
        let Some(file) = survey.read(&*self.store, names[0]).await else {
            return Err(self
                .missing_file_error(format!("the journal file {}", names[0]))
                .await);
        };
        let trailer = blocking(move || Trailer::read(&file)).await?;
        if trailer.header.schema != self.catalog.schema {
            return Err(DrillError::Interrupted(
                "the journal has another schema than the database",
            ));
        }
        self.replay = Some((survey, ChainReader::new(names), Arc::new(trailer)));
        Ok(true)
    }

    async fn replay(&mut self) -> Result<Option<Vec<ReplayedChange>>, DrillError> {
        let (survey, reader, trailer) = self.replay.as_mut().expect("it has caught up");
        let trailer = Arc::clone(trailer);
        let Some((name, file)) = reader.next(&*self.store, survey).await else {
            return Ok(None);
        };
        let Some(file) = file else {
            return Err(self
                .missing_file_error(format!("the journal file {name}"))
                .await);
        };
        // If an undecodable entry matters, it shows up as a difference.
        let (changes, _) = blocking(move || trailer.changes(&name, &file)).await?;
        let replayed = |change: Change| ReplayedChange {
            is_recent: change.stamp > self.start.stamp && change.number != WALK_CHANGE_NUMBER,
            must_exist: None,
            change,
        };
        Ok(Some(changes.into_iter().map(replayed).collect()))
    }
}
