//! Drills on both databases: they pass during concurrent writes, cover every row once, and find
//! each kind of difference.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_macros::boxed;
use holdfast_metadata::recovery::drill::{
    Drill, DrillError, DrillJournal, DrillPass, DrillRecord, DrillSpace, DrillStep,
};
use holdfast_types::{DriveId, JournalStore};
use tokio::sync::Mutex;

use super::journal::{self, FolderStore};
use super::row_journal::{Chain, connect, run};
use super::world::{DatabaseLocation, World, on_postgres_unjournalled};

const ALL_BYTES: u64 = 1 << 20;
const UNJOURNALLED: &str = "INSERT INTO settings VALUES ('added', ''); DELETE FROM settings WHERE name = 'removed'; \
    UPDATE settings SET value = 'other' WHERE name = 'changed'";
const DIFFERENCES: &str = "the journal differs from the database: 1 row of settings only in the database, \
    1 row of settings only in the journal, 1 row of settings with other values";

struct SharedChain(Mutex<Chain>);

#[boxed]
impl JournalStore for SharedChain {
    async fn list(&self, drive: DriveId) -> io::Result<Vec<String>> {
        self.0.lock().await.files.list(drive).await
    }

    async fn read(&self, drive: DriveId, name: &str) -> io::Result<Bytes> {
        self.0.lock().await.files.read(drive, name).await
    }

    async fn write(&self, _: DriveId, _: &str, _: Bytes) -> io::Result<()> {
        panic!("a drill writes to a drive")
    }

    async fn remove(&self, _: DriveId, _: &str) -> io::Result<()> {
        panic!("a drill deletes from a drive")
    }
}

struct Lab {
    world: World,
    /// `None` with SQLite.
    chain: Option<Arc<SharedChain>>,
    file_stores: Vec<Arc<FolderStore>>,
}

impl Lab {
    /// Runs a drill, and overwrites a key after each of its first `writes` steps.
    async fn drill(
        &self,
        record: &DrillRecord,
        range_bytes: u64,
        writes: usize,
    ) -> Result<DrillPass, DrillError> {
        let journal = match self.chain.clone() {
            Some(chain) => DrillJournal::Postgres(chain, vec![DriveId::generate()]),
            None => DrillJournal::Sqlite(journal::handles(&self.file_stores)),
        };
        let space = DrillSpace {
            file: None,
            range_bytes,
            limit_bytes: ALL_BYTES,
        };
        let mut drill = Drill::begin(&self.world.metadata, journal, record, space).await?;
        for step in 0..1000 {
            match drill.step().await? {
                DrillStep::Passed(pass) => return Ok(pass),
                DrillStep::Waiting => {
                    assert!(self.chain.as_ref().unwrap().0.lock().await.step(0).await)
                }
                DrillStep::Busy => {}
            }
            if step < writes {
                self.world
                    .put("b", &(step % 3).to_string(), 10, "new")
                    .await;
            }
        }
        panic!("the drill does not end: {}", drill.doing())
    }

    async fn failure(&self) -> String {
        match self.drill(&DrillRecord::default(), ALL_BYTES, 0).await {
            Err(DrillError::Failed(cause) | DrillError::LostRows(cause)) => cause,
            other => panic!("{other:?}"),
        }
    }

    async fn assert_passes(&self) {
        let (world, mut record) = (&self.world, DrillRecord::default());
        world.bucket("b").await;
        for name in ["changed", "removed", "Upper"] {
            world.metadata.put_setting(name, "").await.unwrap();
            world.put("b", name, 10, "old").await;
        }
        let pass = self.drill(&record, 20 << 10, 8).await.unwrap();
        assert!(
            pass.changed_rows > 0 && pass.to_table().is_none(),
            "{pass:?}"
        );
        let mut ranges = Vec::new();
        while record.completed_ms.is_none() {
            let pass = self.drill(&record, 2 << 10, 0).await.unwrap();
            ranges.push(pass.rows);
            record.add(Ok(pass), 1);
        }
        let rows: u64 = journal::content(&world.metadata)
            .await
            .values()
            .map(|it| it.0)
            .sum();
        assert!(
            ranges.len() > 2 && ranges.iter().sum::<u64>() == rows,
            "{ranges:?} of {rows}"
        );
    }
}

#[test]
fn on_postgres() {
    on_postgres_unjournalled(|world| async move {
        let chain = Arc::new(SharedChain(Mutex::new(
            Chain::begin(&world.metadata, "here").await,
        )));
        let (mut sql, metadata) = (connect(&world).await, world.metadata.clone());
        let lab = Lab {
            world,
            chain: Some(Arc::clone(&chain)),
            file_stores: Vec::new(),
        };
        run(
            &mut sql,
            "INSERT INTO drive_marks VALUES ('d', 1, 1, 1, 0); UPDATE drive_marks SET issued = 2",
        )
        .await;
        lab.assert_passes().await;
        // Ranges rely on the primary keys of all other tables being in byte order.
        let by_locale = "SELECT DISTINCT CAST(CAST(indrelid AS regclass) AS TEXT) FROM pg_index, pg_collation \
            WHERE indisprimary AND collname = 'default' AND pg_collation.oid = ANY (indcollation) ORDER BY 1";
        let by_locale: Vec<String> = sqlx::query_scalar(by_locale)
            .fetch_all(&mut sql)
            .await
            .unwrap();
        assert_eq!(by_locale, ["meta", "rate_limits", "settings"]);

        run(&mut sql, "SET session_replication_role = replica").await;
        run(&mut sql, UNJOURNALLED).await;
        assert_eq!(lab.failure().await, DIFFERENCES);
        metadata
            .finish_drill(Err(DIFFERENCES.to_owned()), None)
            .await
            .unwrap();
        assert_eq!(metadata.recovery_points().await.unwrap()[0].age_ms, None);
        while !chain.0.lock().await.step(usize::MAX).await {}
        lab.drill(&DrillRecord::default(), ALL_BYTES, 1)
            .await
            .unwrap();

        chain
            .0
            .lock()
            .await
            .files
            .0
            .values_mut()
            .nth_back(1)
            .unwrap()
            .truncate(20);
        assert!(
            lab.failure()
                .await
                .starts_with("no drive has an intact copy")
        );
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn on_sqlite() {
    let folder = Arc::new(tempfile::tempdir().unwrap());
    let (world, file_stores) = (
        World::new(DatabaseLocation::Sqlite(Arc::clone(&folder))).await,
        journal::file_stores(folder.path(), 2),
    );
    let mut config = journal::config(&file_stores, 1);
    config.rebase_bytes = u64::MAX;
    world.metadata.start_journal(config).await.unwrap();
    let lab = Lab {
        world,
        chain: None,
        file_stores,
    };
    lab.assert_passes().await;
    let by_hand = rusqlite::Connection::open(journal::database(folder.path())).unwrap();
    by_hand.execute_batch(UNJOURNALLED).unwrap();
    assert_eq!(lab.failure().await, DIFFERENCES);
    // Both sides agree on this row again, but a recovery would stop at its update.
    lab.world.metadata.put_setting("added", "2").await.unwrap();
    assert!(
        lab.failure()
            .await
            .contains("1 row of settings with a change that can't be replayed")
    );
}
