//! The journal of PostgreSQL: whatever happens between its segments, the rebuilt tables equal the database.

use std::assert_matches;
use std::collections::BTreeMap;
use std::io::{self, Seek as _};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::recovery::image::{ImageInfo, ImageReader};
use holdfast_metadata::recovery::row_journal::{
    Confirmation, FileName, FileSink, JournalError, SegmentWriter, Survey, rebuild,
};
use holdfast_types::{DriveId, JournalStore, Region};
use sqlx::{Connection as _, PgConnection};

use super::journal::{CLUSTER, info};
use super::world::{HOUR_MS, World, on_postgres, on_postgres_unjournalled};

/// One drive in memory.
#[derive(Default, Clone)]
pub(crate) struct Files(pub(crate) BTreeMap<String, Bytes>);

#[boxed]
impl FileSink for Files {
    async fn store(&mut self, name: &FileName, file: Bytes) -> io::Result<()> {
        assert!(self.0.insert(name.to_string(), file).is_none());
        Ok(())
    }

    async fn survey(&mut self) -> Survey {
        Survey::take(self, vec![DriveId::generate()]).await
    }
}

#[boxed]
impl JournalStore for Files {
    async fn list(&self, _: DriveId) -> io::Result<Vec<String>> {
        Ok(self.0.keys().cloned().collect())
    }

    async fn read(&self, _: DriveId, name: &str) -> io::Result<Bytes> {
        self.0
            .get(name)
            .cloned()
            .ok_or(io::ErrorKind::NotFound.into())
    }

    async fn write(&self, _: DriveId, _: &str, _: Bytes) -> io::Result<()> {
        panic!("a recovery writes to a drive")
    }

    async fn remove(&self, _: DriveId, _: &str) -> io::Result<()> {
        panic!("a recovery deletes from a drive")
    }
}

/// The journal of one region, written only on a test's request.
pub(crate) struct Chain {
    metadata: Metadata,
    region: Region,
    writer: SegmentWriter,
    pub(crate) files: Files,
}

impl Chain {
    fn new(metadata: &Metadata, region: &str) -> Self {
        let (metadata, region) = (metadata.clone(), Region::parse(region).unwrap());
        let writer =
            SegmentWriter::new(metadata.clone(), CLUSTER, region.clone()).for_any_database();
        Self {
            metadata,
            region,
            writer,
            files: Files::default(),
        }
    }

    /// Begins a chain and finishes its first walk.
    pub(crate) async fn begin(metadata: &Metadata, region: &str) -> Self {
        let mut chain = Self::new(metadata, region);
        while !chain.step(usize::MAX).await {}
        chain
    }

    /// Continues with another handle on the same database.
    pub(crate) fn through(self, metadata: &Metadata) -> Self {
        Self {
            files: self.files,
            ..Self::new(metadata, self.region.as_str())
        }
    }

    pub(crate) async fn write(&mut self, walk_rows: usize) -> Option<Confirmation> {
        self.writer.write(&mut self.files, walk_rows).await.unwrap()
    }

    /// Writes and confirms a segment. Returns whether it is a recovery point.
    pub(crate) async fn step(&mut self, walk_rows: usize) -> bool {
        let Some(segment) = self.write(walk_rows).await else {
            return false;
        };
        let point = segment.journal().recovery_point();
        assert!(self.metadata.confirm_segment(segment).await.unwrap());
        while self.metadata.trim_journal_queue().await.unwrap() {}
        point.age_ms.is_some()
    }

    pub(crate) async fn rebuilt(&self, until_ms: u64) -> Result<ImageInfo, JournalError> {
        let survey = Survey::take(&self.files, vec![DriveId::generate()]).await;
        let (folder, mut image) = (tempfile::tempdir().unwrap(), tempfile::tempfile().unwrap());
        let (staging, file) = (folder.path().join("staging"), image.try_clone().unwrap());
        rebuild(
            &self.files,
            survey,
            until_ms,
            &staging,
            file,
            Arc::default(),
        )
        .await?;
        image.rewind().unwrap();
        Ok(ImageReader::new(Box::new(image)).unwrap().verify().unwrap())
    }

    /// Stores the last changes without a walk, which would hide missing ones, and compares all tables.
    pub(crate) async fn assert_rebuilds(&mut self) -> ImageInfo {
        loop {
            assert!(self.step(0).await, "the chain was interrupted");
            let original = info(&self.metadata).await;
            // A command that a test left running may have committed after the segment.
            let journals = self.metadata.region_journals().await.unwrap();
            if journals
                .iter()
                .any(|it| it.region == self.region && it.has_changes())
            {
                continue;
            }
            let rebuilt = self.rebuilt(u64::MAX).await.unwrap();
            assert_eq!(rebuilt.tables.len(), original.tables.len());
            for (ours, theirs) in rebuilt.tables.iter().zip(&original.tables) {
                match theirs.0.as_str() {
                    "processes" => assert_eq!(ours.1, 0),
                    "drive_marks" | "worker_leases" => assert_eq!(ours.1, theirs.1, "{}", ours.0),
                    _ => assert_eq!(ours, theirs, "the rebuilt table differs"),
                }
            }
            return rebuilt;
        }
    }
}

pub(crate) async fn connect(world: &World) -> PgConnection {
    PgConnection::connect(&world.place.config("by-hand").url)
        .await
        .unwrap()
}

pub(crate) async fn run(connection: &mut PgConnection, sql: &'static str) {
    sqlx::raw_sql(sql).execute(connection).await.unwrap();
}

async fn queued(connection: &mut PgConnection) -> i64 {
    sqlx::query_scalar("SELECT COUNT(*) FROM journal_queue")
        .fetch_one(connection)
        .await
        .unwrap()
}

#[test]
fn rows_that_change_during_a_walk_are_rebuilt() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        for key in 0..12 {
            world.put("b", &key.to_string(), 10, "old").await;
        }
        let (mut chain, mut steps) = (Chain::new(&world.metadata, "west"), 0);
        while !chain.step(11).await {
            assert_matches!(chain.rebuilt(u64::MAX).await, Err(JournalError::Incomplete));
            steps += 1;
            world
                .put("b", &(steps * 5 % 12).to_string(), 10, "new")
                .await;
            world.delete("b", &(steps * 7 % 12).to_string()).await;
        }
        assert!(steps > 5);
        chain.assert_rebuilds().await;
    });
}

#[test]
fn a_transaction_that_commits_late_is_in_a_later_segment() {
    on_postgres_unjournalled(|world| async move {
        let (mut chain, mut slow) = (
            Chain::begin(&world.metadata, "west").await,
            connect(&world).await,
        );
        run(
            &mut slow,
            "BEGIN; INSERT INTO settings VALUES ('slow', '1')",
        )
        .await;
        world.bucket("b").await;
        let segment = chain.write(0).await.unwrap();
        run(&mut slow, "COMMIT").await;
        assert!(world.metadata.confirm_segment(segment).await.unwrap());
        world.metadata.trim_journal_queue().await.unwrap();
        assert_eq!(queued(&mut slow).await, 1);
        chain.assert_rebuilds().await;
    });
}

#[test]
fn changes_of_a_row_keep_their_order_against_transaction_ids() {
    on_postgres_unjournalled(|world| async move {
        let mut chain = Chain::begin(&world.metadata, "west").await;
        let (mut older, mut newer) = (connect(&world).await, connect(&world).await);
        run(&mut older, "BEGIN; INSERT INTO settings VALUES ('a', '1')").await;
        run(&mut newer, "INSERT INTO settings VALUES ('b', 'first')").await;
        run(
            &mut older,
            "UPDATE settings SET name = 'c' WHERE name = 'b'; COMMIT",
        )
        .await;
        chain.assert_rebuilds().await;
    });
}

#[test]
fn the_queue_waits_for_every_region_and_for_confirmations() {
    on_postgres_unjournalled(|world| async move {
        let mut east = Chain::begin(&world.metadata, "east").await;
        let mut west = Chain::begin(&world.metadata, "west").await;
        world.bucket("b").await;
        let overtaken = east.write(0).await.unwrap();
        world.put("b", "k", 10, "e").await;
        east.assert_rebuilds().await;
        assert!(!world.metadata.confirm_segment(overtaken).await.unwrap());
        west.assert_rebuilds().await;
        assert_eq!(queued(&mut connect(&world).await).await, 0);
    });
}

#[test]
fn bytes_stay_until_the_journal_has_their_removal() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        world.put("b", "k", 10, "e").await;
        let mut chain = Chain::begin(&world.metadata, "here").await;
        world.delete("b", "k").await;
        let hastily = async || {
            world
                .metadata
                .due_garbage_sooner(None, 9, HOUR_MS.cast_signed())
                .await
                .unwrap()
        };
        assert!(
            hastily().await.is_empty(),
            "it is due before the journal has it"
        );
        chain.step(0).await;
        assert_eq!(hastily().await.len(), 1);
    });
}

#[test]
fn a_backlog_takes_several_files_and_a_damaged_one_is_a_gap() {
    on_postgres_unjournalled(|world| async move {
        let mut chain = Chain::begin(&world.metadata, "west").await;
        let (before, files) = (chain.assert_rebuilds().await, chain.files.0.len());
        let many =
            "INSERT INTO settings SELECT n, repeat('x', 1000) FROM generate_series(1, 4500) AS n";
        run(&mut connect(&world).await, many).await;
        chain.assert_rebuilds().await;
        assert_eq!(chain.files.0.len(), files + 2);
        chain.files.0.values_mut().nth(files).unwrap().truncate(100);
        let error = chain.rebuilt(u64::MAX).await.unwrap_err();
        assert!(
            matches!(error, JournalError::Gap { complete_ms, .. } if complete_ms == before.taken_ms),
            "{error}"
        );
        assert_eq!(chain.rebuilt(before.taken_ms).await.unwrap(), before);
    });
}

#[test]
fn lost_changes_begin_a_new_chain_and_the_old_one_stays_usable() {
    on_postgres_unjournalled(|world| async move {
        let (mut chain, mut sql) = (
            Chain::begin(&world.metadata, "west").await,
            connect(&world).await,
        );
        let overflow = "BEGIN; INSERT INTO settings VALUES ('dropped', ''); COMMIT; \
            UPDATE journal_regions SET change_number = setval('journal_numbers', 19999999); \
            INSERT INTO settings VALUES ('kept', '')";
        let logical_copy = "INSERT INTO journal_queue VALUES (1e15, 1, 1, 'settings', NULL, NULL); \
            UPDATE meta SET value = 'other' WHERE name = 'change_log_checked'";
        for (loss, points) in [
            (overflow, 0),
            (logical_copy, 0),
            ("UPDATE journal_regions SET source = ''", 0),
            ("TRUNCATE settings", 1),
        ] {
            let before = chain.assert_rebuilds().await;
            run(&mut sql, loss).await;
            assert!(chain.write(0).await.is_none(), "{loss}");
            assert!(!chain.step(1).await);
            assert_eq!(
                world.metadata.recovery_points().await.unwrap()[0].age_ms,
                None
            );
            assert_eq!(chain.rebuilt(u64::MAX).await.unwrap().tables, before.tables);
            assert_eq!(
                world.metadata.restore_points().await.unwrap().len(),
                points,
                "{loss}"
            );
            assert!(chain.step(usize::MAX).await);
        }
        assert_eq!(
            world.metadata.region_journals().await.unwrap()[0]
                .oldest_retained_segment()
                .stamp,
            0
        );
        chain.assert_rebuilds().await;
    });
}

#[test]
fn a_truncation_is_one_restore_point_with_all_earlier_changes_in_each_region() {
    on_postgres_unjournalled(|world| async move {
        let (metadata, mut sql) = (&world.metadata, connect(&world).await);
        let chains = [
            Chain::begin(metadata, "west").await,
            Chain::begin(metadata, "east").await,
        ];
        run(
            &mut sql,
            "INSERT INTO settings VALUES ('in no segment yet', '')",
        )
        .await;
        let before = info(metadata).await;
        run(
            &mut sql,
            "INSERT INTO settings VALUES ('same transaction', ''); TRUNCATE settings",
        )
        .await;
        run(&mut sql, "INSERT INTO settings VALUES ('later', '')").await;
        for mut chain in chains {
            while !chain.step(usize::MAX).await {}
            let points = metadata.restore_points().await.unwrap();
            assert_eq!(points.len(), 1);
            assert_eq!(
                chain.rebuilt(points[0].taken_ms).await.unwrap().tables,
                before.tables
            );
        }
        assert!(metadata.confirm_reconciled().await.is_err());
        assert_eq!(metadata.backups().await.unwrap(), []);
    });
}

#[test]
fn a_truncation_that_includes_the_journals_records_is_a_restore_point() {
    on_postgres_unjournalled(|world| async move {
        let (metadata, mut sql) = (&world.metadata, connect(&world).await);
        let mut chain = Chain::begin(metadata, "west").await;
        // This offline region keeps the first truncation in the queue.
        let _offline = Chain::begin(metadata, "east").await;
        run(&mut sql, "TRUNCATE webhooks CASCADE").await;
        while !chain.step(usize::MAX).await {}
        // Restore points are named by the second, so wait for the next one.
        run(
            &mut sql,
            "INSERT INTO settings SELECT 'lost', '' FROM pg_sleep(1)",
        )
        .await;
        let before = chain.assert_rebuilds().await;
        run(&mut sql, "TRUNCATE settings, journal_regions").await;
        while !chain.step(usize::MAX).await {}
        let points = metadata.restore_points().await.unwrap();
        assert_eq!(points.len(), 2);
        let rebuilt = chain.rebuilt(points[1].taken_ms).await.unwrap();
        assert_eq!(rebuilt.tables, before.tables);
        assert_eq!(rebuilt.taken_ms, points[1].taken_ms);
    });
}

#[test]
fn a_walk_does_not_store_a_table_that_was_truncated_after_its_snapshot() {
    on_postgres_unjournalled(|world| async move {
        let (mut chain, mut sql) = (
            Chain::begin(&world.metadata, "west").await,
            connect(&world).await,
        );
        run(&mut sql, "UPDATE journal_regions SET gap = stamp + 1").await;
        run(&mut sql, "BEGIN; TRUNCATE versions").await;
        let commit_when_awaited = "DO $$ BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted \
            AND pg_backend_pid() = ANY (pg_blocking_pids(pid))) LOOP PERFORM pg_sleep(0.01); END LOOP; END $$; COMMIT";
        let (walk, ()) = tokio::join!(
            chain.writer.write(&mut chain.files, usize::MAX),
            run(&mut sql, commit_when_awaited)
        );
        assert!(walk.is_err(), "the walk has stored an empty table");
    });
}

#[test]
fn a_chain_continues_across_a_step_that_adds_columns() {
    on_postgres_unjournalled(|world| async move {
        let (mut chain, mut sql) = (
            Chain::begin(&world.metadata, "west").await,
            connect(&world).await,
        );
        run(&mut sql, "INSERT INTO settings VALUES ('before', '')").await;
        let step = "ALTER TABLE settings ADD COLUMN a BIGINT NOT NULL DEFAULT 7, ADD COLUMN b TEXT; \
            UPDATE meta SET value = '999' WHERE name = 'schema_version'";
        run(&mut sql, step).await;
        run(
            &mut sql,
            "INSERT INTO settings VALUES ('after', '', 8, 'b')",
        )
        .await;
        assert_eq!(chain.assert_rebuilds().await.schema_version, 999);
    });
}

#[test]
fn heartbeats_need_no_segment() {
    on_postgres_unjournalled(|world| async move {
        let mut sql = connect(&world).await;
        run(&mut sql, "INSERT INTO drive_marks VALUES ('d', 1, 1, 1, 0); INSERT INTO worker_leases VALUES ('l', 1, '', '', 1, 1)").await;
        Chain::begin(&world.metadata, "west").await;
        let beats = "UPDATE drive_marks SET issued = 2; UPDATE worker_leases SET until_ms = 2; \
            INSERT INTO processes VALUES ('p', '', 1); UPDATE drives SET duty = duty";
        run(&mut sql, beats).await;
        assert_eq!(queued(&mut sql).await, 0);
        run(
            &mut sql,
            "UPDATE drive_marks SET behind_ms = 5; UPDATE worker_leases SET generation = 2",
        )
        .await;
        assert_eq!(queued(&mut sql).await, 2);
    });
}
