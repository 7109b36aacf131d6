//! Moving a bucket to another account.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_identity::{Account, AccountId, CannedAcl, ObjectAccess, ObjectOwnership};
use holdfast_macros::boxed;
use holdfast_metadata::command::PutObject;
use holdfast_metadata::identity::{AUDIT_LOG_SETTING, BucketAccessChange, IamChange};
use holdfast_metadata::model::{Bucket, Encryption, KmsEncryption, Quota, Usage};
use holdfast_metadata::snapshots::{BaseDenies, HistorySettings};
use holdfast_metadata::{MetadataError, StatementHook};
use tokio::sync::Semaphore;

use super::iam::{change, second_account};
use super::links::{add_route, start_mirror, stop_import};
use super::notifications::{rules, webhook};
use super::snapshots::{point, restore_of, settle, take};
use super::world::World;

super::on_both! {
    a_moved_bucket_takes_its_totals_and_refuses_the_old_owners_writes,
    each_obstacle_refuses_the_move,
    an_unfinished_upgrade_or_import_refuses_the_move,
    history_beyond_the_new_accounts_quota_refuses_the_move,
    replication_and_event_rules_refuse_the_move,
    an_acl_a_kms_default_or_a_backup_refuses_the_move,
    restores_forks_and_past_objects_refuse_the_move,
    an_acl_that_is_written_behind_the_scan_refuses_the_move,
}

async fn add_account(world: &World) {
    let account = IamChange::PutAccount(second_account());
    change(world, vec![account]).await.unwrap();
}

/// Creates the bucket `b` with one object, and a second account.
async fn prepare(world: &World) -> (Bucket, AccountId) {
    add_account(world).await;
    assert!(world.metadata.finish_upgrade().await.unwrap());
    let bucket = world.bucket("b").await;
    world.put("b", "k", 10, "e").await;
    (bucket, second_account().id)
}

fn put_with_acl(world: &World, key: &str) -> PutObject {
    let mut put = world.put_of("b", key, 0, "e");
    put.attributes.access = Some(ObjectAccess::private(Account::first()));
    put
}

/// Checks that exactly these obstacles keep the bucket from moving to the second account, and that
/// a refused move changes nothing.
async fn assert_obstacles(world: &World, name: &str, causes: &[&str]) {
    let (metadata, to) = (&world.metadata, second_account().id);
    let bucket = metadata.bucket(name).await.unwrap();
    let obstacles = metadata.move_obstacles(&bucket, to).await.unwrap();
    assert_eq!(obstacles.len(), causes.len(), "{obstacles:?}");
    for (obstacle, cause) in obstacles.iter().zip(causes) {
        assert!(obstacle.contains(*cause), "{obstacle}");
        let error = metadata.move_bucket(&bucket, to).await.unwrap_err();
        assert!(error.to_string().contains(obstacle.as_str()), "{error}");
    }
    assert_eq!(metadata.bucket(name).await.unwrap(), bucket);
}

async fn a_moved_bucket_takes_its_totals_and_refuses_the_old_owners_writes(world: World) {
    let metadata = &world.metadata;
    let (bucket, to) = prepare(&world).await;
    // A client's metadata must not be mistaken for a stored ACL.
    let mut lookalike = world.put_of("b", "lookalike", 0, "e");
    lookalike.attributes.user = BTreeMap::from([("access".into(), r#""access":{"#.into())]);
    metadata.put_object(lookalike).await.unwrap();
    let old_owner = metadata.for_bucket(bucket.id).for_owner(bucket.owner);

    metadata.move_bucket(&bucket, to).await.unwrap();
    let moved = metadata.bucket("b").await.unwrap();
    assert_eq!((moved.id, moved.owner), (bucket.id, to));
    assert_eq!(moved.mode, bucket.mode);
    for (account, versions, bytes) in [(AccountId::FIRST, 0, 0), (to, 2, 10)] {
        let used = metadata.account_usage(account).await.unwrap().used;
        assert_eq!(used, Usage { versions, bytes });
    }
    let late_put = old_owner.put_object(world.put_of("b", "late", 0, "e"));
    assert_matches!(late_put.await, Err(MetadataError::Conflict(_)));
    let late_change = old_owner.change_bucket_access(bucket.id, BucketAccessChange::Block(None));
    assert_matches!(late_change.await, Err(MetadataError::Conflict(_)));
    let late_default = old_owner.set_default_encryption("b", None);
    assert_matches!(late_default.await, Err(MetadataError::Conflict(_)));

    metadata.move_bucket(&moved, bucket.owner).await.unwrap();
    assert_eq!(metadata.bucket("b").await.unwrap(), bucket);
}

async fn each_obstacle_refuses_the_move(world: World) {
    let metadata = &world.metadata;
    let (_, to) = prepare(&world).await;
    let assert_refused = async |cause: &str| assert_obstacles(&world, "b", &[cause]).await;

    metadata
        .put_object(put_with_acl(&world, "a"))
        .await
        .unwrap();
    assert_refused("\"a\" has a stored owner and ACL").await;
    let mut put = world.put_of("b", "a", 0, "e");
    put.attributes.encryption = Some(Encryption::Kms(Box::new(KmsEncryption {
        key_id: "main".to_owned(),
        key_name: "main".to_owned(),
        context: BTreeMap::new(),
        wrapped: "key".to_owned(),
    })));
    metadata.put_object(put).await.unwrap();
    assert_refused("\"a\" is encrypted with a KMS key").await;
    world.delete("b", "a").await;

    let quota = |bytes| Quota {
        bytes: Some(bytes),
        objects: None,
    };
    metadata.set_account_quota(to, quota(9)).await.unwrap();
    assert_refused("quota of 9 bytes").await;
    metadata.set_account_quota(to, quota(10)).await.unwrap();

    let mark = |value| metadata.set_bucket_setting("b", AUDIT_LOG_SETTING, value);
    mark(Some("1".to_owned())).await.unwrap();
    assert_refused("audit log").await;
    mark(None).await.unwrap();

    world.upload("b", "large").await;
    assert_refused("unfinished uploads").await;
}

async fn an_unfinished_upgrade_or_import_refuses_the_move(world: World) {
    add_account(&world).await;
    world.bucket("b").await;
    assert_obstacles(&world, "b", &["an older release"]).await;
    assert!(world.metadata.finish_upgrade().await.unwrap());

    start_mirror(&world).await;
    assert_obstacles(&world, "b", &["being imported", "its import mirrors"]).await;
    stop_import(&world).await;
    assert_obstacles(&world, "b", &[]).await;
}

async fn history_beyond_the_new_accounts_quota_refuses_the_move(world: World) {
    let metadata = &world.metadata;
    let (_, to) = prepare(&world).await;
    let other = world.bucket("other").await;
    world.put("other", "k", 10, "e").await;
    for name in ["b", "other"] {
        take(metadata, name, "v1").await;
        world.delete(name, "k").await;
    }
    settle(&world).await;
    let quota = |bytes| Quota {
        bytes: Some(bytes),
        objects: None,
    };
    metadata.set_account_quota(to, quota(19)).await.unwrap();
    metadata.move_bucket(&other, to).await.unwrap();
    assert_obstacles(&world, "b", &["histories would exceed"]).await;

    metadata.set_account_quota(to, quota(20)).await.unwrap();
    assert_obstacles(&world, "b", &[]).await;

    metadata.set_account_quota(to, quota(19)).await.unwrap();
    let own_limit = HistorySettings {
        max_bytes: Some(100),
        ..HistorySettings::default()
    };
    metadata.set_history("b", own_limit, None).await.unwrap();
    assert_obstacles(&world, "b", &[]).await;
}

async fn replication_and_event_rules_refuse_the_move(world: World) {
    let metadata = &world.metadata;
    add_account(&world).await;
    assert!(metadata.finish_upgrade().await.unwrap());
    world.versioned_bucket("copy").await;
    add_route(&world).await;
    for name in ["b", "copy"] {
        assert_obstacles(&world, name, &["bucket b replicates to copy"]).await;
    }
    let removed = metadata.set_replication_rules("b", Vec::new(), Vec::new(), None);
    removed.await.unwrap();
    assert_obstacles(&world, "copy", &[]).await;

    metadata.create_webhook(webhook("hook")).await.unwrap();
    let set = metadata.set_notifications("b", rules("id", &["hook"]), None);
    assert!(set.await.unwrap().is_empty());
    assert_obstacles(&world, "b", &["event rules"]).await;
    let removed = metadata.set_notifications("b", Vec::new(), None);
    removed.await.unwrap();
    assert_obstacles(&world, "b", &[]).await;
}

async fn an_acl_a_kms_default_or_a_backup_refuses_the_move(world: World) {
    let metadata = &world.metadata;
    let (bucket, _) = prepare(&world).await;
    let set_acl = async |acl: CannedAcl| {
        let changes = BucketAccessChange::All(vec![
            BucketAccessChange::Block(None),
            BucketAccessChange::Ownership(Some(ObjectOwnership::ObjectWriter)),
            BucketAccessChange::Acl(acl.acl(&Account::first(), &Account::first())),
        ]);
        let changed = metadata.change_bucket_access(bucket.id, changes);
        changed.await.unwrap();
    };
    set_acl(CannedAcl::PublicRead).await;
    assert_obstacles(&world, "b", &["an ACL of its present owner"]).await;
    set_acl(CannedAcl::Private).await;

    let set_default = |json: String| metadata.set_default_encryption("b", Some(json));
    let kms = r#"{"by_default":true,"kms":{"key_id":null}}"#;
    set_default(kms.to_owned()).await.unwrap();
    assert_obstacles(&world, "b", &["default encryption uses a KMS key"]).await;
    set_default(r#"{"by_default":true}"#.to_owned())
        .await
        .unwrap();
    assert_obstacles(&world, "b", &[]).await;

    let begun = metadata.begin_backup("s3://b/image", Duration::from_secs(60));
    let backup = begun.await.unwrap();
    assert_obstacles(&world, "b", &["metadata backups"]).await;
    metadata.finish_backup(backup.id, 10).await.unwrap();
    metadata.forget_backup(backup.id).await.unwrap();
    assert_obstacles(&world, "b", &["metadata backups"]).await;
}

async fn restores_forks_and_past_objects_refuse_the_move(world: World) {
    const DENY: &str = r#"{"Statement": {"Effect": "Deny", "Principal": "*",
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/secret"}}"#;
    let metadata = &world.metadata;
    let (bucket, _) = prepare(&world).await;
    take(metadata, "b", "v1").await;
    let started = metadata.start_restore(restore_of("b", point("v1")));
    started.await.unwrap();
    assert_obstacles(&world, "b", &["a restore is running"]).await;
    settle(&world).await;

    let policy = BucketAccessChange::Policy(Some(DENY.to_owned()));
    let changed = metadata.change_bucket_access(bucket.id, policy);
    changed.await.unwrap();
    let forked = metadata.create_fork("fork", "b", point("v1"), BaseDenies::Keep);
    forked.await.unwrap();
    assert_obstacles(&world, "b", &["forks read its objects"]).await;
    assert_obstacles(&world, "fork", &["it is a fork"]).await;
    metadata.detach_fork("fork").await.unwrap();
    settle(&world).await;
    assert_obstacles(&world, "fork", &["keeps the Denies of its base"]).await;
    let dropped = metadata.set_base_denies("fork", BaseDenies::Drop);
    dropped.await.unwrap();
    assert_obstacles(&world, "fork", &[]).await;

    let put = put_with_acl(&world, "a");
    metadata.put_object(put).await.unwrap();
    take(metadata, "b", "v2").await;
    world.delete("b", "a").await;
    assert_obstacles(&world, "b", &["only in the bucket's history"]).await;
}

/// Pauses the first scan after it has passed all versions.
struct PauseScan {
    has_paused: AtomicBool,
    paused: Semaphore,
    resume: Semaphore,
}

#[boxed]
impl StatementHook for PauseScan {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        if sql.contains("SELECT key FROM fallbacks WHERE bucket_id = $1 AND key > $2")
            && !self.has_paused.swap(true, Ordering::SeqCst)
        {
            self.paused.add_permits(1);
            self.resume.acquire().await.unwrap().forget();
        }
        Ok(())
    }
}

async fn an_acl_that_is_written_behind_the_scan_refuses_the_move(world: World) {
    let hook = Arc::new(PauseScan {
        has_paused: AtomicBool::new(false),
        paused: Semaphore::new(0),
        resume: Semaphore::new(0),
    });
    let world = world.reopened(hook.clone()).await;
    let metadata = &world.metadata;
    let (bucket, to) = prepare(&world).await;
    let move_during = async |put: PutObject| {
        hook.has_paused.store(false, Ordering::SeqCst);
        let write = async {
            hook.paused.acquire().await.unwrap().forget();
            metadata.put_object(put).await.unwrap();
            hook.resume.add_permits(1);
        };
        tokio::join!(metadata.move_bucket(&bucket, to), write).0
    };

    let error = move_during(put_with_acl(&world, "a")).await.unwrap_err();
    assert!(error.to_string().contains("during the check"), "{error}");
    assert_eq!(metadata.bucket("b").await.unwrap(), bucket);

    world.delete("b", "a").await;
    move_during(world.put_of("b", "a", 5, "e")).await.unwrap();
    assert_eq!(metadata.bucket("b").await.unwrap().owner, to);
}
