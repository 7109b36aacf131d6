//! Paging through a table costs PostgreSQL a few rows per entry, wherever the page begins, and a
//! report costs no more than its limit. Rows are counted by the server's own statistics, which
//! include the rows that it filters out.
//!
//! A new paged query needs a line here, and its table needs rows in `paging/fill.sql`.

mod queries;
mod reports;

use std::time::Duration;

use holdfast_metadata::Metadata;
use holdfast_metadata::buckets::lifecycle::LifecycleRule;
use holdfast_types::Region;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection};

use super::destinations::copy_west;
use super::lifecycle::{drops, rule, set_rules};
use super::postgres_server;
use super::world::{DatabaseLocation, World, alone_on_postgres, region};

const ROWS: usize = 2000;
/// At this page size, a query that scans from the table's start or to its end reads 40 rows per
/// entry.
const PAGE: usize = 25;

#[test]
fn postgres_reads_no_more_for_a_page_or_a_report_than_it_needs() {
    check_all(true);
    check_all(false);
}

fn check_all(has_statistics: bool) {
    alone_on_postgres(move |world| async move {
        let buckets = [
            world.bucket("b").await,
            world.versioned_bucket("deep").await,
        ];
        copy_west(&world, Vec::new(), None).await;
        set_rules(&world.metadata, "deep", vec![drops(1, 0)]).await;
        let aborts = LifecycleRule {
            abort_upload_days: Some(1),
            ..rule()
        };
        set_rules(&world.metadata, "b", vec![aborts]).await;
        world.metadata.clone().close().await;
        let mut meter = Meter::new(world).await;
        let fill = include_str!("paging/fill.sql").replace("{ROWS}", &ROWS.to_string());
        if has_statistics {
            meter.sql(&format!("{fill}; ANALYZE")).await;
        } else {
            meter.sql(&fill).await;
            // A connection plans a statement's first five runs for their values, and may then sort a whole table.
            (meter.connections, meter.allowance) = (1, 3);
        }

        queries::listings(&mut meter, &buckets).await;
        queries::maintenance(&mut meter, &buckets).await;
        queries::regions(&mut meter, &buckets).await;
        queries::audits(&mut meter, &buckets).await;
        queries::identities(&mut meter).await;
        reports::are_bounded(&mut meter).await;
        reports::find_unreadable_copies_among_many_debts(&mut meter).await;
        queries::commands(&mut meter).await;
        assert!(meter.failures.is_empty(), "{:#?}", meter.failures);
        meter
            .sql("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
            .await;
    });
}

/// Counts the rows that the database reads.
struct Meter {
    world: World,
    url: String,
    connection: PgConnection,
    /// The region of the next handle.
    region: Region,
    /// The size of the next handle's pool.
    connections: u32,
    /// Multiplies the rows that an entry may cost.
    allowance: usize,
    failures: Vec<String>,
}

impl Meter {
    async fn new(world: World) -> Self {
        let DatabaseLocation::Postgres(database) = &world.place else {
            unreachable!()
        };
        let url = postgres_server::server().unwrap().url(database, "meter");
        Self {
            connection: PgConnection::connect(&url).await.unwrap(),
            url,
            world,
            region: region(),
            connections: 16,
            allowance: 1,
            failures: Vec::new(),
        }
    }

    /// Runs SQL on a separate connection, whose reads are reported before the next measurement.
    async fn sql(&self, sql: &str) {
        let mut connection = PgConnection::connect(&self.url).await.unwrap();
        let done = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&mut connection);
        done.await.unwrap();
        connection.close().await.unwrap();
    }

    /// Returns the result of `work` and the number of rows that it read.
    async fn measure<T>(&mut self, work: impl AsyncFnOnce(&Metadata) -> T) -> (T, usize) {
        let (before, _) = self.statistics().await;
        let (mut config, clock) = (self.world.place.config("paging"), self.world.clock.clone());
        config.postgres_connections = self.connections;
        let metadata = Metadata::open(&config, self.region.clone(), clock)
            .await
            .unwrap();
        let result = work(&metadata).await;
        metadata.close().await;
        (result, self.statistics().await.0 - before)
    }

    /// Checks that each entry costs at most `most` rows. `walk` pages through a table and returns
    /// the number of entries.
    async fn walk(&mut self, name: &str, most: usize, walk: impl AsyncFnOnce(&Metadata) -> usize) {
        let most = most * self.allowance;
        let (_, blocks_before) = self.statistics().await;
        let (entries, rows) = self.measure(walk).await;
        let blocks = self.statistics().await.1 - blocks_before;
        // Index entries that a scan skips don't count as rows. In a query without joins, the number
        // of blocks read reveals them.
        let skips_entries = rows < entries * 3 / 2 && blocks > entries;
        let result = format!("{name}: {rows} rows and {blocks} index blocks for {entries} entries");
        println!("{result}");
        if entries < ROWS || skips_entries || !(entries..=entries * most).contains(&rows) {
            self.failures.push(result);
        }
    }

    /// Like `walk`, for a query whose page begins after the last entry of the previous page.
    async fn pages<T>(
        &mut self,
        name: &str,
        most: usize,
        page: impl AsyncFn(&Metadata, Option<&T>) -> Vec<T>,
    ) {
        let walk = async |metadata: &Metadata| {
            let mut all = Vec::new();
            loop {
                let next = page(metadata, all.last()).await;
                if next.is_empty() {
                    return all.len();
                }
                all.extend(next);
            }
        };
        self.walk(name, most, walk).await;
    }

    /// Like `walk`, for a step that returns how many entries it took from the front of a queue.
    async fn steps(&mut self, name: &str, most: usize, step: impl AsyncFn(&Metadata) -> usize) {
        let walk = async |metadata: &Metadata| {
            let mut entries = 0;
            for _ in 0..ROWS / PAGE {
                entries += step(metadata).await;
            }
            entries
        };
        self.walk(name, most, walk).await;
    }

    /// Returns the rows and index blocks read in this database so far. A connection reports its
    /// counts when it ends.
    async fn statistics(&mut self) -> (usize, usize) {
        const OTHERS: &str = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
             AND backend_type = 'client backend' AND pid <> pg_backend_pid()";
        const TOTAL: &str = "SELECT ((SELECT sum(seq_tup_read) FROM pg_stat_user_tables) \
             + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes))::bigint";
        const BLOCKS: &str =
            "SELECT sum(idx_blks_hit + idx_blks_read)::bigint FROM pg_statio_user_indexes";
        let mut ask = async |sql: &'static str| -> i64 {
            let answer = sqlx::query_scalar(sql).fetch_one(&mut self.connection);
            answer.await.unwrap()
        };
        for _ in 0..6000 {
            if ask(OTHERS).await == 0 {
                let (rows, blocks) = (ask(TOTAL).await, ask(BLOCKS).await);
                return (rows.try_into().unwrap(), blocks.try_into().unwrap());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("a closed handle still has connections");
    }
}
