//! The reports in which each process tells a cache's worker which keys were read, and adds to the
//! cache's counters. They are hints: a report that is lost delays a copy, and changes no response.

use std::collections::BTreeMap;

use holdfast_metadata_macros::{command, query};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::engine::apply::json;
use crate::error::Result;
use crate::model::BucketId;
use crate::sql::{Row, Tx, values};

/// A cache keeps this many reports while no worker takes them.
const MAX_REPORTS: u64 = 256;
const REPORTS_AT_ONCE: usize = 32;

/// The counters of a cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CacheCounts {
    /// Reads that a stored copy served.
    pub hits: u64,
    /// Reads of an object without a usable copy.
    pub misses: u64,
    /// The bytes that both kinds of read returned.
    pub served_bytes: u64,
    /// The bytes of objects that were received from the source, for reads and for copies.
    pub fetched_bytes: u64,
}

/// The reads of one key in one interval. The default stands for hits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyRead {
    /// The latest version that was read from the source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub miss: Option<Miss>,
    /// The uid of a copy whose object the source has changed or deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outdated: Option<Uuid>,
}

/// An object that was read from the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Miss {
    /// Its size.
    pub size: u64,
    /// Its ETag.
    pub etag: String,
    /// Its date at the source.
    pub last_modified_ms: u64,
    /// The total length of the requested ranges.
    pub read_bytes: u64,
}

/// The activity of one process in one cache and interval.
#[derive(Debug, Clone, Default)]
pub struct CacheReport {
    /// The increments of the cache's counters.
    pub counts: CacheCounts,
    /// The latest failure.
    pub error: Option<String>,
    /// The keys that were read outside pins.
    pub reads: BTreeMap<String, KeyRead>,
}

/// The keys of a stored report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyReads {
    /// The report's position among those of its cache.
    pub number: u64,
    /// When it was stored.
    pub made_ms: u64,
    /// See [`CacheReport::reads`].
    pub reads: BTreeMap<String, KeyRead>,
}

/// Stores a report. Does nothing if the bucket is no cache any more.
#[command(keeps_settings)]
pub async fn report_cache_reads(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    report: CacheReport,
) -> Result<()> {
    let (counts, now_ms) = (report.counts, tx.now_ms());
    let sql = "UPDATE caches SET reports = reports + 1, hits = hits + $2, misses = misses + $3, \
               served_bytes = served_bytes + $4, fetched_bytes = fetched_bytes + $5, \
               error = COALESCE($6, error), error_ms = COALESCE($7, error_ms) WHERE bucket_id = $1 RETURNING reports";
    let added = values![
        bucket.0,
        counts.hits,
        counts.misses,
        counts.served_bytes,
        counts.fetched_bytes,
        report.error.as_deref(),
        report.error.as_ref().map(|_| now_ms)
    ];
    let number = tx.number_or_zero(sql, added).await?;
    if number == 0 || report.reads.is_empty() {
        return Ok(());
    }
    let sql = "INSERT INTO cache_reports (bucket_id, report_number, made_ms, reads) VALUES ($1, $2, $3, $4)";
    let reads = json(&report.reads)?;
    tx.execute(sql, values![bucket.0, number, now_ms, &reads])
        .await?;
    delete_cache_reports(tx, bucket, number.saturating_sub(MAX_REPORTS)).await
}

/// Returns the oldest reports of a cache.
#[query]
pub async fn cache_reports(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Vec<KeyReads>> {
    let sql = "SELECT report_number, made_ms, reads FROM cache_reports WHERE bucket_id = $1 \
               ORDER BY report_number LIMIT $2";
    let read = |row: &Row| {
        Ok(KeyReads {
            number: row.number(0)?,
            made_ms: row.number(1)?,
            reads: row.json(2)?,
        })
    };
    let rows = tx.fetch(sql, values![bucket.0, REPORTS_AT_ONCE]).await?;
    rows.iter().map(read).collect()
}

/// Deletes a cache's reports up to the number `last`.
#[command(keeps_settings)]
pub async fn delete_cache_reports(tx: &mut Tx<'_>, bucket: BucketId, last: u64) -> Result<()> {
    let sql = "DELETE FROM cache_reports WHERE bucket_id = $1 AND report_number <= $2";
    tx.execute(sql, values![bucket.0, last]).await.map(drop)
}
