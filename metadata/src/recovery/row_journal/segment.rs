//! Reads one segment from a snapshot of the database, and hands its files to the drives.
//!
//! PostgreSQL's journal is a *chain* of *segments*, each with the rows that changed since its
//! parent. A *walk* adds a copy of all tables, spread over many segments, from which a replay can
//! start. Triggers copy each changed row into a queue table, from which a segment is read. A stored
//! segment counts once it is *confirmed* in the database. A segment's *stamp* is a rising number
//! that orders it in the chain.

use std::io;
use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_macros::boxed;
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{ClusterId, Region};
use sqlx::PgConnection;
use uuid::Uuid;

use super::catalog::{Catalog, decode_record, key_of, table_of};
use super::file::{Entry, Trailer, WALK_CHANGE_NUMBER, encode_cells};
use super::state::{self, MAX_LAG_ROWS, Snapshot, Walk, server_run};
use super::{Confirmation, FileName, JournalError, RegionJournal, SegmentId, Survey, truncation};
use crate::Metadata;
use crate::engine::Reader;
use crate::error::{MetadataError, Result};
use crate::recovery::image::{Cell, Header, Malformed, Source, checksum};
use crate::recovery::journal::Position;
use crate::sql::{Row, Tx, values};

const PAGE_ROWS: usize = 4000;
/// A file is closed at this size before compression.
pub(super) const PART_BYTES: usize = 4 << 20;
/// Minimum space that a file occupies on a drive.
const BLOCK_BYTES: u64 = 4096;
/// A segment stops adding pages of a walk after this time, because newer changes can't be
/// journalled until the segment is finished.
const WALK_TIME: Duration = Duration::from_millis(500);

/// Stores the files of a segment.
#[boxed]
pub trait FileSink: Send {
    /// Returns when the file is durable.
    async fn store(&mut self, name: &FileName, file: Bytes) -> io::Result<()>;

    /// Lists the files that are stored.
    async fn survey(&mut self) -> Survey;
}

/// Continues the chain of one region. Several writers may do so at once.
pub struct SegmentWriter {
    metadata: Metadata,
    cluster: ClusterId,
    region: Region,
    id: Uuid,
    catalog: Option<Catalog>,
    checks_cluster: bool,
}

impl SegmentWriter {
    /// `metadata` must be in PostgreSQL.
    pub fn new(metadata: Metadata, cluster: ClusterId, region: Region) -> Self {
        Self {
            metadata,
            cluster,
            region,
            id: Uuid::new_v4(),
            catalog: None,
            checks_cluster: true,
        }
    }

    /// For tests whose database belongs to no cluster.
    #[must_use]
    pub const fn for_any_database(mut self) -> Self {
        self.checks_cluster = false;
        self
    }

    /// Whether this writer was the last to continue the chain.
    pub fn wrote_last(&self, journal: &RegionJournal) -> bool {
        journal.progress.writer == self.id
    }

    /// Stores the changes since the last confirmed segment, plus up to `walk_rows` rows if a walk
    /// is due. Returns `None` if a new chain had to be started instead. The next call then writes
    /// its first segment.
    ///
    /// # Errors
    /// The database or the sink failed.
    #[boxed]
    pub async fn write(
        &mut self,
        sink: &mut dyn FileSink,
        walk_rows: usize,
    ) -> Result<Option<Confirmation>, JournalError> {
        let mut reader = self.metadata.journal_snapshot().await?;
        let (snapshot_info, journals) = read_state(&mut reader).await?;
        if self.checks_cluster {
            self.check_cluster(&snapshot_info)?;
        }
        let newest_stamp = journals.iter().map(|it| it.stamp).max().unwrap_or(0);
        let recorded = journals.into_iter().find(|it| it.region == self.region);
        if let Some(last) = recorded.clone().filter(|it| it.is_current) {
            let name = self.name(&last, &snapshot_info, newest_stamp);
            let catalog = match self.catalog.take() {
                Some(known) if known.schema.version == snapshot_info.schema_version => known,
                _ => query_raw(&mut reader, (), |it, ()| Box::pin(Catalog::read(it))).await?,
            };
            let catalog = self.catalog.insert(catalog);
            let segment = Segment {
                reader,
                catalog,
                sink: &mut *sink,
                name,
                end_change_number: None,
                entries: Vec::new(),
                stored_bytes: 0,
            };
            match segment
                .write(last, snapshot_info, self.cluster, walk_rows)
                .await
            {
                Ok(mut written) => {
                    written.next.progress.writer = self.id;
                    return Ok(Some(written));
                }
                Err(error @ JournalError::Interrupted(_)) => tracing::warn!("{error}"),
                Err(error) => return Err(error),
            }
        } else {
            drop(reader);
        }
        self.keep_state_before_truncation(sink).await?;
        self.metadata
            .begin_chain(&self.region, self.id, recorded)
            .await?;
        Ok(None)
    }

    /// If the chain ends because a table was truncated, stores the changes until then and makes
    /// them a restore point.
    async fn keep_state_before_truncation(
        &self,
        sink: &mut dyn FileSink,
    ) -> Result<(), JournalError> {
        let mut reader = self.metadata.journal_snapshot().await?;
        let (mut snapshot_info, journals) = read_state(&mut reader).await?;
        if journals.is_empty() {
            return self.keep_unrecorded_chain(reader, sink).await;
        }
        let region_journal = journals.into_iter().find(|it| it.region == self.region);
        let Some((mut end, last)) = region_journal.and_then(|it| Some((it.head()?, it))) else {
            return Ok(());
        };
        let mut truncations = truncation::since(&mut reader, &last.snapshot).await?;
        let Some(truncation_row) = truncations.pop_first() else {
            return Ok(());
        };
        if let Some(catalog) = self.catalog.as_ref().filter(|_| last.is_current) {
            snapshot_info.taken_ms = truncation_row
                .began_ms
                .max(last.stamp + 1)
                .min(snapshot_info.taken_ms);
            let name = self.name(&last, &snapshot_info, last.stamp);
            let segment = Segment {
                reader,
                catalog,
                sink,
                name,
                end_change_number: Some(truncation_row.change_number),
                entries: Vec::new(),
                stored_bytes: 0,
            };
            match segment.write(last, snapshot_info, self.cluster, 0).await {
                Ok(_never_confirmed) => end = name.segment,
                Err(JournalError::Interrupted(_)) => {}
                Err(error) => return Err(error),
            }
        } else {
            drop(reader);
        }
        Ok(self
            .metadata
            .note_truncation(truncation_row.after(end))
            .await?)
    }

    /// Handles the case that `journal_regions` was truncated too. Only the drives then record where
    /// the chain ends.
    async fn keep_unrecorded_chain(
        &self,
        mut reader: Reader,
        sink: &mut dyn FileSink,
    ) -> Result<(), JournalError> {
        // Use the last truncation. Earlier ones may still be in the queue, because an offline
        // region has not read them.
        let mut truncations = truncation::since(&mut reader, &Snapshot::empty()).await?;
        drop(reader);
        if let Some(truncation_row) = truncations.pop_last()
            && let Some(end) = sink.survey().await.last_state()
        {
            self.metadata
                .note_truncation(truncation_row.after(end))
                .await?;
        }
        Ok(())
    }

    /// Checks that the database belongs to this cluster. A lost database may come back empty and be
    /// set up as a new cluster by the first process that starts. A running worker can still write
    /// to the drives until its next periodic check of which database they belong to. If it
    /// journalled the empty database, a recovery would choose that state as the newest.
    fn check_cluster(&self, snapshot_info: &SnapshotInfo) -> Result<()> {
        #[derive(serde::Deserialize)]
        struct Setting {
            cluster: ClusterId,
        }
        match serde_json::from_str::<Setting>(&snapshot_info.cluster_setting) {
            Ok(setting) if setting.cluster == self.cluster => Ok(()),
            _ => Err(MetadataError::Unavailable(format!(
                "the database does not belong to cluster {}",
                self.cluster
            ))),
        }
    }

    fn name(
        &self,
        last: &RegionJournal,
        snapshot_info: &SnapshotInfo,
        newest_stamp: u64,
    ) -> FileName {
        FileName {
            segment: SegmentId {
                epoch: snapshot_info.position.epoch,
                stamp: snapshot_info.taken_ms.max(newest_stamp + 1),
                random: Uuid::new_v4().as_u64_pair().1,
            },
            parent: last.head().map_or(0, |it| it.random),
            taken_ms: snapshot_info.taken_ms,
            region: checksum(&[self.region.as_str().as_bytes()]),
            ..FileName::default()
        }
    }
}

/// The properties of the snapshot that a segment is read from.
struct SnapshotInfo {
    snapshot: Snapshot,
    /// The server's time just after the snapshot was taken. The snapshot contains no later commit.
    taken_ms: u64,
    /// The time on the handle's clock, which schedules the walks.
    now_ms: u64,
    server: String,
    schema_version: u64,
    position: Position,
    cluster_setting: String,
}

async fn read_state(reader: &mut Reader) -> Result<(SnapshotInfo, Vec<RegionJournal>)> {
    let (bounds, mut tx) = (reader.bounds(), reader.tx());
    let reads = pin!(async {
        Ok((
            read_snapshot_info(&mut tx).await?,
            state::all(&mut tx).await?,
        ))
    });
    bounds.keep(reads).await
}

async fn read_snapshot_info(tx: &mut Tx<'_>) -> Result<SnapshotInfo> {
    let sql = concat!(
        "SELECT CAST(CAST(pg_snapshot_xmax(pg_current_snapshot()) AS TEXT) AS BIGINT), \
        CAST(ARRAY(SELECT pg_snapshot_xip(pg_current_snapshot())) AS TEXT), (SELECT last_value FROM journal_numbers), \
        CAST(date_part('epoch', clock_timestamp()) * 1000 AS BIGINT), ",
        server_run!(),
        ", (SELECT CAST(value AS BIGINT) FROM meta WHERE name = 'schema_version'), \
        (SELECT value FROM meta WHERE name = 'cluster_epoch'), (SELECT value FROM meta WHERE name = 'last_group'), \
        (SELECT value FROM settings WHERE name = 'cluster') \
        WHERE NOT EXISTS (SELECT 1 FROM meta WHERE name = 'drive_epoch' AND value NOT LIKE '% held')"
    );
    let row = tx.fetch_one(sql, values![]).await?;
    let row = row.ok_or_else(|| {
        MetadataError::Unavailable("the drives are not assigned to this database".to_owned())
    })?;
    Ok(SnapshotInfo {
        snapshot: Snapshot::read(&row)?,
        taken_ms: row.number(3)?,
        now_ms: tx.now_ms(),
        server: row.text(4)?,
        schema_version: row.number(5)?,
        position: Position::parse(
            row.optional_text(6)?.as_deref(),
            row.optional_text(7)?.as_deref(),
        )?,
        cluster_setting: row.optional_text(8)?.unwrap_or_default(),
    })
}

/// Runs generated statements within the reader's time limit, which also ends with a failover.
pub(super) async fn query_raw<A: Send + Sync, T>(
    reader: &mut Reader,
    arguments: A,
    query: for<'c> fn(&'c mut PgConnection, &'c A) -> BoxFuture<'c, Result<T, sqlx::Error>>,
) -> Result<T> {
    let (bounds, mut tx) = (reader.bounds(), reader.tx());
    let connection = tx
        .postgres()
        .ok_or(MetadataError::NotFound("PostgreSQL connection"))?;
    let query = query(connection, &arguments);
    let query = pin!(async { Ok(query.await?) });
    bounds.keep(query).await
}

/// A segment that is being written.
struct Segment<'a> {
    reader: Reader,
    catalog: &'a Catalog,
    sink: &'a mut dyn FileSink,
    /// The name of the next file.
    name: FileName,
    /// If set, the change number of a TRUNCATE before which the segment must end. Only transactions
    /// whose change numbers are all lower are included. None of them depends on an excluded
    /// transaction.
    end_change_number: Option<u64>,
    entries: Vec<u8>,
    stored_bytes: u64,
}

impl Segment<'_> {
    async fn write(
        mut self,
        last: RegionJournal,
        snapshot_info: SnapshotInfo,
        cluster: ClusterId,
        walk_rows: usize,
    ) -> Result<Confirmation, JournalError> {
        let id = self.name.segment;
        let mut next = RegionJournal {
            stamp: id.stamp,
            snapshot: snapshot_info.snapshot.clone(),
            pending_ms: None,
            ..last.clone()
        };
        // The queue may lack some of the changes before a chain's first snapshot, and the walk
        // needs none of them.
        if last.head().is_some() {
            if snapshot_info.snapshot.change_number > last.snapshot.change_number + MAX_LAG_ROWS {
                return Err(JournalError::Interrupted("it is too far behind"));
            }
            self.add_changes(&last.snapshot).await?;
        }
        let (progress, mut is_walk_finished) = (&mut next.progress, false);
        (progress.head, progress.queue_file) = (Some(id), Some(last.queue_file));
        progress.walk.take_if(|walk| walk.start.stamp < last.gap);
        if walk_rows > 0 && last.needs_walk(snapshot_info.now_ms) {
            let walk = progress.walk.get_or_insert_with(|| Walk {
                start: id,
                ..Walk::default()
            });
            is_walk_finished = self.add_pages(walk, walk_rows).await?;
            truncation::refuse_since_snapshot(&mut self.reader).await?;
            if is_walk_finished {
                next.base = walk.start.stamp;
            }
        }
        self.finish(&snapshot_info, cluster, next.base).await?;
        match &mut progress.walk {
            Some(walk) => walk.bytes += self.stored_bytes,
            None => progress.change_bytes += self.stored_bytes,
        }
        if let Some(walk) = progress.walk.take_if(|_| is_walk_finished) {
            progress.finish_walk(&walk, snapshot_info.now_ms);
        }
        Ok(Confirmation {
            parent_stamp: last.stamp,
            server: snapshot_info.server,
            next,
        })
    }

    /// Adds the changes since the snapshot `last`. Neither transaction ids nor change numbers are
    /// in commit order, so only that snapshot determines which rows are new.
    async fn add_changes(&mut self, last: &Snapshot) -> Result<(), JournalError> {
        /// Selects the next queue rows of the transactions `$1`, which were running at the last
        /// snapshot, and of all later transactions.
        macro_rules! page { () => { "(SELECT transaction_id, change_number, table_name, old_row, new_row FROM journal_queue \
            WHERE transaction_id = ANY (CAST($1 AS BIGINT[])) AND (transaction_id, change_number) > ($2, $3) ORDER BY 1, 2 LIMIT $6) \
            UNION ALL (SELECT transaction_id, change_number, table_name, old_row, new_row FROM journal_queue \
            WHERE (transaction_id, change_number) > ($4, $5) ORDER BY 1, 2 LIMIT $6) ORDER BY 1, 2 LIMIT $6" }; }
        let sql = match self.end_change_number {
            None => page!(),
            Some(_) => concat!(
                "SELECT *, (SELECT MAX(change_number) FROM journal_queue WHERE transaction_id = page.transaction_id) FROM (",
                page!(),
                ") AS page ORDER BY 1, 2"
            ),
        };
        let running = match mutant::active(Mutant::JournalSkipsRunning) {
            true => "{}",
            false => &last.running,
        };
        let mut after: (u64, u64) = (0, 0);
        loop {
            let newer = after.max((last.next_transaction, 0));
            let values = values![running, after.0, after.1, newer.0, newer.1, PAGE_ROWS];
            let bounds = self.reader.bounds();
            let rows = bounds
                .keep(self.reader.tx().fetch(sql, values).as_mut())
                .await?;
            for row in &rows {
                after = (row.number(0)?, row.number(1)?);
                if let Some(end_change_number) = self.end_change_number
                    && row.number(5)? >= end_change_number
                {
                    continue;
                }
                // If the change can't be decoded, end the chain instead of failing on it forever.
                // The walk of the new chain reads the row from its table.
                self.add_change(row).map_err(|error| match error {
                    JournalError::Damaged(reason) => JournalError::Interrupted(reason),
                    other => other,
                })?;
                self.store_if_full().await?;
            }
            if rows.len() < PAGE_ROWS {
                return Ok(());
            }
        }
    }

    fn add_change(&mut self, row: &Row) -> Result<(), JournalError> {
        let (number, name) = (row.number(1)?, row.str(2)?);
        let (old, new) = (row.optional_bytes(3)?, row.optional_bytes(4)?);
        if old.is_none() && new.is_none() {
            return Err(JournalError::Interrupted(
                "a table was truncated, or the queue overflowed",
            ));
        }
        let new = new.as_deref().map(decode_record).transpose()?;
        if let Some(old) = old {
            let old_key = self.key(name, &decode_record(&old)?)?;
            let new_key = new.as_ref().map(|it| self.key(name, it)).transpose()?;
            if new_key.as_ref() != Some(&old_key) {
                self.add(name, number, true, &old_key);
            }
        }
        if let Some(new) = new {
            self.add(name, number, false, &new);
        }
        Ok(())
    }

    /// Adds pages of the walk, and returns whether the walk has finished.
    async fn add_pages(
        &mut self,
        walk: &mut Walk,
        mut rows_left: usize,
    ) -> Result<bool, JournalError> {
        let began = Instant::now();
        loop {
            let limit = rows_left.min(PAGE_ROWS);
            let page = query_raw(
                &mut self.reader,
                (self.catalog, &*walk, limit),
                |it, (catalog, walk, limit)| {
                    Box::pin(catalog.page(it, &walk.table, &walk.after, *limit))
                },
            );
            let rows = page.await?;
            for (table, record) in &rows {
                // The row is as of this snapshot, so it sorts after all its changes in this
                // segment.
                self.add(table, WALK_CHANGE_NUMBER, false, &decode_record(record)?);
                self.store_if_full().await?;
            }
            let Some((table, record)) = rows.get(limit - 1) else {
                return Ok(true);
            };
            (walk.table, walk.after) = (table.clone(), self.key(table, &decode_record(record)?)?);
            rows_left -= limit;
            if rows_left == 0 || began.elapsed() > WALK_TIME {
                return Ok(false);
            }
        }
    }

    fn key(&self, table: &str, row: &[Cell]) -> Result<Vec<Cell>, Malformed> {
        key_of(table_of(&self.catalog.schema, table.as_bytes())?.1, row)
    }

    fn add(&mut self, table: &str, number: u64, is_deleted: bool, cells: &[Cell]) {
        let (table, cells) = (table.as_bytes(), &encode_cells(cells));
        Entry::Row {
            table,
            number,
            is_deleted,
            cells,
        }
        .write(&mut self.entries);
    }

    /// Stores the segment's last file, with the trailer. Its other files are durable by now. So if
    /// a recovery finds the last file without them, they were lost and not merely never written.
    async fn finish(
        &mut self,
        snapshot_info: &SnapshotInfo,
        cluster: ClusterId,
        base: u64,
    ) -> Result<(), JournalError> {
        let counters = query_raw(&mut self.reader, self.catalog, |it, catalog| {
            Box::pin(catalog.counters(it))
        });
        let Position { epoch, group, mark } = snapshot_info.position;
        let trailer = Trailer {
            counters: counters.await?,
            defaults: self.catalog.defaults.clone(),
            header: Header {
                cluster: Some(cluster),
                backup: None,
                taken_ms: snapshot_info.taken_ms,
                source: Source::Postgresql,
                epoch,
                term: 0,
                group,
                mark,
                schema: self.catalog.schema.clone(),
            },
        };
        let json = serde_json::to_vec(&trailer).map_err(io::Error::from)?;
        Entry::Trailer(&json).write(&mut self.entries);
        (self.name.is_last, self.name.base) = (true, base);
        Ok(self.store().await?)
    }

    async fn store_if_full(&mut self) -> io::Result<()> {
        if self.entries.len() >= PART_BYTES {
            self.store().await?;
        }
        Ok(())
    }

    async fn store(&mut self) -> io::Result<()> {
        let (name, entries) = (self.name, std::mem::take(&mut self.entries));
        let file = tokio::task::spawn_blocking(move || name.pack(&entries)).await??;
        self.stored_bytes += (file.len() as u64).next_multiple_of(BLOCK_BYTES);
        self.name.part += 1;
        self.sink.store(&name, file).await
    }
}
