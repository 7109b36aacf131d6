//! A small transaction type that works on both SQLite and PostgreSQL.
//!
//! Statements are written once, in SQL that both databases understand, with `$1` placeholders. A
//! trailing locking clause is removed for SQLite, whose single writer needs none. [`Dialect`]
//! handles the other differences.
//!
//! `sqlx::Any` is not used because it loses types. Code that is generic over `Database` would need
//! trait bounds on every function.

mod batch;
mod begin;
pub(crate) mod buffer;
mod checked;
pub(crate) mod embedded;
pub(crate) mod list;
pub(crate) mod prepared;
mod row;
pub(crate) mod set;
mod statement;
mod transactions;
mod value;

use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_types::Region;
use sqlx::postgres::PgArguments;
use sqlx::{AssertSqlSafe, PgConnection};

pub(crate) use batch::{CountHandle, Counts, FetchedRows, Reads, RowsHandle, Writes};
pub(crate) use checked::{Purpose, RowsWithGeneration};
pub(crate) use list::{Column, ListSql, list};
pub(crate) use row::Row;
pub(crate) use statement::Statement;
pub(crate) use transactions::oldest_running;
pub(crate) use value::Value;
pub(crate) use value::values;

use self::begin::Begin;
use self::buffer::WriteBuffer;
use self::embedded::Embedded;
use self::set::shared::{ReadSharing, SharedRead};
use crate::buckets::lifecycle::rule_cache::RuleCache;
use crate::buckets::quota::Reservations;
use crate::cluster::clock_guard::Moment;
use crate::engine::database_clock;
use crate::engine::hook::StatementHook;
use crate::error::{MetadataError, Result};
use crate::identity::context::cache::Assumption;
use crate::objects::authorized_target::AuthorizedTarget;
use crate::placement::drive_numbers::DriveNumbers;
use crate::repair::samples::SampleRule;

/// The SQL dialect of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The embedded database.
    Sqlite,
    /// A cluster's database.
    Postgres,
}

impl Dialect {
    /// Adapts a statement to this dialect.
    fn statement(self, sql: &'static str) -> &'static str {
        match self {
            Self::Postgres => sql,
            Self::Sqlite => sql.strip_suffix(" FOR UPDATE").unwrap_or(sql),
        }
    }

    /// Returns the variant for this dialect, for the few statements that differ.
    pub(crate) const fn pick(self, sqlite: &'static str, postgres: &'static str) -> &'static str {
        match self {
            Self::Sqlite => sqlite,
            Self::Postgres => postgres,
        }
    }
}

/// A connection of either kind.
pub(crate) enum Connection<'c> {
    /// A connection to SQLite.
    Sqlite(&'c mut Embedded),
    /// A connection to PostgreSQL.
    Postgres(&'c mut PgConnection),
    /// One of several commands that share a PostgreSQL transaction.
    Member(set::Member<'c>),
    /// A read-only query whose PostgreSQL statements are merged with those of other queries.
    Shared(&'c dyn ReadSharing),
}

/// A connection inside a transaction (or about to send a single statement), with the context that
/// commands need.
pub(crate) struct Tx<'c> {
    connection: Connection<'c>,
    begin: Begin,
    buffer: Option<WriteBuffer<'c>>,
    assumption: Option<(Arc<Assumption>, Purpose)>,
    hook: Option<Arc<dyn StatementHook>>,
    drives: Arc<DriveNumbers>,
    now_ms: u64,
    trusted_ms: u64,
    garbage_grace_ms: u64,
    rules: Arc<RuleCache>,
    samples: Option<SampleRule>,
    in_regions: bool,
    clock_is_set: bool,
    rows_visited: u64,
    /// The quota that this transaction has reserved for its writes. `None` except for commands on
    /// PostgreSQL.
    pub(crate) reservations: Option<Arc<Reservations>>,
    /// The bucket and version that the request was authorized for. The names in the running command
    /// must still resolve to them.
    pub(crate) pin: AuthorizedTarget,
    /// The region of this process.
    pub(crate) region: Region,
}

impl<'c> Tx<'c> {
    /// Creates a transaction on `connection`. Its time stays fixed at `now_ms`.
    pub(crate) const fn new(
        connection: Connection<'c>,
        hook: Option<Arc<dyn StatementHook>>,
        drives: Arc<DriveNumbers>,
        now_ms: u64,
        garbage_grace_ms: u64,
        rules: Arc<RuleCache>,
        region: Region,
    ) -> Self {
        Self {
            region,
            connection,
            begin: Begin::Done,
            buffer: None,
            assumption: None,
            hook,
            drives,
            now_ms,
            trusted_ms: now_ms,
            garbage_grace_ms,
            rules,
            samples: None,
            in_regions: false,
            clock_is_set: false,
            rows_visited: 0,
            reservations: None,
            pin: AuthorizedTarget {
                bucket: None,
                owner: None,
                version: None,
                write_order: None,
            },
        }
    }

    /// Creates a transaction with the same time and settings on another connection.
    fn on<'o>(&self, connection: Connection<'o>) -> Tx<'o> {
        let (drives, rules) = (Arc::clone(&self.drives), Arc::clone(&self.rules));
        let (grace_ms, region) = (self.garbage_grace_ms, self.region.clone());
        let mut tx = Tx::new(
            connection,
            None,
            drives,
            self.now_ms,
            grace_ms,
            rules,
            region,
        )
        .with_sample_rule(self.sample_rule())
        .in_regions(self.in_regions)
        .with_manual_clock(self.clock_is_set)
        .with_trusted_ms(self.trusted_ms);
        tx.reservations.clone_from(&self.reservations);
        tx
    }

    /// Returns the command's handle if it runs in a [`set`] of commands that share one transaction.
    pub(crate) const fn member(&self) -> Option<set::Member<'c>> {
        match self.connection {
            Connection::Member(member) => Some(member),
            Connection::Sqlite(_) | Connection::Postgres(_) | Connection::Shared(_) => None,
        }
    }

    /// Sets the rule that selects writes for read-back sampling.
    pub(crate) const fn with_sample_rule(mut self, rule: SampleRule) -> Self {
        self.samples = Some(rule);
        self
    }

    /// Sets whether several regions may share the database.
    pub(crate) const fn in_regions(mut self, in_regions: bool) -> Self {
        self.in_regions = in_regions;
        self
    }

    /// Sets whether the time comes from a manually set clock.
    pub(crate) const fn with_manual_clock(mut self, is_set: bool) -> Self {
        self.clock_is_set = is_set;
        self
    }

    /// Sets the time for age-based deletion, where it differs from the time for timestamps. See
    /// [`Tx::trusted_ms`].
    pub(crate) const fn with_trusted_ms(mut self, trusted_ms: u64) -> Self {
        self.trusted_ms = trusted_ms;
        self
    }

    /// Sets the time for the next of several commands that share the transaction.
    pub(crate) const fn set_moment(&mut self, moment: Moment) {
        (self.now_ms, self.trusted_ms) = (moment.now_ms, moment.trusted_ms);
    }

    /// Returns the connection's dialect.
    pub(crate) const fn dialect(&self) -> Dialect {
        match self.connection {
            Connection::Sqlite(_) => Dialect::Sqlite,
            Connection::Postgres(_) | Connection::Member(_) | Connection::Shared(_) => {
                Dialect::Postgres
            }
        }
    }

    /// Returns the raw SQLite connection, for statements that must bypass the test hook.
    pub(crate) const fn sqlite(&mut self) -> Option<&mut Embedded> {
        match &mut self.connection {
            Connection::Sqlite(connection) => Some(connection),
            Connection::Postgres(_) | Connection::Member(_) | Connection::Shared(_) => None,
        }
    }

    /// Returns the raw PostgreSQL connection, for statements that are generated from the schema.
    pub(crate) const fn postgres(&mut self) -> Option<&mut PgConnection> {
        match &mut self.connection {
            Connection::Sqlite(_) | Connection::Member(_) | Connection::Shared(_) => None,
            Connection::Postgres(connection) => Some(connection),
        }
    }

    /// Returns the time of this attempt, in milliseconds since 1970.
    pub(crate) const fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the maximum difference between two processes' timestamps for the same moment.
    pub(crate) const fn max_clock_skew_ms(&self) -> u64 {
        match self.dialect() {
            Dialect::Postgres if !self.clock_is_set => database_clock::MAX_SKEW_MS,
            _ => 0,
        }
    }

    /// Returns the time that all age-based deletion must use. After the clock has jumped, it stands
    /// still until the clock is trusted again.
    pub(crate) const fn trusted_ms(&self) -> u64 {
        self.trusted_ms
    }

    /// Reads the database's clock, for times on which all processes must agree. Unlike the
    /// transaction's time, it advances during a wait for a lock.
    pub(crate) async fn database_now_ms(&mut self) -> Result<u64> {
        if self.clock_is_set || self.dialect() == Dialect::Sqlite {
            return Ok(self.now_ms);
        }
        read_clock(self.fetch_one(CLOCK, values![]).await?)
    }

    /// Runs `reads`, and then reads [`Tx::database_now_ms`] in the same round trip.
    pub(crate) async fn fetch_batch_and_time(
        &mut self,
        mut reads: Reads<'_>,
    ) -> Result<(FetchedRows, u64)> {
        if self.clock_is_set || self.dialect() == Dialect::Sqlite {
            return Ok((self.fetch_batch(&reads).await?, self.now_ms));
        }
        let clock = reads.add(Statement::new(CLOCK, &[]));
        let mut fetched = self.fetch_batch(&reads).await?;
        let now_ms = read_clock(fetched.row(clock))?;
        Ok((fetched, now_ms))
    }

    /// Returns the earliest time at which data freed now may be deleted from the drives.
    pub(crate) const fn garbage_not_before_ms(&self) -> u64 {
        self.now_ms.saturating_add(self.garbage_grace_ms)
    }

    /// Returns the mapping between drives and their numbers in packed placements.
    pub(crate) fn drives(&self) -> &DriveNumbers {
        &self.drives
    }

    /// Returns the rule for read-back sampling.
    pub(crate) fn sample_rule(&self) -> SampleRule {
        self.samples.unwrap_or_default()
    }

    /// Whether bytes may be in other regions than this process's.
    pub(crate) const fn has_regions(&self) -> bool {
        self.in_regions
    }

    /// Returns the cache of lifecycle rules.
    pub(crate) fn rules(&self) -> &RuleCache {
        &self.rules
    }

    /// Returns the number of rows that the database has returned so far.
    pub(crate) const fn rows_visited(&self) -> u64 {
        self.rows_visited
    }

    /// Runs a statement that returns no rows, and returns the number of rows changed.
    pub(crate) fn execute<'t>(
        &'t mut self,
        sql: &'static str,
        values: &'t [Value<'t>],
    ) -> BoxFuture<'t, Result<u64>> {
        Box::pin(self.execute_unboxed(sql, values))
    }

    async fn execute_unboxed(&mut self, sql: &'static str, values: &[Value<'_>]) -> Result<u64> {
        let sql = self.dialect().statement(sql);
        self.confirm_context().await?;
        self.begin().await?;
        self.before(sql).await?;
        let changed = match &mut self.connection {
            Connection::Sqlite(connection) => connection.run(sql, values).await?.changed,
            Connection::Postgres(connection) => sqlx::query_with(sql, postgres_arguments(values)?)
                .execute(&mut **connection)
                .await?
                .rows_affected(),
            Connection::Member(member) => {
                member
                    .write(&[Statement::new(sql, values).counted()])
                    .await?[0]
            }
            Connection::Shared(_) => unreachable!("a query changes nothing"),
        };
        self.after(sql, changed).await?;
        Ok(changed)
    }

    /// Runs writes that do not depend on each other's changes. PostgreSQL receives them as one
    /// statement in one round trip, and all see the state before it. Do not include a write that
    /// must see a commit which one of the others waits for.
    pub(crate) async fn execute_all(&mut self, writes: &[Statement<'_>]) -> Result<()> {
        self.count_all(writes).await.map(drop)
    }

    /// Like [`Tx::execute`], for a [`Statement`].
    pub(crate) fn execute_statement<'t>(
        &'t mut self,
        write: &'t Statement<'t>,
    ) -> BoxFuture<'t, Result<u64>> {
        self.execute(write.sql, &write.values)
    }

    fn count_all<'t>(&'t mut self, writes: &'t [Statement<'t>]) -> BoxFuture<'t, Result<Vec<u64>>> {
        Box::pin(self.execute_all_unboxed(writes))
    }

    async fn execute_all_unboxed(&mut self, writes: &[Statement<'_>]) -> Result<Vec<u64>> {
        if let Some(member) = self.member().filter(|_| !writes.is_empty()) {
            self.confirm_context().await?;
            return member.write(writes).await;
        }
        if self.buffer.is_some() {
            self.confirm_context().await?;
            if self.try_buffer(writes) {
                return Ok(writes.iter().map(Statement::assumed_count).collect());
            }
        }
        if writes.len() > 1 && self.dialect() == Dialect::Postgres {
            return Ok(self.send_combined(writes).await?.0);
        }
        let mut changed = Vec::with_capacity(writes.len());
        for write in writes {
            changed.push(self.execute_unboxed(write.sql, &write.values).await?);
        }
        Ok(changed)
    }

    /// Sends the writes as one statement (see [`statement::combine_writes`]). Returns the number of rows
    /// that each changed, and the statement's whole result row.
    async fn send_combined(&mut self, writes: &[Statement<'_>]) -> Result<(Vec<u64>, Row)> {
        self.confirm_context().await?;
        self.begin().await?;
        let (sql, values) = statement::combine_writes(writes);
        self.before(&sql).await?;
        let connection = self.postgres().expect("only PostgreSQL joins writes");
        let query = sqlx::query_with(AssertSqlSafe(sql.clone()), postgres_arguments(&values)?);
        let row = Row::from(query.fetch_one(connection).await?);
        let changed = (0..writes.len()).map(|column| row.number(column));
        let changed = changed.collect::<Result<Vec<u64>, _>>()?;
        self.after(&sql, changed.iter().sum()).await?;
        Ok((changed, row))
    }

    /// Runs a statement and returns all its rows. A LIMIT or a key must bound their number.
    pub(crate) fn fetch<'t>(
        &'t mut self,
        sql: &'static str,
        values: &'t [Value<'t>],
    ) -> BoxFuture<'t, Result<Vec<Row>>> {
        Box::pin(self.fetch_checked(sql, values))
    }

    async fn fetch_unchecked(
        &mut self,
        sql: &'static str,
        values: &[Value<'_>],
    ) -> Result<Vec<Row>> {
        let sql = self.dialect().statement(sql);
        self.begin().await?;
        self.before(sql).await?;
        let rows: Vec<Row> = match &mut self.connection {
            Connection::Sqlite(connection) => Row::of_sqlite(connection.run(sql, values).await?),
            Connection::Postgres(connection) => sqlx::query_with(sql, postgres_arguments(values)?)
                .fetch_all(&mut **connection)
                .await?
                .into_iter()
                .map(Row::from)
                .collect(),
            Connection::Member(member) => member.read_one(&Statement::new(sql, values)).await?,
            Connection::Shared(sharing) => sharing.fetch(SharedRead::new(sql, values)).await?.rows,
        };
        self.rows_visited += rows.len() as u64;
        self.after(sql, rows.len() as u64).await?;
        Ok(rows)
    }

    /// Like [`Tx::fetch`], for a [`Statement`].
    pub(crate) fn fetch_statement<'t>(
        &'t mut self,
        statement: &'t Statement<'t>,
    ) -> BoxFuture<'t, Result<Vec<Row>>> {
        if self.member().is_some() {
            let rows = self.fetch_sequentially(std::slice::from_ref(statement));
            return Box::pin(async { Ok(rows.await?.remove(0)) });
        }
        self.fetch(statement.sql, &statement.values)
    }

    /// Runs a statement that returns at most one row.
    pub(crate) async fn fetch_one(
        &mut self,
        sql: &'static str,
        values: &[Value<'_>],
    ) -> Result<Option<Row>> {
        Ok(self.fetch(sql, values).await?.pop())
    }

    /// Whether a statement returns a row.
    pub(crate) async fn exists(&mut self, sql: &'static str, values: &[Value<'_>]) -> Result<bool> {
        Ok(!self.fetch(sql, values).await?.is_empty())
    }

    /// Returns the number that a statement selects, or 0 if it returns no row.
    pub(crate) async fn number_or_zero(
        &mut self,
        sql: &'static str,
        values: &[Value<'_>],
    ) -> Result<u64> {
        let row = self.fetch_one(sql, values).await?;
        row.map_or(Ok(0), |row| row.number(0))
    }

    /// Sends a transaction control statement, such as `COMMIT`. Returns the raw database error,
    /// because the caller's next step depends on it.
    pub(crate) async fn control(&mut self, sql: &'static str) -> Result<(), sqlx::Error> {
        if matches!(self.begin, Begin::Due(_)) {
            // A transaction that has sent nothing has nothing to end.
            return Ok(());
        }
        assert!(
            sql != "COMMIT" || !self.has_pending_writes(),
            "buffered writes would be lost"
        );
        if let Some(hook) = &self.hook {
            hook.before(sql).await?;
        }
        match &mut self.connection {
            Connection::Sqlite(connection) => {
                connection.run(sql, &[]).await?;
            }
            Connection::Postgres(connection) => {
                sqlx::raw_sql(sql).execute(&mut **connection).await?;
            }
            Connection::Member(_) | Connection::Shared(_) => {
                unreachable!("a member does not end its set's transaction")
            }
        }
        if let Some(hook) = &self.hook {
            hook.after(sql, 0).await?;
        }
        Ok(())
    }

    /// Commits, with any buffered writes, and reads PostgreSQL's `synchronous_standby_names` and
    /// `holdfast.single_site` in the same round trip. `None` if there was nothing to commit.
    pub(crate) async fn commit_and_read_standbys(
        &mut self,
    ) -> Result<Option<(String, Option<String>)>, sqlx::Error> {
        if matches!(self.begin, Begin::Due(_)) {
            return Ok(None);
        }
        let commit = "COMMIT; SELECT current_setting('synchronous_standby_names'), \
                      current_setting('holdfast.single_site', true)";
        let row = self.send_commit(commit).await?;
        let row = row.ok_or(sqlx::Error::RowNotFound)?;
        let settings = row.text(0).and_then(|it| Ok((it, row.optional_text(1)?)));
        settings
            .map(Some)
            .map_err(|it| sqlx::Error::Decode(it.into()))
    }

    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        match &self.hook {
            Some(hook) => hook.before(sql).await,
            None => Ok(()),
        }
    }

    async fn after(&self, sql: &str, rows: u64) -> Result<(), sqlx::Error> {
        match &self.hook {
            Some(hook) => hook.after(sql, rows).await,
            None => Ok(()),
        }
    }
}

const CLOCK: &str = "SELECT CAST(EXTRACT(EPOCH FROM clock_timestamp()) * 1000 AS BIGINT)";

fn read_clock(row: Option<Row>) -> Result<u64> {
    row.ok_or_else(|| MetadataError::Corrupt("the database has no time".to_owned()))?
        .number(0)
}

fn postgres_arguments(values: &[Value<'_>]) -> Result<PgArguments, sqlx::Error> {
    let mut arguments = PgArguments::default();
    for value in values {
        value.bind(&mut arguments)?;
    }
    Ok(arguments)
}

#[cfg(test)]
mod tests {
    use super::Dialect;

    #[test]
    fn sqlite_gets_no_locking_clause() {
        let sql = "SELECT 1 FROM heads FOR UPDATE";
        assert_eq!(Dialect::Sqlite.statement(sql), "SELECT 1 FROM heads");
        assert_eq!(Dialect::Postgres.statement(sql), sql);
    }
}
