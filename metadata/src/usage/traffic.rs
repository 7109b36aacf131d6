//! Adds a gateway's counts to the rows of their minute and their day, exactly once.

use holdfast_identity::AccountId;
use holdfast_metadata_macros::command;
use holdfast_model::usage::{DAY_MS, MINUTE_MS, start_of_day};
use uuid::Uuid;

use super::folders::{self, FolderRead};
use crate::error::Result;
use crate::sql::Column::{Number, Text};
use crate::sql::{ListSql, Tx, list, values};

/// Whose requests a row counts. No name may contain a NUL, which PostgreSQL refuses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Consumer {
    /// The account that pays: the bucket's owner, or the caller's if there is no bucket.
    pub account: AccountId,
    /// Its name, for reports after its deletion.
    pub account_name: String,
    /// Empty if the requests named no existing bucket.
    pub bucket: String,
    /// Such as `user/ann`. An ARN if the caller belongs to another account.
    pub user: String,
    /// Empty unless the caller is a user or a root with a permanent key.
    pub access_key: String,
}

/// Requests, client errors, server errors, throttled requests, received bytes and sent bytes.
pub type TrafficCounts = [u64; 6];

/// The counts of one gateway process since its previous batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsageBatch {
    /// Identifies the process.
    pub source: Uuid,
    /// When the process began to count.
    pub started_ms: u64,
    /// The batch's sequence number. It is greater than those of the process's earlier batches,
    /// which must all have been added.
    pub number: u64,
    /// The time that decides the minute and the day of the traffic.
    pub at_ms: u64,
    /// The requests.
    pub traffic: Vec<(Consumer, TrafficCounts)>,
    /// The folders that were read.
    pub reads: Vec<FolderRead>,
}

/// Adds the listed counts to the rows of a minute and a day. The rows are locked in the order of
/// their keys, so that two gateways can't deadlock.
static ADD: ListSql = ListSql::new(
    &[
        Text("account_id"),
        Text("bucket"),
        Text("user_name"),
        Text("access_key"),
        Text("account_name"),
        Number("requests"),
        Number("client_errors"),
        Number("server_errors"),
        Number("throttled"),
        Number("received_bytes"),
        Number("sent_bytes"),
    ],
    "INSERT INTO usage_traffic (period_ms, start_ms, account_id, bucket, user_name, access_key, account_name, \
     requests, client_errors, server_errors, throttled, received_bytes, sent_bytes) \
     SELECT period_ms, start_ms, account_id, bucket, user_name, access_key, MAX(account_name), SUM(requests), \
     SUM(client_errors), SUM(server_errors), SUM(throttled), SUM(received_bytes), SUM(sent_bytes) \
     FROM listed, (SELECT $2 AS period_ms, $3 AS start_ms UNION ALL SELECT $4, $5) AS periods \
     WHERE true GROUP BY 1, 2, 3, 4, 5, 6 ORDER BY 1, 2, 3, 4, 5, 6 \
     ON CONFLICT (period_ms, start_ms, account_id, bucket, user_name, access_key) DO UPDATE SET \
     requests = usage_traffic.requests + excluded.requests, \
     client_errors = usage_traffic.client_errors + excluded.client_errors, \
     server_errors = usage_traffic.server_errors + excluded.server_errors, \
     throttled = usage_traffic.throttled + excluded.throttled, \
     received_bytes = usage_traffic.received_bytes + excluded.received_bytes, \
     sent_bytes = usage_traffic.sent_bytes + excluded.sent_bytes",
);

/// Adds a batch, unless it was added before. After any error, send the same batch again.
#[command(keeps_settings)]
pub async fn add_usage(tx: &mut Tx<'_>, batch: &UsageBatch) -> Result<()> {
    // An earlier attempt that is still running holds this row, so this one waits for its outcome.
    let sql = "INSERT INTO usage_sources (source_id, batch_number, started_ms, saved_ms) VALUES ($1, $2, $3, $4) \
               ON CONFLICT (source_id) DO UPDATE SET batch_number = excluded.batch_number, \
               saved_ms = excluded.saved_ms WHERE usage_sources.batch_number < excluded.batch_number";
    let (source, now_ms) = (batch.source.as_bytes().as_slice(), tx.now_ms());
    let values = values![source, batch.number, batch.started_ms, now_ms];
    if tx.execute(sql, values).await? == 0 {
        return Ok(());
    }
    if !batch.traffic.is_empty() {
        let rows = list(batch.traffic.iter().map(|(consumer, counts)| {
            let [requests, client, server, throttled, received, sent] = counts;
            (
                consumer.account,
                &consumer.bucket,
                &consumer.user,
                &consumer.access_key,
                &consumer.account_name,
                requests,
                client,
                server,
                throttled,
                received,
                sent,
            )
        }))?;
        let minute_ms = batch.at_ms - batch.at_ms % MINUTE_MS;
        let day_ms = start_of_day(batch.at_ms);
        let values = values![&rows, MINUTE_MS, minute_ms, DAY_MS, day_ms];
        tx.execute(ADD.text(tx.dialect()), values).await?;
    }
    folders::add(tx, &batch.reads).await
}
