//! Webhooks and the notification rules of buckets.
//!
//! A bucket is locked exclusively when its rules are replaced, so every transaction that uses the
//! old rules has ended. Webhooks are locked after the bucket, in name order.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata_macros::command;

use crate::buckets;
use crate::error::{MetadataError, Result};
use crate::events::{NotificationRule, queries, webhook_consumer};
use crate::grants::{self, GrantKind};
use crate::identity::writes;
use crate::model::BucketId;
use crate::sql::{Tx, oldest_running, values};

/// Registers a consumer that reads the changes committed from now on. On PostgreSQL it starts at
/// the oldest running transaction, whose rows are not visible yet.
pub(crate) async fn register(tx: &mut Tx<'_>, name: &str) -> Result<()> {
    let sql = tx.dialect().pick(
        "INSERT INTO change_consumers (name, transaction_id, change_number, skipped) \
         SELECT $1, 0, COALESCE(MAX(change_number), 0), 0 FROM changes \
         WHERE true ON CONFLICT (name) DO NOTHING",
        concat!(
            "INSERT INTO change_consumers (name, transaction_id, change_number, skipped) VALUES ($1, ",
            oldest_running!(),
            ", 0, 0) ON CONFLICT (name) DO NOTHING"
        ),
    );
    tx.execute(sql, values![name]).await?;
    Ok(())
}

/// Deletes a webhook with its pending events and its grants. If a bucket still sends events to it,
/// deletes nothing and returns that bucket's name.
///
/// # Errors
/// `NotFound`.
#[command]
pub async fn delete_webhook(tx: &mut Tx<'_>, name: &str) -> Result<Option<String>> {
    writes::replace_version(tx, None).await?;
    let found = tx
        .fetch_one(
            "SELECT webhook_number FROM webhooks WHERE name = $1 FOR UPDATE",
            values![name],
        )
        .await?;
    let found = found.ok_or(MetadataError::NotFound("webhook"))?;
    let consumer = webhook_consumer(name, found.number(0)?);
    let using_bucket = tx
        .fetch_one(
            "SELECT bucket_name FROM notification_uses JOIN notifications \
             ON notifications.notification_number = notification_uses.notification_number \
             WHERE webhook = $1 ORDER BY notification_uses.notification_number LIMIT 1",
            values![name],
        )
        .await?;
    if let Some(using_bucket) = using_bucket {
        return using_bucket.text(0).map(Some);
    }
    for sql in [
        "DELETE FROM webhook_messages WHERE webhook = $1",
        "DELETE FROM dead_letters WHERE webhook = $1",
        "DELETE FROM change_consumers WHERE name = $1",
    ] {
        tx.execute(sql, values![&consumer]).await?;
    }
    grants::delete_all(tx, GrantKind::Webhook, name).await?;
    tx.execute("DELETE FROM webhooks WHERE name = $1", values![name])
        .await?;
    Ok(None)
}

/// Replaces or removes a bucket's notification rules. The new rules apply to every change
/// committed after this call returns, and to no change committed before it began. If `test` is
/// set, each webhook gets a test message with that request id.
///
/// Returns the webhooks that do not exist. If there are any, nothing was changed.
///
/// # Errors
/// `NoSuchBucket`.
#[command]
pub async fn set_notifications(
    tx: &mut Tx<'_>,
    name: &str,
    rules: Vec<NotificationRule>,
    test: Option<String>,
) -> Result<Vec<String>> {
    let (BucketId(bucket), old) = buckets::commands::lock_with_notification(tx, name).await?;
    if !rules.is_empty() {
        crate::imports::caches::refuse_events(tx, BucketId(bucket)).await?;
    }
    let webhooks: BTreeSet<&str> = rules.iter().map(|rule| rule.webhook.as_str()).collect();
    let numbers = lock_webhooks(tx, &webhooks).await?;
    let missing = |webhook: &&&str| !numbers.contains_key(**webhook);
    let missing: Vec<String> = webhooks
        .iter()
        .filter(missing)
        .map(|webhook| (*webhook).to_owned())
        .collect();
    if !missing.is_empty() {
        return Ok(missing);
    }
    end(tx, old).await?;
    let number = store_rules(tx, name, &rules, bucket, &numbers).await?;
    tx.execute(
        "UPDATE buckets SET notification = $2 WHERE bucket_id = $1",
        values![bucket, number],
    )
    .await?;
    if let Some(request_id) = &test {
        let now_ms = tx.now_ms();
        for (webhook, number) in numbers {
            let consumer = webhook_consumer(webhook, number);
            tx.execute(
                "INSERT INTO webhook_messages (webhook, bucket_name, request_id, at_ms) \
                 VALUES ($1, $2, $3, $4)",
                values![&consumer, name, request_id, now_ms],
            )
            .await?;
        }
    }
    Ok(Vec::new())
}

/// Like `set_notifications`, for a client's request: a bucket of any account but the first needs a
/// grant for each webhook. A stored rule that is submitted again needs none, because the operator may
/// have set it, and S3 replaces all rules at once.
///
/// # Errors
/// `NoSuchBucket`; `Refused` without a grant.
#[command]
pub async fn set_granted_notifications(
    tx: &mut Tx<'_>,
    name: &str,
    rules: Vec<NotificationRule>,
    test: Option<String>,
) -> Result<Vec<String>> {
    let bucket = buckets::commands::lock_exclusive(tx, name).await?;
    if !bucket.owner.is_first() {
        let webhooks: BTreeSet<&str> = rules.iter().map(|rule| rule.webhook.as_str()).collect();
        lock_webhooks(tx, &webhooks).await?;
        let stored = queries::notifications(tx, bucket.id).await?;
        for rule in &rules {
            if !stored.iter().any(|it| it.repeats(rule)) {
                grants::check_webhook(tx, bucket.owner, &rule.webhook).await?;
            }
        }
    }
    set_notifications(tx, name, rules, test).await
}

/// Webhook numbers by name.
type Numbers<'w> = BTreeMap<&'w str, u64>;

/// Locks the named webhooks until the transaction ends, and returns those that exist.
async fn lock_webhooks<'w>(tx: &mut Tx<'_>, webhooks: &BTreeSet<&'w str>) -> Result<Numbers<'w>> {
    let mut numbers = BTreeMap::new();
    for webhook in webhooks {
        let found = tx
            .fetch_one(
                "SELECT webhook_number FROM webhooks WHERE name = $1 FOR UPDATE",
                values![*webhook],
            )
            .await?;
        if let Some(found) = found {
            numbers.insert(*webhook, found.number(0)?);
        }
    }
    Ok(numbers)
}

/// Stores the new rules and returns their number, or 0 if there are no rules.
async fn store_rules(
    tx: &mut Tx<'_>,
    name: &str,
    rules: &[NotificationRule],
    bucket: i64,
    numbers: &Numbers<'_>,
) -> Result<i64> {
    if rules.is_empty() {
        return Ok(0);
    }
    let mut rules = rules.to_vec();
    for rule in &mut rules {
        rule.webhook_number = numbers.get(rule.webhook.as_str()).copied().unwrap_or(0);
    }
    let rules = crate::engine::apply::json(&rules)?;
    let row = tx
        .fetch_one(
            "INSERT INTO notifications (bucket_id, bucket_name, rules) VALUES ($1, $2, $3) \
             RETURNING notification_number",
            values![bucket, name, &rules],
        )
        .await?;
    let row = row.ok_or_else(|| MetadataError::Corrupt("no number of rules".to_owned()))?;
    let number = row.signed(0)?;
    for webhook in numbers.keys() {
        tx.execute(
            "INSERT INTO notification_uses (webhook, notification_number) VALUES ($1, $2)",
            values![*webhook, number],
        )
        .await?;
    }
    Ok(number)
}

/// Records that no more changes will be committed under these rules. The caller holds the bucket's
/// exclusive lock, so every change made under them precedes the log position that is stored here.
pub(crate) async fn end(tx: &mut Tx<'_>, number: i64) -> Result<()> {
    if number == 0 {
        return Ok(());
    }
    let sql = tx.dialect().pick(
        "UPDATE notifications SET until_transaction = 0, \
         until_number = (SELECT COALESCE(MAX(change_number), 0) + 1 FROM changes) \
         WHERE notification_number = $1",
        "UPDATE notifications SET until_transaction = \
         CAST(CAST(pg_snapshot_xmax(pg_current_snapshot()) AS TEXT) AS BIGINT), until_number = 0 \
         WHERE notification_number = $1",
    );
    tx.execute(sql, values![number]).await?;
    tx.execute(
        "DELETE FROM notification_uses WHERE notification_number = $1",
        values![number],
    )
    .await?;
    Ok(())
}

/// Deletes a test message after it was delivered.
#[command]
pub async fn drop_webhook_message(tx: &mut Tx<'_>, webhook: &str, number: u64) -> Result<()> {
    tx.execute(
        "DELETE FROM webhook_messages WHERE webhook = $1 AND message_number = $2",
        values![webhook, number],
    )
    .await?;
    Ok(())
}
