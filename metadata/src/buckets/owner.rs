//! Moves a bucket to another account.
//!
//! Only `buckets.owner_id` changes: an object without a stored ACL belongs to the bucket's owner,
//! and an account's totals are sums over its buckets. Anything else that depends on the old owner is
//! an *obstacle*, and the move is refused.
//!
//! The objects are too many to check under the bucket's lock, so a move takes three steps:
//!
//! 1. Under the exclusive lock, it sets [`BucketMode::is_moving`](super::mode::BucketMode), and
//!    stores a random token.
//! 2. It scans the objects in pages, without a lock. A write that creates an obstacle meanwhile
//!    succeeds, and deletes the token.
//! 3. Under the exclusive lock, it checks the token and the settings, and changes the owner.
//!
//! An interrupted move leaves the flag and the token, which refuse nothing. A write that was
//! authorized before step 3 can't commit after it: see [`Metadata::for_owner`].

pub(crate) mod objects;

use holdfast_identity::AccountId;
use holdfast_macros::boxed;
use holdfast_metadata_macros::{command, query};
use holdfast_model::usage::start_of_day;
use uuid::Uuid;

use super::commands::lock_exclusive;
use super::queries::bucket_setting;
use super::quota::account::account_usage;
use super::quota::bucket_quota_usage;
use crate::cluster::settings::commands::put_setting;
use crate::cluster::settings::queries::setting;
use crate::cluster::upgrade::is_upgraded;
use crate::error::{MetadataError, Result};
use crate::handle::Metadata;
use crate::identity::AUDIT_LOG_SETTING;
use crate::identity::access::backup_objects::has_backups;
use crate::identity::access::bucket::ACL;
use crate::links::routes::routes;
use crate::model::Bucket;
use crate::snapshots::base_denies::bases;
use crate::snapshots::quota_limit::would_exceed_quota_of;
use crate::sql::{Statement, Tx, values};

/// Obstacles that a statement finds by the bucket's id. `BUCKET` stands for its name.
const OBSTACLE_ROWS: [(&str, &str); 4] = [
    (
        "SELECT 1 FROM forks WHERE base_bucket_id = $1 LIMIT 1",
        "forks read its objects: find them with `holdfast admin fork list`, and detach or delete them",
    ),
    (
        "SELECT 1 FROM buckets WHERE bucket_id = $1 AND notification <> 0",
        "it has event rules of its present owner: remove them with `aws s3api put-bucket-notification-configuration \
         --bucket BUCKET --notification-configuration '{}'`, and set them again after the move",
    ),
    (
        "SELECT 1 FROM restores WHERE bucket_id = $1 AND is_running = 1",
        "a restore is running: wait for it or cancel it",
    ),
    (
        "SELECT 1 FROM uploads WHERE bucket_id = $1 AND state = 'open' LIMIT 1",
        "it has unfinished uploads or atomic groups: wait for them, or abort them. \
         `aws s3api list-multipart-uploads --bucket BUCKET` lists the uploads",
    ),
];

impl Metadata {
    /// Returns the reasons why `bucket` can't move to the account `to`, each with its remedy. It
    /// reads the rows of all objects.
    #[boxed]
    pub async fn move_obstacles(&self, bucket: &Bucket, to: AccountId) -> Result<Vec<String>> {
        let mut obstacles = self.bucket_obstacles(bucket, to).await?;
        obstacles.extend(objects::find_obstacle(self, bucket.id).await?);
        Ok(obstacles)
    }

    /// Gives `bucket` to the account `to`.
    ///
    /// # Errors
    /// `Conflict` if there is an obstacle, or if `bucket` has another owner by now; `NoSuchBucket`;
    /// `NotFound` if the account does not exist.
    #[boxed]
    pub async fn move_bucket(&self, bucket: &Bucket, to: AccountId) -> Result<()> {
        let pinned = self.for_bucket(bucket.id).for_owner(bucket.owner);
        let (name, token) = (bucket.name.as_str(), Uuid::new_v4().to_string());
        pinned.begin_bucket_move(name, to, &token).await?;
        let result = match objects::find_obstacle(self, bucket.id).await {
            Ok(None) => pinned.commit_bucket_move(name, to, &token).await,
            Ok(Some(obstacle)) => Err(refusal(name, &obstacle)),
            Err(error) => Err(error),
        };
        if result.is_err() {
            // If this fails too, the flag stays as after an interrupted move.
            let _ = pinned.cancel_bucket_move(name, &token).await;
        }
        result
    }
}

fn refusal(bucket: &str, reason: &str) -> MetadataError {
    MetadataError::Conflict(format!("bucket {bucket} was not moved, because {reason}"))
}

/// Returns the name of the store-wide setting that holds the token of a bucket's move. It is not a
/// bucket setting, because object writes must not change the rows that gateways cache.
fn token_name(bucket: &Bucket) -> String {
    format!("move/{}", bucket.name)
}

/// Returns the statement that deletes the token of [`token_name`].
fn delete_token(bucket: &Bucket) -> Statement<'_> {
    let sql = "DELETE FROM settings WHERE name = 'move/' || $1";
    Statement::new(sql, values![&bucket.name])
}

#[command]
async fn begin_bucket_move(tx: &mut Tx<'_>, name: &str, to: AccountId, token: &str) -> Result<()> {
    let bucket = lock_and_check(tx, name, to).await?;
    bucket.set_mode(tx, |it| it.is_moving = true).await?;
    put_setting(tx, &token_name(&bucket), token).await
}

#[command]
async fn commit_bucket_move(tx: &mut Tx<'_>, name: &str, to: AccountId, token: &str) -> Result<()> {
    let bucket = lock_and_check(tx, name, to).await?;
    if !release_token(tx, &bucket, token).await? {
        let reason = "an object got SSE-KMS or an ACL during the check, or another move began: \
                      stop those writes, and repeat the command";
        return Err(refusal(name, reason));
    }
    let owner_id = (to != AccountId::FIRST).then(|| to.to_string());
    let sql = "UPDATE buckets SET owner_id = $2 WHERE bucket_id = $1";
    tx.execute(sql, values![bucket.id.0, owner_id.as_deref()])
        .await?;
    // Today's space will be recorded for the new owner, and must not be billed twice.
    let (today_ms, from) = (start_of_day(tx.trusted_ms()), bucket.owner.to_string());
    let sql = "DELETE FROM usage_space WHERE start_ms = $1 AND account_id = $2 AND bucket = $3";
    tx.execute(sql, values![today_ms, &from, name]).await?;
    Ok(())
}

#[command]
async fn cancel_bucket_move(tx: &mut Tx<'_>, name: &str, token: &str) -> Result<()> {
    let bucket = lock_exclusive(tx, name).await?;
    release_token(tx, &bucket, token).await.map(drop)
}

/// Removes the flag and the token, unless they are a later move's. Returns whether `token` was
/// still stored.
async fn release_token(tx: &mut Tx<'_>, bucket: &Bucket, token: &str) -> Result<bool> {
    let stored = setting(tx, &token_name(bucket)).await?;
    if stored.as_deref().is_some_and(|it| it != token) {
        return Ok(false);
    }
    tx.execute_all(&[delete_token(bucket)]).await?;
    bucket.set_mode(tx, |it| it.is_moving = false).await?;
    Ok(stored.is_some())
}

/// Locks the bucket and its new account, and fails if [`bucket_obstacles`] finds any.
async fn lock_and_check(tx: &mut Tx<'_>, name: &str, to: AccountId) -> Result<Bucket> {
    let bucket = lock_exclusive(tx, name).await?;
    // The account can't be deleted meanwhile, and two moves can't both take the rest of its quota.
    let sql = "SELECT 1 FROM accounts WHERE account_id = $1 FOR UPDATE";
    tx.fetch(sql, values![&to.to_string()]).await?;
    let obstacles = bucket_obstacles(tx, &bucket, to).await?;
    match obstacles.is_empty() {
        true => Ok(bucket),
        false => Err(refusal(name, &obstacles.join(". Also, "))),
    }
}

/// Returns the obstacles other than objects.
#[query]
async fn bucket_obstacles(tx: &mut Tx<'_>, bucket: &Bucket, to: AccountId) -> Result<Vec<String>> {
    if bucket.owner == to {
        return Ok(vec!["it already belongs to that account".to_owned()]);
    }
    let (id, mode) = (bucket.id, bucket.mode);
    let is_fork = mode.is_fork() || mode.is_deleting();
    let encryption = bucket.encryption.as_deref().unwrap_or_default();
    let checks = [
        (
            // A gateway of release 0.23.0 would commit a write that the old owner had begun.
            !is_upgraded(tx).await?,
            "processes of an older release may still run: upgrade them all first",
        ),
        (
            bucket_setting(tx, id, AUDIT_LOG_SETTING).await?.is_some(),
            "it holds the audit log: write the log elsewhere, and run `holdfast admin bucket release-audit-log BUCKET`",
        ),
        (
            has_backups(tx, bucket).await?,
            "it holds or has held metadata backups, which contain all keys: copy its other objects to a new bucket instead",
        ),
        (
            mode.is_importing(),
            "it is being imported: finish or stop the import. See `holdfast admin import status BUCKET`",
        ),
        (
            is_fork,
            "it is a fork: run `holdfast admin fork detach BUCKET`",
        ),
        (
            !is_fork && bases(tx, id).await?.iter().any(|it| it.policy.is_some()),
            "it was a fork, and keeps the Denies of its base: run `holdfast admin fork denies BUCKET drop`",
        ),
        (
            encryption.contains(objects::KMS_DEFAULT),
            "its default encryption uses a KMS key, which belongs to an account: run \
             `aws s3api delete-bucket-encryption --bucket BUCKET`, or choose SSE-S3",
        ),
        (
            bucket_setting(tx, id, ACL).await?.is_some(),
            "it has an ACL of its present owner: run `aws s3api put-bucket-acl --bucket BUCKET --acl private`",
        ),
        (
            // The account's other buckets with history would refuse uploads too.
            would_exceed_quota_of(tx, id, to).await?,
            "with its history, the new account's histories would exceed that account's byte quota: raise the quota, \
             or run `holdfast admin history set BUCKET --max-size SIZE`",
        ),
    ];
    let mut found = Vec::from_iter(checks.iter().filter(|it| it.0).map(|it| it.1));
    for (sql, obstacle) in OBSTACLE_ROWS {
        if tx.exists(sql, values![id.0]).await? {
            found.push(obstacle);
        }
    }
    let mut obstacles = Vec::from_iter(found.iter().map(|it| it.replace("BUCKET", &bucket.name)));
    obstacles.extend(route_obstacle(tx, bucket).await?);
    obstacles.extend(quota_obstacle(tx, bucket, to).await?);
    Ok(obstacles)
}

/// Describes a replication from or to the bucket. Its rules were authorized for the old owner.
async fn route_obstacle(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<Option<String>> {
    let found = routes(tx, None).await?.into_iter().find(|route| {
        let to = &route.plan.destination;
        route.bucket == bucket.id || (to.link.is_none() && to.bucket == bucket.name)
    });
    Ok(found.map(|route| {
        let (from, to) = (&route.name, &route.plan.destination);
        match route.plan.is_mirror() {
            true => format!("its import mirrors changes to {to}: run `holdfast admin import stop {from}`"),
            false => format!(
                "bucket {from} replicates to {to}: run `aws s3api delete-bucket-replication --bucket {from}`, \
                 and set the rules again after the move"
            ),
        }
    }))
}

async fn quota_obstacle(tx: &mut Tx<'_>, bucket: &Bucket, to: AccountId) -> Result<Option<String>> {
    let added = bucket_quota_usage(tx, bucket.id).await?;
    let account = account_usage(tx, to).await?;
    let over = account.quota.exceeded_by("account", account.used, added);
    Ok(over.map(|it| {
        format!(
            "the new account would exceed its quota of {} {}: raise it with `holdfast admin iam account quota {to}`",
            it.limit, it.what
        )
    }))
}
