//! The keys and settings of a bucket that differ from another store.
//!
//! The other store is the source of an import, or the destination of a replication *route*. The
//! *fingerprint* identifies the state of both sides when the difference was found.
//!
//! A row stays until a worker finds both sides equal. An operator's choice applies only to the
//! recorded fingerprint, so it is dropped if either side changes again. An *accepted* difference is
//! one for which the operator chose to let each side keep its own state.

use std::collections::BTreeMap;

use holdfast_metadata_macros::{command, query};
pub use holdfast_model::links::{Choice, DifferenceKind};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::queue;
use crate::engine::apply::json;
use crate::error::Result;
use crate::model::{BucketId, MAX_COUNTED_ROWS};
use crate::sql::{Column, ListSql, Row, Tx, list, values};

/// A bucket, and the bucket that it is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pair {
    /// The bucket in this store.
    pub bucket: BucketId,
    /// The route to the other bucket; `None` for the source of an import.
    pub route: Option<Uuid>,
}

impl Pair {
    /// A bucket and the source of its import.
    pub const fn import(bucket: BucketId) -> Self {
        Self {
            bucket,
            route: None,
        }
    }

    fn route_id(self) -> Uuid {
        self.route.unwrap_or_default()
    }
}

/// The part of a bucket that differs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Subject {
    /// A key, with its versions, tags and locks.
    Key(String),
    /// A bucket setting, such as `lifecycle`.
    Setting(String),
}

impl Subject {
    fn stored(&self) -> Vec<u8> {
        match self {
            Self::Key(key) => format!("k{key}").into_bytes(),
            Self::Setting(name) => format!("s{name}").into_bytes(),
        }
    }

    fn from_stored(stored: &[u8]) -> Self {
        let name = String::from_utf8_lossy(stored.get(1..).unwrap_or_default()).into_owned();
        match stored.first() {
            Some(b's') => Self::Setting(name),
            _ => Self::Key(name),
        }
    }
}

/// A difference as a worker found it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The key or setting.
    pub subject: Subject,
    /// Its cause.
    pub kind: DifferenceKind,
    /// A description for an operator.
    pub reason: String,
    /// Identifies the state of both sides, in a format that the worker chooses.
    pub fingerprint: String,
}

/// A row of `link_differences`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DifferenceRecord {
    /// The latest finding.
    pub difference: Difference,
    /// The operator's choice for its fingerprint.
    pub choice: Option<Choice>,
    /// When the subject was first found to differ.
    pub at_ms: u64,
}

fn read(row: &Row) -> Result<DifferenceRecord> {
    Ok(DifferenceRecord {
        difference: Difference {
            subject: Subject::from_stored(&row.bytes(0)?),
            kind: row.json(1)?,
            reason: row.text(2)?,
            fingerprint: row.text(3)?,
        },
        choice: row.json(4)?,
        at_ms: row.number(5)?,
    })
}

/// The record for one key or setting.
#[query]
pub async fn difference(
    tx: &mut Tx<'_>,
    pair: Pair,
    subject: &Subject,
) -> Result<Option<DifferenceRecord>> {
    let sql = "SELECT subject, kind, reason, fingerprint, choice, at_ms FROM link_differences \
               WHERE route_id = $1 AND bucket_id = $2 AND subject = $3";
    let row = tx
        .fetch_one(
            sql,
            values![&pair.route_id(), pair.bucket.0, &subject.stored()],
        )
        .await?;
    row.as_ref().map(read).transpose()
}

/// The records for those `keys` that have one.
#[query]
pub async fn differences_of_keys(
    tx: &mut Tx<'_>,
    pair: Pair,
    keys: &[&str],
) -> Result<BTreeMap<String, DifferenceRecord>> {
    static SQL: ListSql = ListSql::new(
        &[Column::Bytes("wanted")],
        "SELECT subject, kind, reason, fingerprint, choice, at_ms FROM link_differences \
         WHERE route_id = $2 AND bucket_id = $3 AND subject {IN_LIST}",
    );
    let subjects = list(
        keys.iter()
            .map(|key| [hex::encode(Subject::Key((*key).to_owned()).stored())]),
    )?;
    let rows = tx
        .fetch(
            SQL.text(tx.dialect()),
            values![&subjects, &pair.route_id(), pair.bucket.0],
        )
        .await?;
    let by_key = |row| {
        let record = read(row)?;
        let (Subject::Key(key) | Subject::Setting(key)) = record.difference.subject.clone();
        Ok((key, record))
    };
    rows.iter().map(by_key).collect()
}

/// A page of records, including accepted ones: keys first, then settings.
#[query]
pub async fn differences(
    tx: &mut Tx<'_>,
    pair: Pair,
    after: Option<&Subject>,
    limit: usize,
) -> Result<Vec<DifferenceRecord>> {
    let sql = "SELECT subject, kind, reason, fingerprint, choice, at_ms FROM link_differences \
               WHERE route_id = $1 AND bucket_id = $2 AND subject > $3 ORDER BY subject LIMIT $4";
    let after = after.map(Subject::stored).unwrap_or_default();
    let rows = tx
        .fetch(sql, values![&pair.route_id(), pair.bucket.0, &after, limit])
        .await?;
    rows.iter().map(read).collect()
}

/// Counts the differences that are not accepted, up to [`crate::model::MAX_COUNTED_ROWS`].
#[query]
pub async fn open_differences(tx: &mut Tx<'_>, pair: Pair) -> Result<u64> {
    let sql = "SELECT COUNT(*) FROM (SELECT 1 FROM link_differences \
               WHERE route_id = $1 AND bucket_id = $2 AND choice <> '\"both\"' LIMIT $3) AS counted";
    tx.number_or_zero(
        sql,
        values![&pair.route_id(), pair.bucket.0, MAX_COUNTED_ROWS],
    )
    .await
}

/// Deletes some of a pair's rows. Returns whether there were any.
pub(crate) async fn prune(tx: &mut Tx<'_>, pair: Pair) -> Result<bool> {
    let sql = "DELETE FROM link_differences WHERE route_id = $1 AND bucket_id = $2 AND subject IN \
               (SELECT subject FROM link_differences WHERE route_id = $1 AND bucket_id = $2 ORDER BY subject LIMIT 500)";
    Ok(tx
        .execute(sql, values![&pair.route_id(), pair.bucket.0])
        .await?
        > 0)
}

/// Stores a difference. Returns the operator's choice for its fingerprint. Records nothing if its
/// route or import has ended.
#[command(keeps_settings)]
pub async fn record_difference(
    tx: &mut Tx<'_>,
    pair: Pair,
    found: Difference,
) -> Result<Option<Choice>> {
    let sql = "INSERT INTO link_differences (route_id, bucket_id, subject, kind, reason, fingerprint, choice, at_ms) \
               SELECT $1, $2, $3, $4, $5, $6, 'null', $7 \
               WHERE EXISTS (SELECT 1 FROM link_routes WHERE route_id = $1 AND bucket_id = $2) \
               OR EXISTS (SELECT 1 FROM imports WHERE bucket_id = $2 AND $1 = $8) \
               ON CONFLICT (route_id, bucket_id, subject) DO UPDATE SET kind = $4, reason = $5, fingerprint = $6, \
               choice = CASE WHEN link_differences.fingerprint = $6 THEN link_differences.choice ELSE 'null' END \
               RETURNING choice";
    let (route, subject, kind) = (pair.route_id(), found.subject.stored(), json(&found.kind)?);
    // PostgreSQL refuses a NUL in text, and the reason can quote another store.
    let (reason, now_ms) = (found.reason.replace('\0', " "), tx.now_ms());
    let row = tx
        .fetch_one(
            sql,
            values![
                &route,
                pair.bucket.0,
                &subject,
                &kind,
                &reason,
                &found.fingerprint,
                now_ms,
                &Uuid::nil()
            ],
        )
        .await?;
    row.map_or(Ok(None), |row| row.json(0))
}

/// Removes the record of a difference that is repaired.
#[command(keeps_settings)]
pub async fn clear_difference(tx: &mut Tx<'_>, pair: Pair, subject: Subject) -> Result<()> {
    let sql =
        "DELETE FROM link_differences WHERE route_id = $1 AND bucket_id = $2 AND subject = $3";
    tx.execute(
        sql,
        values![&pair.route_id(), pair.bucket.0, &subject.stored()],
    )
    .await
    .map(drop)
}

/// Stores a choice for those `differences` that are unchanged, and returns their number. For a
/// route, also queues their keys, so that the worker applies the choice.
#[command(keeps_settings)]
pub async fn choose(
    tx: &mut Tx<'_>,
    pair: Pair,
    differences: Vec<Difference>,
    choice: Choice,
) -> Result<u64> {
    let sql = "UPDATE link_differences SET choice = $5 \
               WHERE route_id = $1 AND bucket_id = $2 AND subject = $3 AND fingerprint = $4";
    let (route, choice) = (pair.route_id(), json(&choice)?);
    let (mut chosen, mut keys) = (0, Vec::new());
    for it in differences {
        chosen += tx
            .execute(
                sql,
                values![
                    &route,
                    pair.bucket.0,
                    &it.subject.stored(),
                    &it.fingerprint,
                    &choice
                ],
            )
            .await?;
        if let Subject::Key(key) = &it.subject {
            keys.push(key.clone().into_bytes());
        }
    }
    if pair.route.is_some() {
        queue::compare_keys(tx, &route, keys).await?;
    }
    Ok(chosen)
}
