//! Gives a [drill](crate::recovery::drill) access to SQLite and to its journal. A *drill* replays
//! the journal on the drives and compares the result with the live database.
//!
//! The journal is an *image* (a complete copy) followed by one record per commit group (the
//! commands that SQLite commits together). Each group is identified by a random id, its *mark*.

use std::fmt::Display;
use std::io;
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_types::FileStore;
use sqlx::{AssertSqlSafe, Sqlite, Transaction};
use tokio::task::spawn_blocking;
use uuid::Uuid;

use super::survey::{Survey, open_image};
use super::{Position, record};
use crate::engine::Snapshot;
use crate::recovery::drill::{Cursor, DrillError, ReplayedChange, Source};
use crate::recovery::image::{
    Cell, Frame, ImageReader, Schema, arguments, of_sqlite, quoted_names, schema_of_sqlite,
};
use crate::recovery::row_journal::catalog::key_of;
use crate::recovery::row_journal::staging::Change;
use crate::{Metadata, MetadataError};

pub(crate) struct SqliteSource {
    metadata: Metadata,
    file_stores: Vec<Arc<dyn FileStore>>,
    schema: Schema,
    /// The last commit group before the first page was read.
    start_group: u64,
    replay: Option<Box<Replay>>,
}

/// An image and the records after it. Its methods block on the drives.
struct Replay {
    survey: Survey,
    schema: Schema,
    start_group: u64,
    /// The copies of the image on different drives. The last one is being read, and the others are
    /// used if it is damaged. Empty once a copy was read to its end.
    images: Vec<ImageReader>,
    /// The marks of the remaining groups, in reverse order.
    marks: Vec<Uuid>,
}

impl SqliteSource {
    pub(crate) async fn new(
        metadata: Metadata,
        file_stores: Vec<Arc<dyn FileStore>>,
    ) -> Result<Self, DrillError> {
        let mut snapshot = snapshot(&metadata).await?;
        let schema = schema_of_sqlite(&mut snapshot).await?;
        let start_group = Position::of_sqlite(&mut snapshot).await?.group;
        Ok(Self {
            metadata,
            file_stores,
            schema,
            start_group,
            replay: None,
        })
    }
}

async fn snapshot(metadata: &Metadata) -> Result<Transaction<'static, Sqlite>, MetadataError> {
    match metadata.image_snapshot().await? {
        Snapshot::Sqlite(transaction) => Ok(transaction),
        Snapshot::Postgres(_) => Err(MetadataError::NotFound("SQLite connection")),
    }
}

#[boxed]
impl Source for SqliteSource {
    fn schema(&self) -> &Schema {
        &self.schema
    }

    async fn page(
        &mut self,
        after: &Cursor,
        limit: usize,
    ) -> Result<Vec<(usize, Vec<Cell>)>, DrillError> {
        let (mut snapshot, mut page) = (snapshot(&self.metadata).await?, Vec::new());
        for (table_index, table) in self.schema.tables.iter().enumerate() {
            if table.name < after.table || page.len() == limit {
                continue;
            }
            let (columns, key) = (quoted_names(&table.columns), quoted_names(&table.key));
            let (condition, values) = match table.name == after.table {
                true => (
                    format!("({key}) > ({})", vec!["?"; after.key.len()].join(", ")),
                    &after.key[..],
                ),
                false => ("true".to_owned(), &[][..]),
            };
            let (name, limit) = (&table.name, limit - page.len());
            let sql = format!(
                "SELECT {columns} FROM \"{name}\" WHERE {condition} ORDER BY {key} LIMIT {limit}"
            );
            let query = sqlx::query_with(AssertSqlSafe(sql), arguments(values)?).persistent(false);
            for row in query.fetch_all(&mut *snapshot).await? {
                let cells = (0..table.columns.len()).map(|it| of_sqlite(&row, it));
                page.push((table_index, cells.collect::<Result<_, _>>()?));
            }
        }
        Ok(page)
    }

    /// Never waits, because a group is on the drives before it is committed.
    async fn catch_up(&mut self) -> Result<bool, DrillError> {
        let end = {
            let mut snapshot = snapshot(&self.metadata).await?;
            Position::of_sqlite(&mut snapshot).await?
        };
        let (file_stores, start_group) = (self.file_stores.clone(), self.start_group);
        let opened = spawn_blocking(move || Replay::open(&file_stores, start_group, end));
        let replay = opened.await.map_err(io::Error::from)??;
        // The image predates a schema migration. A recovery would repeat the migration on the whole
        // database, but a drill has only a range of its rows.
        if replay.schema != self.schema {
            self.metadata.request_journal_image();
            return Err(DrillError::NotReady(
                "waiting for the journal's first image since the upgrade",
            ));
        }
        self.replay = Some(Box::new(replay));
        Ok(true)
    }

    async fn replay(&mut self) -> Result<Option<Vec<ReplayedChange>>, DrillError> {
        let mut replay = self.replay.take().expect("it has caught up");
        let read = spawn_blocking(move || (replay.next(), replay));
        let (entries, replay) = read.await.map_err(io::Error::from)?;
        self.replay = Some(replay);
        entries
    }
}

impl Replay {
    /// Prepares a replay up to `end`, from an image that was taken no later than the group
    /// `start_group`.
    fn open(
        file_stores: &[Arc<dyn FileStore>],
        start_group: u64,
        end: Position,
    ) -> Result<Self, DrillError> {
        let survey = Survey::take(file_stores);
        let chain = survey.chain_to(end).map_err(replay_error)?;
        let Some(&(_, groups)) = chain
            .bases
            .iter()
            .find(|it| it.0.position.group <= start_group)
        else {
            return Err(DrillError::Interrupted(
                "the journal got a new image during the drill",
            ));
        };
        let copies = chain.bases.iter().filter(|it| it.1 == groups);
        let mut images = Vec::from_iter(
            copies.filter_map(|(base, _)| open_image(&*base.file_store, &base.name).ok()),
        );
        let schemas = images.iter().map(|it| it.header().schema.clone());
        let schema = schemas
            .max_by_key(|it| it.version)
            .ok_or_else(|| replay_error("its image can't be opened"))?;
        images.retain(|it| it.header().schema == schema);
        let marks = chain.last(groups).iter().rev().copied().collect();
        Ok(Self {
            survey,
            schema,
            start_group,
            images,
            marks,
        })
    }

    /// Returns the next batch of entries: first the image's rows, then the records' changes.
    fn next(&mut self) -> Result<Option<Vec<ReplayedChange>>, DrillError> {
        while let Some(image) = self.images.last_mut() {
            match image.next() {
                Ok(Some(Frame::Rows { table, rows })) => {
                    // The row may already have been read from another copy of the image.
                    let entry = |row| {
                        Ok(ReplayedChange {
                            must_exist: None,
                            ..self.entry(0, record::Change::Insert { table, row })?
                        })
                    };
                    return rows
                        .into_iter()
                        .map(entry)
                        .collect::<Result<_, _>>()
                        .map(Some);
                }
                Ok(Some(_)) => {}
                Ok(None) => self.images.clear(),
                Err(_) if self.images.len() > 1 => drop(self.images.pop()),
                Err(error) => {
                    return Err(replay_error(format!(
                        "no copy of its image is intact: {error}"
                    )));
                }
            }
        }
        let Some(mark) = self.marks.pop() else {
            return Ok(None);
        };
        let (record, _) = self.survey.record(mark).map_err(replay_error)?;
        let changes = record.changes().map_err(replay_error)?.into_iter();
        changes
            .map(|it| self.entry(record.position.group, it))
            .collect::<Result<_, _>>()
            .map(Some)
    }

    fn entry(&self, group: u64, change: record::Change) -> Result<ReplayedChange, DrillError> {
        let must_exist = Some(!matches!(change, record::Change::Insert { .. }));
        let (table_index, mut key, row) = match change {
            record::Change::Insert { table, row } | record::Change::Update { table, row } => {
                (table, Vec::new(), Some(row))
            }
            record::Change::Delete { table, key } => (table, key, None),
        };
        let table = self
            .schema
            .tables
            .get(table_index)
            .ok_or_else(|| replay_error("a row belongs to an unknown table"))?;
        if let Some(row) = &row {
            key = key_of(table, row).map_err(replay_error)?;
        }
        let change = Change {
            table_index,
            key,
            row,
            stamp: group,
            number: 0,
        };
        Ok(ReplayedChange {
            change,
            is_recent: group > self.start_group,
            must_exist,
        })
    }
}

fn replay_error(cause: impl Display) -> DrillError {
    DrillError::Failed(format!(
        "the journal on the drives can't be replayed: {cause}"
    ))
}
