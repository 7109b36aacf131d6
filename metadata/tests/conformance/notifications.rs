//! Notifications: which rules apply to a change, the order in which consumers read changes, and
//! when the change log is trimmed.

use std::assert_matches;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use holdfast_metadata::MetadataError;
use holdfast_metadata::command::{CompleteUpload, CreateBucket};
use holdfast_metadata::events::{
    ChangeConsumer, DeadLetter, DeadLetterRetry, LetterSelection, LogBounds, NotificationRule,
    RetryOutcome, Webhook, WebhookDetail, WebhookSecrets, webhook_consumer,
};
use holdfast_metadata::grants::{Grant, GrantKind};
use holdfast_metadata::identity::{AccessRefusal, IamChange, NewBucketAccess};
use holdfast_metadata::model::{BucketId, Change, ChangeCursor, Versioning};

use super::hooks::Stop;
use super::world::{HOUR_MS, START_MS, World, complete_of, delete_of};
use super::{iam, shared_locks};

super::on_both! {
    a_webhook_is_made_once_and_not_removed_while_a_bucket_needs_it,
    a_rule_and_the_withdrawal_of_its_grant_exclude_each_other,
    a_grant_ends_with_its_webhook_or_account,
    a_change_is_under_the_rules_that_held_when_it_was_committed,
    rules_that_change_while_others_write_are_exact,
    a_key_is_read_in_its_own_order,
    the_log_keeps_what_a_consumer_has_not_passed,
    a_log_that_is_too_long_or_too_old_is_cut_and_counted,
    letters_and_messages_are_kept_until_they_are_dropped,
    letters_are_posted_again_when_asked_for_and_in_order,
    all_letters_are_asked_for_or_discarded_page_by_page,
}

const BOUNDS: LogBounds = LogBounds {
    age_ms: 24 * HOUR_MS,
    rows: 1_000_000,
};

pub(crate) fn webhook(name: &str) -> Webhook {
    Webhook {
        name: name.to_owned(),
        number: 0,
        detail: WebhookDetail {
            url: "https://events.example/hook".to_owned(),
            allow_private: false,
            allow_loopback: true,
            allow_link_local: false,
            created_ms: START_MS,
            options: Default::default(),
        },
        secrets: Some(WebhookSecrets {
            token: Some("secret-token".to_owned()),
            client_key: None,
        }),
    }
}

pub(crate) fn rules(id: &str, webhooks: &[&str]) -> Vec<NotificationRule> {
    let rule = |webhook: &&str| NotificationRule {
        id: id.to_owned(),
        webhook: (*webhook).to_owned(),
        webhook_number: 0,
        kind: "queue".to_owned(),
        arn: format!("arn:holdfast:sqs::{webhook}:webhook"),
        events: vec!["s3:ObjectCreated:*".to_owned()],
        prefix: Some("a/".to_owned()),
        suffix: None,
        is_capitalized: false,
        author: None,
        owner_id: None,
        has_author_rights: false,
    };
    webhooks.iter().map(rule).collect()
}

/// Creates a webhook and returns its consumer name.
async fn make(world: &World, name: &str) -> String {
    let number = world.metadata.create_webhook(webhook(name)).await.unwrap();
    webhook_consumer(name, number)
}

async fn set(world: &World, bucket: &str, rules: Vec<NotificationRule>) {
    let missing = world.metadata.set_notifications(bucket, rules, None).await;
    assert_eq!(missing.unwrap(), Vec::<String>::new());
}

/// Returns the log once it has `count` rows.
async fn log(world: &World, count: usize) -> Vec<Change> {
    world.changes_after(ChangeCursor::default(), count).await
}

/// Trims a few rows at a time until the expected numbers are gone, and checks that no more are
/// removed.
async fn trim(world: &World, bounds: LogBounds, passed: u64, forced: u64) -> Vec<ChangeConsumer> {
    let deadline = Instant::now() + Duration::from_secs(60);
    let (mut all, mut late) = ((0, 0), Vec::new());
    while all != (passed, forced) {
        assert!(
            Instant::now() < deadline,
            "{all:?} of {passed} and {forced}"
        );
        let one = world.metadata.trim_changes(bounds, 2).await.unwrap();
        assert!(one.passed + one.forced <= 4, "a step is small");
        all.0 += one.passed;
        all.1 += one.forced;
        late.extend(one.late);
    }
    let more = world.metadata.trim_changes(bounds, 100).await.unwrap();
    assert_eq!((more.passed, more.forced), (0, 0));
    late
}

/// Creates the webhook `hook` and a second account with the bucket `theirs`. Returns the grant that
/// the account would need.
async fn ungranted_account(world: &World) -> Vec<Grant> {
    let account = iam::second_account();
    world.bucket("b").await;
    make(world, "hook").await;
    let put = vec![IamChange::PutAccount(account.clone())];
    iam::change(world, put).await.unwrap();
    let create = CreateBucket {
        name: "theirs".to_owned(),
        policy: "standard".to_owned(),
        location: None,
        object_lock: false,
        settings: BTreeMap::new(),
        access: NewBucketAccess {
            owner: account.id,
            ..NewBucketAccess::default()
        },
    };
    world.metadata.make_bucket(create).await.unwrap();
    assert!(world.metadata.finish_upgrade().await.unwrap());
    vec![Grant {
        account: account.id,
        account_name: account.name,
        remote_bucket: String::new(),
    }]
}

async fn change_grants(
    world: &World,
    withdrawn: &[Grant],
    added: &[Grant],
) -> Result<(), MetadataError> {
    let (withdrawn, added) = (withdrawn.to_vec(), added.to_vec());
    let metadata = &world.metadata;
    metadata
        .change_account_grants(GrantKind::Webhook, "hook", withdrawn, added)
        .await
}

async fn a_rule_and_the_withdrawal_of_its_grant_exclude_each_other(world: World) {
    let (metadata, grants) = (&world.metadata, ungranted_account(&world).await);
    for _ in 0..10 {
        change_grants(&world, &[], &grants).await.unwrap();
        let save = metadata.set_granted_notifications("theirs", rules("x", &["hook"]), None);
        let (saved, withdrawn) = tokio::join!(save, change_grants(&world, &grants, &[]));
        let left = metadata
            .account_grants(GrantKind::Webhook, "hook")
            .await
            .unwrap();
        if saved.is_ok() {
            assert_matches!(withdrawn, Err(MetadataError::Conflict(it)) if it.contains("bucket theirs"));
            assert_eq!(left, grants);
        } else {
            assert_matches!(
                saved,
                Err(MetadataError::Refused(AccessRefusal::NotGranted(_)))
            );
            assert!(withdrawn.is_ok() && left.is_empty());
        }
        set(&world, "theirs", Vec::new()).await;
    }
}

async fn a_grant_ends_with_its_webhook_or_account(world: World) {
    let (metadata, grants) = (&world.metadata, ungranted_account(&world).await);
    change_grants(&world, &[], &grants).await.unwrap();
    assert_eq!(metadata.delete_webhook("hook").await.unwrap(), None);
    make(&world, "hook").await;
    let saved = metadata
        .set_granted_notifications("theirs", rules("x", &["hook"]), None)
        .await;
    assert_matches!(
        saved,
        Err(MetadataError::Refused(AccessRefusal::NotGranted(_)))
    );

    change_grants(&world, &[], &grants).await.unwrap();
    metadata.delete_bucket("theirs").await.unwrap();
    let delete = vec![IamChange::DeleteAccount(grants[0].account)];
    iam::change(&world, delete).await.unwrap();
    let added = change_grants(&world, &[], &grants).await;
    assert_matches!(added, Err(MetadataError::NotFound("account")));
    let put = vec![IamChange::PutAccount(iam::second_account())];
    iam::change(&world, put).await.unwrap();
    let left = metadata.account_grants(GrantKind::Webhook, "hook").await;
    assert!(left.unwrap().is_empty());
}

async fn a_webhook_is_made_once_and_not_removed_while_a_bucket_needs_it(world: World) {
    let metadata = &world.metadata;
    world.bucket("b").await;
    make(&world, "zeta").await;
    let alpha = make(&world, "alpha").await;
    let again = metadata.create_webhook(webhook("alpha")).await;
    assert_matches!(again, Err(MetadataError::Exists(_)));
    let all = metadata.webhooks().await.unwrap();
    let names: Vec<&str> = all.iter().map(|one| one.name.as_str()).collect();
    assert_eq!(names, ["alpha", "zeta"]);
    assert_eq!(all[0].detail, webhook("alpha").detail);
    assert_eq!(all[0].secrets, webhook("alpha").secrets);
    assert!(!format!("{all:?}").contains("secret-token"));

    let missing = metadata
        .set_notifications("b", rules("x", &["alpha", "nobody", "neither"]), None)
        .await;
    assert_eq!(missing.unwrap(), ["neither", "nobody"]);
    let bucket = metadata.bucket("b").await.unwrap().id;
    assert!(metadata.notifications(bucket).await.unwrap().is_empty());

    set(&world, "b", rules("x", &["alpha"])).await;
    let mut expected = rules("x", &["alpha"]);
    expected[0].webhook_number = all[0].number;
    assert_eq!(metadata.notifications(bucket).await.unwrap(), expected);
    let refused = metadata.delete_webhook("alpha").await.unwrap();
    assert_eq!(refused.as_deref(), Some("b"));
    assert_eq!(metadata.delete_webhook("zeta").await.unwrap(), None);
    let absent = metadata.delete_webhook("zeta").await;
    assert_matches!(absent, Err(MetadataError::NotFound(_)));

    set(&world, "b", Vec::new()).await;
    assert_eq!(metadata.delete_webhook("alpha").await.unwrap(), None);
    let consumer = metadata.change_consumer(&alpha).await;
    assert_eq!(consumer.unwrap(), None);

    // A deleted bucket no longer needs its webhook. A webhook that reuses a name is a new consumer.
    assert_ne!(make(&world, "alpha").await, alpha);
    set(&world, "b", rules("x", &["alpha"])).await;
    metadata.delete_bucket("b").await.unwrap();
    assert_eq!(metadata.delete_webhook("alpha").await.unwrap(), None);
    let gone = metadata.set_notifications("b", Vec::new(), None).await;
    assert_matches!(gone, Err(MetadataError::NoSuchBucket));
}

async fn a_change_is_under_the_rules_that_held_when_it_was_committed(world: World) {
    let metadata = &world.metadata;
    world.bucket("b").await;
    world.bucket("other").await;
    make(&world, "hook").await;
    world.put("b", "k", 1, "e").await;
    set(&world, "b", rules("one", &["hook"])).await;
    world.put("b", "k", 1, "e").await;
    world.put("other", "k", 1, "e").await;
    set(&world, "b", rules("two", &["hook"])).await;
    world.delete("b", "k").await;
    set(&world, "b", Vec::new()).await;
    world.put("b", "k", 1, "e").await;
    set(&world, "b", rules("three", &["hook"])).await;
    world.delete("b", "k").await;
    metadata.delete_bucket("b").await.unwrap();

    let mut ids = Vec::new();
    for change in log(&world, 6).await {
        let rules = metadata.numbered_notifications(change.notification).await;
        ids.push(rules.unwrap().map(|rules| {
            assert_eq!(rules.bucket_name, "b");
            rules.rules[0].id.clone()
        }));
    }
    let ids: Vec<Option<&str>> = ids.iter().map(Option::as_deref).collect();
    assert_eq!(
        ids,
        [None, Some("one"), None, Some("two"), None, Some("three")]
    );
}

/// Each writer records the newest rules in force before its write, and the newest rules that were
/// being set after it. The rules in the log must lie between the two.
async fn rules_that_change_while_others_write_are_exact(world: World) {
    world.bucket("b").await;
    make(&world, "hook").await;
    let world = Arc::new(world);
    let (begun, ended) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let stop = Arc::new(AtomicBool::new(false));
    let setter = {
        let (world, begun, ended, stop) =
            (world.clone(), begun.clone(), ended.clone(), stop.clone());
        tokio::spawn(async move {
            let mut number = 0;
            while !stop.load(Ordering::SeqCst) {
                number += 1;
                begun.store(number, Ordering::SeqCst);
                set(&world, "b", rules(&number.to_string(), &["hook"])).await;
                ended.store(number, Ordering::SeqCst);
            }
            number
        })
    };
    let writers: Vec<_> = (0..4)
        .map(|writer| {
            let (world, begun, ended) = (world.clone(), begun.clone(), ended.clone());
            tokio::spawn(async move {
                let mut between = BTreeMap::new();
                // The rules must get to change although the writers never pause.
                while between.len() < 40 || ended.load(Ordering::SeqCst) <= 3 {
                    let least = ended.load(Ordering::SeqCst);
                    let key = format!("k{writer}");
                    let put = world.put("b", &key, 1, "e").await;
                    let most = begun.load(Ordering::SeqCst);
                    between.insert((key.into_bytes(), put.sequence), (least, most));
                }
                between
            })
        })
        .collect();
    let mut between = BTreeMap::new();
    for writer in writers {
        between.extend(writer.await.unwrap());
    }
    stop.store(true, Ordering::SeqCst);
    let changed = setter.await.unwrap();
    assert!(changed > 3, "the rules changed while others wrote");
    for change in log(&world, between.len()).await {
        let found = world
            .metadata
            .numbered_notifications(change.notification)
            .await
            .unwrap();
        let found = found.map_or(0, |rules| rules.rules[0].id.parse().unwrap());
        let (least, most) = between[&(change.key, change.sequence)];
        assert!((least..=most).contains(&found), "{least} {found} {most}");
    }
}

/// A slow transaction gets its id early and locks its key late. A fast one overtakes it on that
/// key. A third began between them and is still running, which hides all later ids. (A Complete
/// gets its id before it waits for the upload, and then for the key.)
async fn a_key_is_read_in_its_own_order(world: World) {
    world.bucket("b").await;
    if !world.is_postgres() {
        // With a single writer, a transaction gets its number and its locks at the same time.
        for _ in 0..3 {
            world.put("b", "k", 1, "e").await;
        }
        let order: Vec<u64> = log(&world, 3).await.iter().map(|c| c.sequence).collect();
        assert_eq!(order, [1, 2, 3]);
        return;
    }
    let between_stop = Stop::before("INTO changes");
    let slow_handle = world.handle("slow", None).await;
    let between_handle = world.handle("between", Some(between_stop.clone())).await;
    let slow_upload = complete(&world, "k").await;
    let between_upload = complete(&world, "other").await;
    let mut monitor = shared_locks::monitor(&world).await;
    let mut uploads = shared_locks::monitor(&world).await;
    let lock = sqlx::raw_sql("BEGIN; LOCK TABLE uploads IN EXCLUSIVE MODE");
    lock.execute(&mut uploads).await.unwrap();
    let slow = tokio::spawn(async move { slow_handle.complete_upload(slow_upload).await });
    shared_locks::until_it_waits(&mut monitor, "slow").await;
    let between = tokio::spawn(async move { between_handle.complete_upload(between_upload).await });
    shared_locks::until_it_waits(&mut monitor, "between").await;

    let fast = world.put("b", "k", 1, "fast").await;
    let unlock = sqlx::raw_sql("COMMIT");
    unlock.execute(&mut uploads).await.unwrap();
    between_stop.reached.acquire().await.unwrap().forget();
    let slow = slow.await.unwrap().unwrap();
    assert!(fast.sequence < slow.sequence, "the fast one came first");
    let start = ChangeCursor::default();
    let shown = world.metadata.changes(start, 1000).await.unwrap();
    let etags: Vec<&str> = shown.iter().map(|change| change.etag.as_str()).collect();
    assert!(
        etags.is_empty(),
        "one that began before them has not ended: {etags:?}"
    );
    let cursor = shown.last().map_or(ChangeCursor::default(), |c| c.cursor);

    between_stop.go.add_permits(1);
    between.await.unwrap().unwrap();
    let rest = world.changes_after(cursor, 3 - shown.len()).await;
    let all: Vec<(Vec<u8>, u64)> = shown
        .into_iter()
        .chain(rest)
        .map(|change| (change.key, change.sequence))
        .collect();
    assert_eq!(all.len(), 3, "none is missed: {all:?}");
    let of_key: Vec<u64> = all
        .iter()
        .filter(|(key, _)| key == b"k")
        .map(|(_, sequence)| *sequence)
        .collect();
    assert_eq!(of_key, [fast.sequence, slow.sequence]);
}

/// Builds the command that completes a new upload of one part.
async fn complete(world: &World, key: &str) -> CompleteUpload {
    let upload = world.upload("b", key).await;
    let part = world.part("b", &upload, 1, 1).await;
    complete_of("b", &upload, &[&part])
}

async fn the_log_keeps_what_a_consumer_has_not_passed(world: World) {
    let metadata = &world.metadata;
    world.bucket("b").await;
    world.put("b", "before", 1, "e").await;
    let slow = make(&world, "slow").await;
    let fast = make(&world, "fast").await;
    set(&world, "b", rules("one", &["fast", "slow"])).await;
    for number in 0..5 {
        world.put("b", &format!("k{number}"), 1, "e").await;
    }
    set(&world, "b", rules("two", &["fast", "slow"])).await;
    let all = log(&world, 6).await;
    let one = all[1].notification;
    let begins = metadata.change_consumer(&slow).await.unwrap().unwrap();
    assert!(begins.cursor >= all[0].cursor || world.is_postgres());

    metadata
        .advance_consumer(&fast, all[5].cursor)
        .await
        .unwrap();
    metadata
        .advance_consumer(&slow, all[2].cursor)
        .await
        .unwrap();
    // Moving a cursor backwards has no effect.
    metadata
        .advance_consumer(&slow, all[1].cursor)
        .await
        .unwrap();
    assert!(trim(&world, BOUNDS, 3, 0).await.is_empty());
    assert_eq!(log(&world, 3).await, all[3..]);
    let backlog = metadata.change_backlog(all[2].cursor, 100).await.unwrap();
    assert_eq!((backlog.changes, backlog.more), (3, false));
    assert_eq!(backlog.oldest_ms, Some(all[3].at_ms));
    let kept = metadata.numbered_notifications(one).await.unwrap();
    assert!(kept.is_some(), "changes are still under them");

    metadata
        .advance_consumer(&slow, all[5].cursor)
        .await
        .unwrap();
    assert!(trim(&world, BOUNDS, 3, 0).await.is_empty());
    log(&world, 0).await;
    let gone = metadata.numbered_notifications(one).await.unwrap();
    assert_eq!(gone, None, "no change is under them, and none will be");
    let bucket = metadata.bucket("b").await.unwrap().id;
    let present = metadata.notifications(bucket).await.unwrap();
    assert_eq!(present[0].id, "two");

    // A new change sorts after the cursor.
    world.put("b", "after", 1, "e").await;
    world.changes_after(all[5].cursor, 1).await;
    let consumer = metadata.change_consumer(&slow).await.unwrap().unwrap();
    assert_eq!((consumer.cursor, consumer.skipped), (all[5].cursor, 0));

    // Without consumers, no row is retained.
    set(&world, "b", Vec::new()).await;
    for name in ["fast", "slow"] {
        assert_eq!(metadata.delete_webhook(name).await.unwrap(), None);
    }
    trim(&world, BOUNDS, 1, 0).await;
    log(&world, 0).await;
}

async fn a_log_that_is_too_long_or_too_old_is_cut_and_counted(world: World) {
    let metadata = &world.metadata;
    world.bucket("b").await;
    world.bucket("quiet").await;
    let late = make(&world, "late").await;
    let punctual = make(&world, "punctual").await;
    set(&world, "b", rules("one", &["late", "punctual"])).await;
    for number in 0..4 {
        world.put("b", &format!("k{number}"), 1, "e").await;
        world.put("quiet", &format!("k{number}"), 1, "e").await;
    }
    let all = log(&world, 8).await;
    metadata
        .advance_consumer(&punctual, all[7].cursor)
        .await
        .unwrap();

    let backlogs = metadata.webhook_backlogs().await.unwrap();
    let backlogs = backlogs
        .iter()
        .map(|it| (&*it.webhook, it.changes, it.oldest_ms));
    assert_eq!(Vec::from_iter(backlogs), [("late", 8, START_MS)]);

    // Four rows may stay besides the newest.
    let bounds = LogBounds { rows: 4, ..BOUNDS };
    let cut = trim(&world, bounds, 0, 3).await;
    assert!(!cut.is_empty() && cut.iter().all(|one| one.name == late));
    assert_eq!(log(&world, 5).await, all[3..]);
    let found = metadata.change_consumer(&late).await.unwrap().unwrap();
    assert_eq!(found.cursor, all[2].cursor);
    assert_eq!(found.skipped, 2, "those of the bucket with rules");
    assert_eq!(found.skipped_ms, Some(START_MS));
    let found = metadata.change_consumer(&punctual).await.unwrap().unwrap();
    assert_eq!((found.cursor, found.skipped), (all[7].cursor, 0));

    world.clock.advance_ms(25 * HOUR_MS);
    trim(&world, BOUNDS, 0, 5).await;
    log(&world, 0).await;
    let found = metadata.change_consumer(&late).await.unwrap().unwrap();
    assert_eq!(found.skipped, 4);
}

/// Counts a webhook's dead letters, and those requested for resending.
async fn letters(world: &World, hook: &str) -> (u64, u64) {
    let count = world.metadata.dead_letter_count(hook).await.unwrap();
    (count.all, count.asked)
}

fn letter_of(hook: &str, number: u64, bucket: i64, key: &str) -> DeadLetter {
    DeadLetter {
        webhook: hook.to_owned(),
        cursor: place(number),
        bucket: BucketId(bucket),
        bucket_name: "b".to_owned(),
        key: key.as_bytes().to_vec(),
        event: "s3:ObjectCreated:Put".to_owned(),
        body: number.to_string(),
        reason: "400".to_owned(),
        at_ms: START_MS,
        asked_ms: None,
    }
}

fn place(number: u64) -> ChangeCursor {
    ChangeCursor {
        transaction: 7,
        number,
    }
}

async fn letters_are_posted_again_when_asked_for_and_in_order(world: World) {
    let metadata = &world.metadata;
    let hook = make(&world, "hook").await;
    let other = make(&world, "other").await;
    // Two keys in one bucket, and the first of these keys in another bucket.
    for (number, bucket, key) in [(1, 1, "a"), (2, 1, "a"), (3, 1, "b"), (4, 2, "a")] {
        let letter = letter_of(&hook, number, bucket, key);
        metadata.put_dead_letter(letter).await.unwrap();
    }
    let start = ChangeCursor::default();
    let next = async |after| {
        let found = metadata
            .next_dead_letter_to_retry(&hook, after)
            .await
            .unwrap();
        found.map(|asked| (asked.letter.cursor.number, asked.asked_ms))
    };
    assert_eq!(next(start).await, None, "nobody asked");
    let ask = async |numbers: &[u64]| {
        let these =
            LetterSelection::AtPositions(numbers.iter().map(|number| place(*number)).collect());
        metadata.retry_dead_letters(&hook, these).await
    };
    let missing = ask(&[1, 9]).await;
    assert_matches!(missing, Err(MetadataError::NotFound(_)));
    let none = metadata
        .retry_dead_letters(&other, LetterSelection::AtPositions(vec![place(1)]))
        .await;
    assert!(
        matches!(none, Err(MetadataError::NotFound(_))),
        "not its letter"
    );
    assert_eq!(letters(&world, &hook).await, (4, 0), "all or none");

    assert_eq!(ask(&[4, 2, 1, 3]).await.unwrap(), 4);
    assert_eq!(letters(&world, &hook).await, (4, 4));
    assert_eq!(next(start).await, Some((1, START_MS)));
    assert_eq!(next(place(1)).await.unwrap().0, 3, "2 is of the key of 1");
    assert_eq!(next(place(3)).await.unwrap().0, 4, "another bucket's key");
    assert_eq!(next(place(4)).await, None);

    let first = metadata
        .next_dead_letter_to_retry(&hook, start)
        .await
        .unwrap();
    let first = first.unwrap();
    let settle = async |asked: &DeadLetterRetry, end: RetryOutcome| {
        let settled = metadata.record_dead_letter_retry(&hook, asked.clone(), end);
        settled.await.unwrap();
    };
    let refused = || RetryOutcome::Refused {
        reason: "still 400".to_owned(),
    };
    // The letter is requested again during its delivery. The refusal applies only to the earlier
    // request.
    assert_eq!(ask(&[1]).await.unwrap(), 1);
    settle(&first, refused()).await;
    assert_eq!(next(start).await, Some((1, START_MS + 1)));
    world.clock.advance_ms(5);
    let again = metadata
        .next_dead_letter_to_retry(&hook, start)
        .await
        .unwrap();
    settle(&again.unwrap(), refused()).await;
    assert_eq!(next(start).await.unwrap().0, 2, "1 is put aside again");
    let shown = metadata.dead_letters_after(&hook, start, 1).await.unwrap();
    let aside = DeadLetter {
        reason: "still 400".to_owned(),
        at_ms: START_MS + 5,
        ..first.letter.clone()
    };
    assert_eq!(
        shown,
        [DeadLetter {
            asked_ms: None,
            ..aside
        }]
    );
    let shown = metadata
        .dead_letters_after(&hook, place(2), 9)
        .await
        .unwrap();
    let numbers: Vec<u64> = shown.iter().map(|letter| letter.cursor.number).collect();
    assert_eq!(numbers, [3, 4], "oldest first");

    let second = metadata
        .next_dead_letter_to_retry(&hook, start)
        .await
        .unwrap();
    let second = second.unwrap();
    settle(&second, RetryOutcome::Taken).await;
    settle(&second, RetryOutcome::Taken).await;
    settle(&second, refused()).await;
    assert_eq!(letters(&world, &hook).await, (3, 2));
    // A delivery that restarts from an earlier cursor parks the event again. It is the same letter,
    // and is not requested for resending.
    let late = letter_of(&hook, 2, 1, "a");
    metadata.put_dead_letter(late.clone()).await.unwrap();
    metadata.put_dead_letter(late).await.unwrap();
    assert_eq!(letters(&world, &hook).await, (4, 2));
    let discarded = metadata
        .discard_dead_letters(&hook, LetterSelection::AtPositions(vec![place(3)]))
        .await;
    assert_eq!(discarded.unwrap(), 1);
    let gone = metadata
        .discard_dead_letters(&hook, LetterSelection::AtPositions(vec![place(3)]))
        .await;
    assert_matches!(gone, Err(MetadataError::NotFound(_)));
    assert_eq!(letters(&world, &hook).await, (3, 1));
}

async fn all_letters_are_asked_for_or_discarded_page_by_page(world: World) {
    let metadata = &world.metadata;
    let hook = make(&world, "hook").await;
    let other = make(&world, "other").await;
    // Exactly two pages.
    for number in 1..=1000 {
        let letter = letter_of(&hook, number, 1, "k");
        metadata.put_dead_letter(letter).await.unwrap();
    }
    let kept = letter_of(&other, 1, 1, "k");
    metadata.put_dead_letter(kept).await.unwrap();
    let all = || LetterSelection::After(ChangeCursor::default());
    let asked = metadata.retry_dead_letters(&hook, all()).await.unwrap();
    assert_eq!(asked, 1000);
    assert_eq!(letters(&world, &hook).await, (1000, 1000));
    assert_eq!(letters(&world, &other).await, (1, 0));
    let gone = metadata.discard_dead_letters(&hook, all()).await.unwrap();
    assert_eq!(gone, 1000);
    assert_eq!(letters(&world, &hook).await, (0, 0));
    let none = metadata.discard_dead_letters(&hook, all()).await.unwrap();
    assert_eq!(none, 0);
    assert_eq!(letters(&world, &other).await, (1, 0));
}

async fn letters_and_messages_are_kept_until_they_are_dropped(world: World) {
    let metadata = &world.metadata;
    world.bucket("b").await;
    let hook = make(&world, "hook").await;
    let missing = metadata
        .set_notifications("b", rules("x", &["hook", "hook"]), Some("R1".to_owned()))
        .await;
    assert!(missing.unwrap().is_empty());
    let messages = metadata.webhook_messages(&hook, 10).await.unwrap();
    assert_eq!(messages.len(), 1, "one for a webhook, however often named");
    assert_eq!(messages[0].bucket_name, "b");
    assert_eq!(messages[0].request_id, "R1");
    assert_eq!(messages[0].at_ms, START_MS);
    let number = messages[0].number;
    metadata
        .drop_webhook_message("other", number)
        .await
        .unwrap();
    assert_eq!(metadata.webhook_messages(&hook, 10).await.unwrap().len(), 1);
    metadata.drop_webhook_message(&hook, number).await.unwrap();
    assert!(
        metadata
            .webhook_messages(&hook, 10)
            .await
            .unwrap()
            .is_empty()
    );

    let letter = |number: u64| DeadLetter {
        webhook: hook.clone(),
        cursor: ChangeCursor {
            transaction: 7,
            number,
        },
        bucket: BucketId(1),
        bucket_name: "b".to_owned(),
        key: b"a\0b".to_vec(),
        event: "s3:ObjectCreated:Put".to_owned(),
        body: "{}".to_owned(),
        reason: "400".to_owned(),
        at_ms: START_MS,
        asked_ms: None,
    };
    for number in [1, 2, 2, 3] {
        metadata.put_dead_letter(letter(number)).await.unwrap();
    }
    assert_eq!(letters(&world, &hook).await, (3, 0));
    assert_eq!(
        metadata.dead_letters(&hook, 2).await.unwrap(),
        [letter(3), letter(2)]
    );
    set(&world, "b", Vec::new()).await;
    assert_eq!(metadata.delete_webhook("hook").await.unwrap(), None);
    assert_eq!(letters(&world, &hook).await, (0, 0));
    // The rules also apply to a delete marker in a versioned bucket.
    make(&world, "hook").await;
    metadata
        .set_versioning("b", Versioning::Enabled)
        .await
        .unwrap();
    set(&world, "b", rules("y", &["hook"])).await;
    metadata
        .delete_object(delete_of("b", "k", None))
        .await
        .unwrap();
    assert!(log(&world, 1).await[0].notification > 0);
}
