//! Sums the recorded traffic and space of a span of time.

use std::collections::BTreeMap;

use holdfast_identity::AccountId;
use holdfast_metadata_macros::query;
use holdfast_model::usage::{DAY_MS, Figures, UsagePeriod, UsageQuery, UsageReport, UsageRow};

use crate::error::Result;
use crate::handle::MAX_ROWS;
use crate::sql::Column::Number;
use crate::sql::{ListSql, Row, Tx, list, values};

/// The reader of a report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// The operator, who sees all accounts or chooses one.
    Operator(Option<AccountId>),
    /// A member of this account, who sees no other account's usage, users or keys.
    Member(AccountId),
}

/// Sums traffic and space. The list in `$1` has the start of each period, so that one account's
/// rows are found by index lookups.
///
/// `$2` is the length of the periods, `$3` and `$4` the range of accounts, and `$5` the bucket. `$6`
/// is a grouping or `time`. `$7` hides the callers from other accounts, which have ARNs. `$8` is the
/// last period, and `$9` the divisor of the averages.
///
/// A year can have millions of rows, and grouping them by expressions is slow. So each table is
/// first summed by the plain columns `$group`, and the traffic also by `$and_caller`. `$place` and
/// `$caller` select those columns, and constants for the others.
macro_rules! sums {
    ($place:literal, $group:literal, $caller:literal, $and_caller:literal) => {
        ListSql::new(&[Number("start_ms")], concat!(
            "SELECT start_ms, id, COALESCE((SELECT name FROM accounts WHERE account_id = id), last_name), bucket, \
             user_name, access_key, requests, client_errors, server_errors, throttled, received, sent, stored, raw, \
             average_stored, average_raw FROM (SELECT \
             CASE WHEN $6 = 'time' THEN start_ms ELSE 0 END AS start_ms, \
             CASE WHEN $6 = 'time' THEN '' ELSE account_id END AS id, \
             CASE WHEN $6 = 'bucket' THEN bucket ELSE '' END AS bucket, \
             CASE WHEN $6 NOT IN ('user', 'key') THEN '' \
             WHEN $7 = 1 AND user_name LIKE 'arn:%' THEN '(other accounts)' ELSE user_name END AS user_name, \
             CASE WHEN $6 <> 'key' OR $7 = 1 AND user_name LIKE 'arn:%' THEN '' ELSE access_key END AS access_key, \
             MAX(account_name) AS last_name, CAST(SUM(requests) AS BIGINT) AS requests, \
             CAST(SUM(client_errors) AS BIGINT) AS client_errors, CAST(SUM(server_errors) AS BIGINT) AS server_errors, \
             CAST(SUM(throttled) AS BIGINT) AS throttled, CAST(SUM(received_bytes) AS BIGINT) AS received, \
             CAST(SUM(sent_bytes) AS BIGINT) AS sent, \
             CAST(SUM(last_stored) AS BIGINT) AS stored, \
             CAST(SUM(last_raw) AS BIGINT) AS raw, \
             CAST(SUM(stored_bytes) / $9 AS BIGINT) AS average_stored, CAST(SUM(raw_bytes) / $9 AS BIGINT) AS average_raw ",
            "FROM (SELECT ", $place, ", ", $caller, ", MAX(account_name) AS account_name, SUM(requests) AS requests, \
             SUM(client_errors) AS client_errors, SUM(server_errors) AS server_errors, SUM(throttled) AS throttled, \
             SUM(received_bytes) AS received_bytes, SUM(sent_bytes) AS sent_bytes, \
             0 AS stored_bytes, 0 AS raw_bytes, 0 AS last_stored, 0 AS last_raw FROM usage_traffic \
             WHERE period_ms = $2 AND start_ms {IN_LIST} AND account_id BETWEEN $3 AND $4 AND COALESCE(bucket = $5, true) \
             GROUP BY ", $group, $and_caller,
            " UNION ALL SELECT ", $place, ", '', '', MAX(account_name), 0, 0, 0, 0, 0, 0, SUM(stored_bytes), SUM(raw_bytes), \
             SUM(CASE WHEN start_ms = $8 THEN stored_bytes ELSE 0 END), SUM(CASE WHEN start_ms = $8 THEN raw_bytes ELSE 0 END) \
             FROM usage_space WHERE $2 = 86400000 AND $6 NOT IN ('user', 'key') AND stored_bytes > 0 \
             AND start_ms {IN_LIST} AND account_id BETWEEN $3 AND $4 AND COALESCE(bucket = $5, true) \
             GROUP BY ", $group, ") AS everything GROUP BY 1, 2, 3, 4, 5) AS sums \
             ORDER BY average_stored DESC, requests DESC, id, bucket, user_name, access_key LIMIT $10"
        ))
    };
}

/// For time and accounts. It sums in the order of the primary keys, which needs no sort.
static BY_PERIOD: ListSql = sums!(
    "start_ms, account_id, '' AS bucket",
    "start_ms, account_id",
    "'' AS user_name, '' AS access_key",
    ""
);
/// For buckets, users and keys.
static BY_BUCKET: ListSql = sums!(
    "CAST(0 AS BIGINT) AS start_ms, account_id, bucket",
    "bucket, account_id",
    "user_name, access_key",
    ", user_name, access_key"
);
const _: () = assert!(DAY_MS == 86_400_000);

/// Returns the usage that a query selects, in at most 10,000 rows.
#[query(snapshot)]
pub async fn usage_report(
    tx: &mut Tx<'_>,
    query: &UsageQuery,
    audience: Audience,
) -> Result<UsageReport> {
    let mut by_start = BTreeMap::from_iter(starts(query).map(|it| (it, Figures::default())));
    let count = by_start.len() as u64;
    for row in sums(tx, query, audience, "time", 1).await? {
        let mut figures = read_figures(&row)?;
        figures.stored_bytes = figures.average_stored_bytes;
        figures.raw_bytes = figures.average_raw_bytes;
        by_start.insert(row.number(0)?, figures);
    }
    let rows = sums(tx, query, audience, query.by.as_str(), count).await?;
    let kept = rows.iter().take(MAX_ROWS);
    let period = |(start_ms, figures)| UsagePeriod { start_ms, figures };
    let periods: Vec<_> = by_start.into_iter().map(period).collect();
    Ok(UsageReport {
        by: query.by,
        rows: kept.map(read_row).collect::<Result<_>>()?,
        is_truncated: rows.len() > MAX_ROWS,
        total: total(&periods),
        period_seconds: query.period_ms / 1000,
        periods,
    })
}

fn starts(query: &UsageQuery) -> impl Iterator<Item = u64> {
    (query.first_ms..=query.last_ms).step_by(query.period_ms as usize)
}

async fn sums(
    tx: &mut Tx<'_>,
    query: &UsageQuery,
    audience: Audience,
    by: &str,
    divisor: u64,
) -> Result<Vec<Row>> {
    let (lowest, highest) = match audience {
        Audience::Operator(None) => (String::new(), "9".repeat(12)),
        Audience::Operator(Some(id)) | Audience::Member(id) => (id.to_string(), id.to_string()),
    };
    let starts = list(starts(query).map(|it| [it]))?;
    let values = values![
        &starts,
        query.period_ms,
        &lowest,
        &highest,
        query.bucket.as_deref(),
        by,
        matches!(audience, Audience::Member(_)),
        query.last_ms,
        divisor,
        MAX_ROWS + 1
    ];
    let sql = match by {
        "time" | "account" => &BY_PERIOD,
        _ => &BY_BUCKET,
    };
    tx.fetch(sql.text(tx.dialect()), values).await
}

fn read_row(row: &Row) -> Result<UsageRow> {
    Ok(UsageRow {
        account_id: row.text(1)?,
        account: row.text(2)?,
        bucket: row.text(3)?,
        user: row.text(4)?,
        key: row.text(5)?,
        figures: read_figures(row)?,
    })
}

fn read_figures(row: &Row) -> Result<Figures> {
    Ok(Figures {
        requests: row.number(6)?,
        client_errors: row.number(7)?,
        server_errors: row.number(8)?,
        throttled: row.number(9)?,
        received_bytes: row.number(10)?,
        sent_bytes: row.number(11)?,
        stored_bytes: row.number(12)?,
        raw_bytes: row.number(13)?,
        average_stored_bytes: row.number(14)?,
        average_raw_bytes: row.number(15)?,
    })
}

fn total(periods: &[UsagePeriod]) -> Figures {
    let sum = |read: fn(&Figures) -> u64| {
        let values = periods.iter().map(|it| read(&it.figures));
        values.fold(0, u64::saturating_add)
    };
    let last = periods.last().map(|it| it.figures).unwrap_or_default();
    let count = periods.len().max(1) as u64;
    Figures {
        requests: sum(|it| it.requests),
        client_errors: sum(|it| it.client_errors),
        server_errors: sum(|it| it.server_errors),
        throttled: sum(|it| it.throttled),
        received_bytes: sum(|it| it.received_bytes),
        sent_bytes: sum(|it| it.sent_bytes),
        average_stored_bytes: sum(|it| it.stored_bytes) / count,
        average_raw_bytes: sum(|it| it.raw_bytes) / count,
        ..last
    }
}
