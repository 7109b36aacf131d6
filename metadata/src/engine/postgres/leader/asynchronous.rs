//! Keeps a promoted asynchronous standby from serving before an operator has accepted the loss.
//!
//! Such a standby may lack acknowledged writes, so all S3 requests are refused after its promotion.
//! That state is called the *hold* ([`crate::recovery::restore_points::Hold::Promoted`]).
//!
//! The promotion is detected through PostgreSQL's *timeline*, a number that rises each time a
//! standby is promoted. While the leader has only asynchronous standbys and `[metadata] failover`
//! is unset, a row of `meta` names the leader's timeline. The row is replicated to the standbys. A
//! leader that has this row but is on a later timeline must therefore have been one of them. Every
//! process can see that, even after a restart.

use sqlx::PgConnection;

use super::hosts::LeaderIdentity;
use crate::cluster::marks;
use crate::config::Failover;
use crate::engine::EngineContext;
use crate::engine::postgres::checks::warnings::{self, SettingsReport};
use crate::error::{OpenError, Result};
use crate::recovery::restore_points::rows::{ASYNCHRONOUS_ROW, PROMOTED};
use crate::sql::{Connection, Tx};

const READ: &str = "SELECT value FROM meta WHERE name = $1";
const INSERT: &str = "INSERT INTO meta (name, value) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING";
/// Deletes the row without waiting for a standby. A standby that has replayed the deletion also has
/// all earlier commits.
const DELETE: &str = "DELETE FROM meta WHERE name = $1 AND value = $2 \
     AND set_config('synchronous_commit', 'local', true) IS NOT NULL";

/// Refuses to create a new store in a database with only asynchronous standbys, where a failover
/// could lose commits. An existing store is not refused, because it must keep running.
pub(crate) async fn refuse_new_store(
    connection: &mut PgConnection,
    failover: Option<Failover>,
) -> Result<(), OpenError> {
    let is_new = sqlx::query_scalar("SELECT to_regclass('meta') IS NULL");
    if is_new.fetch_one(&mut *connection).await?
        && warnings::check(connection, failover, 0)
            .await?
            .is_asynchronous
    {
        return Err(OpenError::Unsafe(Failover::ASYNCHRONOUS.to_owned()));
    }
    Ok(())
}

/// Keeps the row that names the leader's timeline up to date, on one leader.
pub(crate) struct TimelineRecorder {
    value: String,
    may_exist: bool,
}

impl TimelineRecorder {
    pub(crate) fn new(identity: LeaderIdentity) -> Self {
        Self {
            value: value_of(identity),
            may_exist: true,
        }
    }

    /// Inserts or deletes the row. The row stays while the standbys are merely disconnected,
    /// because they are falling further behind.
    pub(super) async fn update(
        &mut self,
        connection: &mut PgConnection,
        report: &SettingsReport,
    ) -> Result<(), sqlx::Error> {
        let sql = match report {
            SettingsReport {
                is_asynchronous: true,
                ..
            } => INSERT,
            SettingsReport {
                is_failover_configured: true,
                ..
            } if self.may_exist => DELETE,
            _ => return Ok(()),
        };
        let change = sqlx::query(sql).bind(ASYNCHRONOUS_ROW).bind(&self.value);
        change.execute(connection).await?;
        self.may_exist = report.is_asynchronous;
        Ok(())
    }
}

/// Starts the hold if a new leader was an asynchronous standby. Returns whether the hold is in
/// effect.
pub(crate) async fn check(
    connection: &mut PgConnection,
    identity: LeaderIdentity,
    engine_context: &EngineContext,
) -> Result<bool> {
    let read = sqlx::query_scalar(READ).bind(ASYNCHRONOUS_ROW);
    let value: Option<String> = read.fetch_optional(&mut *connection).await?;
    let Some(value) = value.filter(|it| *it != value_of(identity)) else {
        return Ok(false);
    };
    if value == PROMOTED {
        return Ok(true);
    }
    let timeline = value.strip_prefix(&format!("{}.", identity.system));
    if timeline.is_none_or(|it| it.parse().is_ok_and(|it: i64| it > identity.timeline)) {
        // The row came from a dump or from a PostgreSQL upgrade.
        let delete = sqlx::query(DELETE).bind(ASYNCHRONOUS_ROW).bind(value);
        delete.execute(connection).await?;
        return Ok(false);
    }
    tracing::error!(
        "PostgreSQL's new leader was an asynchronous standby, and may lack acknowledged writes. S3 requests are refused: \
         `holdfast admin status` shows the next step"
    );
    let mut tx = engine_context.tx(Connection::Postgres(connection));
    tx.begin_with("BEGIN ISOLATION LEVEL READ COMMITTED");
    marks::commands::note_lost_commits(&mut tx).await?;
    hold(&mut tx).await?;
    tx.control("COMMIT").await?;
    Ok(true)
}

/// Starts the hold. It lasts until an operator confirms the database with `reconcile --confirm`.
pub(crate) async fn hold(tx: &mut Tx<'_>) -> Result<()> {
    marks::commands::set(tx, ASYNCHRONOUS_ROW, PROMOTED).await
}

fn value_of(identity: LeaderIdentity) -> String {
    format!("{}.{}", identity.system, identity.timeline)
}
