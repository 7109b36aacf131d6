//! Queries for rate limits.

use holdfast_metadata_macros::query;

use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::model::{NamedRateLimit, RateLimit, RateLimited};
use crate::sql::{Tx, values};

/// Selects `kind`, `name` and both rates. `$of_others` filters the limits of buckets and keys, and
/// `$of_accounts` those of accounts.
macro_rules! select_limits {
    ($of_others:literal, $of_accounts:literal, $rest:literal) => {
        concat!(
            "SELECT * FROM (SELECT * FROM (SELECT kind, name, requests_per_second, bytes_per_second \
             FROM rate_limits WHERE ",
            $of_others,
            ") AS of_others UNION ALL SELECT * FROM (SELECT CAST('account' AS TEXT) AS kind, account_id, \
             requests_per_second, bytes_per_second FROM accounts \
             WHERE COALESCE(requests_per_second, bytes_per_second) IS NOT NULL AND ",
            $of_accounts,
            ") AS of_accounts) AS limits",
            $rest
        )
    };
}

/// Returns the limit of an account, a bucket or an access key. The limit is empty if none is set,
/// or if its subject does not exist.
#[query]
pub async fn rate_limit(tx: &mut Tx<'_>, subject: RateLimited, name: &str) -> Result<RateLimit> {
    let row = tx
        .fetch_one(
            select_limits!(
                "kind = $1 AND name = $2",
                "$1 = 'account' AND account_id = $2",
                ""
            ),
            values![subject.as_str(), name],
        )
        .await?;
    match row {
        None => Ok(RateLimit::default()),
        Some(row) => Ok(RateLimit {
            requests_per_second: row.optional_number(2)?,
            bytes_per_second: row.optional_number(3)?,
        }),
    }
}

/// Returns a page of the configured limits that follow `after`. The order is accounts, buckets,
/// keys, each by name in byte order.
#[query]
pub async fn rate_limits(
    tx: &mut Tx<'_>,
    after: Option<(RateLimited, &str)>,
    limit: usize,
) -> Result<Vec<NamedRateLimit>> {
    let limit = limit.min(MAX_ROWS);
    // No kind is empty, so `''` sorts before all rows.
    let (kind, name) = after.map_or(("", ""), |(subject, name)| (subject.as_str(), name));
    let rows = tx
        .fetch(
            select_limits!(
                "(kind, name) > ($1, $2) ORDER BY kind, name LIMIT $3",
                "$1 <= 'account' AND account_id > $2 ORDER BY account_id LIMIT $3",
                " ORDER BY kind, name LIMIT $3"
            ),
            values![kind, name, limit],
        )
        .await?;
    rows.iter()
        .map(|row| {
            let kind = row.text(0)?;
            let subject = RateLimited::parse(&kind)
                .ok_or_else(|| MetadataError::Corrupt(format!("a rate limit of a {kind}")))?;
            Ok(NamedRateLimit {
                of: subject,
                name: row.text(1)?,
                limit: RateLimit {
                    requests_per_second: row.optional_number(2)?,
                    bytes_per_second: row.optional_number(3)?,
                },
            })
        })
        .collect()
}
