//! Keeps a restore from undoing later revocations.
//!
//! The backup is compared with the newest state that can still be read. The restored store allows only what both
//! allow, and denies what either denies. So it revives no key that was revoked since, and keeps no right that an
//! attacker added since. The changes are made in the restore's own transaction.

mod merge;
mod rows;
mod state;
mod statements;

use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;

use async_recursion::async_recursion as boxed;
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{ConnectOptions as _, PgConnection};

pub use self::rows::Revocations;
use self::state::State;
use super::RestoreError;
use crate::engine::postgres::Hosts;
use crate::image::{ImageError, Target};

/// A place that may have a newer state than the backup.
#[derive(Debug, Clone)]
pub enum NewerState {
    /// A backup, or an SQLite database.
    File(PathBuf),
    /// The PostgreSQL database of this URL, and the others of the same owner on its server. A restore needs an empty
    /// database, so the replaced one usually has another name by now.
    Postgres(String),
}

/// The access after a restore. The texts are lines for the operator.
#[derive(Debug, Default)]
pub struct AccessPlan {
    /// Where the newer state was found.
    pub source: Option<String>,
    /// The places that could not be used, with the reasons.
    pub failures: Vec<String>,
    /// The later restrictions that stay.
    pub kept: Vec<String>,
    /// Access that the backup grants and that could not be checked against a newer state.
    pub open: Vec<String>,
    /// Whether `open` may have been revoked since, so that the operator must accept it first.
    pub needs_consent: bool,
    /// The changes for [`super::restore`].
    pub revocations: Revocations,
}

/// Reads all of `backup`, and compares it with the newest state in `places`.
///
/// # Errors
/// `Image`. A place that can't be read is no error.
#[boxed]
pub async fn plan_access(backup: File, places: &[NewerState]) -> Result<AccessPlan, RestoreError> {
    let old = State::of_image(backup, None).await?;
    let (mut plan, mut newest) = (AccessPlan::default(), None::<State>);
    for place in places {
        for (name, found) in read(place, &old).await {
            match found {
                Ok(state) if state.cluster() != old.cluster() => {}
                Ok(state) if !state.is_after(&old) => {
                    plan.failures
                        .push(format!("{name} is older than the backup"));
                }
                // By time, because a practice restore has a higher epoch than the database that is in use.
                Ok(state) if newest.as_ref().map(State::reached_ms) >= Some(state.reached_ms()) => {
                }
                Ok(state) => (plan.source, newest) = (Some(name), Some(state)),
                Err(error) => plan.failures.push(format!("can't read {name}: {error}")),
            }
        }
    }
    let is_complete = newest.as_ref().is_some_and(|it| it.descends_from(&old));
    let mut restored = old.clone();
    if let Some(new) = &newest {
        let mut kept = BTreeSet::new();
        // After a rollback, a missing row or right may have been lost instead of revoked.
        let grants = is_complete.then(|| new.with_lost_rows(&old));
        let grants = grants.as_ref().unwrap_or(&old);
        merge::narrow(&mut restored, &old, grants, new, &mut kept);
        plan.revocations = Revocations::between(&old, &restored);
        plan.kept.extend(kept);
    }
    plan.open = merge::open(&restored, newest.as_ref().filter(|_| is_complete));
    // An image without an id is from the journal, and `recover-backup` has put any newer state beside it.
    plan.needs_consent = !is_complete && !plan.open.is_empty() && old.backup.is_some();
    Ok(plan)
}

type Named = (String, Result<State, RestoreError>);

async fn read(place: &NewerState, old: &State) -> Vec<Named> {
    match place {
        NewerState::File(path) => vec![(path.display().to_string(), read_file(path, old).await)],
        NewerState::Postgres(url) => read_server(url, old)
            .await
            .unwrap_or_else(|error| vec![("the PostgreSQL server".to_owned(), Err(error))]),
    }
}

async fn read_file(path: &std::path::Path, old: &State) -> Result<State, RestoreError> {
    match State::of_image(File::open(path)?, Some(old)).await {
        Err(ImageError::NotAnImage) => {
            let options = SqliteConnectOptions::new().filename(path);
            let mut connection = options.disable_statement_logging().connect().await?;
            let state = State::of_database(Target::Sqlite(&mut connection), old).await;
            sqlx::Connection::close(connection).await?;
            Ok(state?)
        }
        state => Ok(state?),
    }
}

async fn read_server(url: &str, old: &State) -> Result<Vec<Named>, RestoreError> {
    let (mut connection, options) = Hosts::parse(url)?.connect_with_options().await?;
    let sql = "SELECT CAST(datname AS TEXT) FROM pg_database WHERE datallowconn AND NOT datistemplate \
               AND (datname = current_database() OR datname <> 'postgres' AND pg_has_role(datdba, 'USAGE')) ORDER BY 1";
    let names: Vec<String> = sqlx::query_scalar(sql).fetch_all(&mut connection).await?;
    sqlx::Connection::close(connection).await?;
    let mut states = Vec::new();
    for name in names {
        let state = match options.clone().database(&name).connect().await {
            Ok(connection) => read_postgres(connection, old).await,
            Err(error) => Err(error),
        };
        let state = state.map_err(RestoreError::from).transpose();
        states.extend(state.map(|it| (format!("the database {name}"), it)));
    }
    Ok(states)
}

/// `None` if it holds no metadata.
async fn read_postgres(mut connection: PgConnection, old: &State) -> sqlx::Result<Option<State>> {
    let sql =
        "SELECT to_regclass('access_keys') IS NOT NULL AND to_regclass('placements') IS NOT NULL";
    let mut state = None;
    let has_metadata: bool = sqlx::query_scalar(sql).fetch_one(&mut connection).await?;
    if has_metadata {
        state = Some(State::of_database(Target::Postgres(&mut connection), old).await?);
    }
    sqlx::Connection::close(connection).await?;
    Ok(state)
}
