//! Lifecycle transitions: which version gets which storage class when, and which blobs are queued for it.

use holdfast_metadata::buckets::lifecycle::{
    Expiration, LifecycleOutcome, LifecycleRule, Transition, TransitionTime,
};
use holdfast_metadata::command::{CopyPart, PutLegalHold};
use holdfast_metadata::model::{
    Bucket, ChangeEvent, OpId, Origin, Version, VersionId, VersionSelector,
};
use holdfast_metadata::placement::reencode::{BlobOwners, SettleLayoutChecks};

use super::invariants;
use super::lifecycle::{DAY_MS, FIRST_MIDNIGHT, done, drops, rule, set_rules};
use super::world::{HOUR_MS, World, copy_of, create_of, policy, region};

super::on_both! {
    a_version_passes_through_its_classes_and_then_expires,
    small_versions_and_colder_ones_keep_their_class,
    noncurrent_versions_transition_beyond_those_that_are_kept,
    a_transition_precedes_a_delete_marker_and_ignores_a_lock,
    copies_and_deletes_queue_the_blobs_that_they_share,
}

pub(crate) fn moves(to: &[(&str, TransitionTime)]) -> LifecycleRule {
    let transition = |(class, time): &(&str, TransitionTime)| Transition {
        storage_class: (*class).to_owned(),
        time: *time,
        at_least_bytes: 5,
    };
    LifecycleRule {
        transitions: to.iter().map(transition).collect(),
        ..rule()
    }
}

async fn class_of(world: &World, bucket: &Bucket, key: &str, id: Option<&VersionId>) -> String {
    let selector = id.map_or(VersionSelector::Current, |id| {
        VersionSelector::Exact(id.clone())
    });
    let version = world.metadata.version(bucket.id, key.as_bytes(), &selector);
    let class = version.await.unwrap().attributes.storage_class;
    class.unwrap_or_else(|| "STANDARD".to_owned())
}

/// Ends the due layout checks, and returns how many there were.
async fn take_checks(world: &World) -> usize {
    let due = world.metadata.due_layout_checks(100).await.unwrap();
    assert!(due.iter().all(|check| check.placed.is_some()));
    let settle = SettleLayoutChecks {
        done: due.iter().map(|check| check.number).collect(),
        postponed: Vec::new(),
    };
    world.metadata.settle_layout_checks(settle).await.unwrap();
    due.len()
}

async fn a_version_passes_through_its_classes_and_then_expires(world: World) {
    let bucket = world.bucket("b").await;
    world
        .metadata
        .create_policy(policy("glacier"))
        .await
        .unwrap();
    world.put("b", "k", 10, "e").await;
    let before = world.current(&bucket, "k").await.unwrap();
    let mut rule = moves(&[
        ("GLACIER", TransitionTime::Days(3)),
        ("STANDARD_IA", TransitionTime::Days(0)),
    ]);
    rule.expiration = Some(Expiration::Days(5));
    set_rules(&world.metadata, "b", vec![rule]).await;
    for (days, class, checks) in [(0, "STANDARD_IA", 0), (3, "GLACIER", 1)] {
        world.clock.set_ms(FIRST_MIDNIGHT + days * DAY_MS - 1);
        assert_eq!(done(&world).await, []);
        world.clock.advance_ms(1);
        assert_eq!(done(&world).await, [LifecycleOutcome::Transitioned]);
        let mut expected = before.clone();
        expected.attributes.storage_class = Some(class.to_owned());
        assert_eq!(world.current(&bucket, "k").await.unwrap(), expected);
        assert_eq!(take_checks(&world).await, checks, "{class}");
    }
    let changes = world.changes_after(Default::default(), 3).await;
    let logged: Vec<_> = changes
        .iter()
        .map(|change| (change.event, change.storage_class.as_deref()))
        .collect();
    let transition = |class| (ChangeEvent::Transition, Some(class));
    assert_eq!(
        logged,
        [
            (ChangeEvent::Put, None),
            transition("STANDARD_IA"),
            transition("GLACIER")
        ]
    );
    invariants::check(&world).await;
    world.clock.set_ms(FIRST_MIDNIGHT + 5 * DAY_MS);
    assert_eq!(done(&world).await, [LifecycleOutcome::Expired]);
}

async fn small_versions_and_colder_ones_keep_their_class(world: World) {
    let bucket = world.bucket("b").await;
    let rule = moves(&[
        ("GLACIER", TransitionTime::Days(1)),
        ("STANDARD_IA", TransitionTime::Days(2)),
    ]);
    set_rules(&world.metadata, "b", vec![rule]).await;
    let cases = [
        ("small", 4, None, "STANDARD"),
        ("large", 5, None, "GLACIER"),
        ("colder", 5, Some("DEEP_ARCHIVE"), "DEEP_ARCHIVE"),
        ("same", 5, Some("glacier"), "glacier"),
        ("own", 5, Some("VIDEO"), "GLACIER"),
    ];
    for (key, len, class, _) in cases {
        let mut put = world.put_of("b", key, len, "e");
        put.attributes.storage_class = class.map(str::to_owned);
        world.metadata.put_object(put).await.unwrap();
    }
    world.clock.advance_ms(9 * DAY_MS);
    assert_eq!(done(&world).await, [LifecycleOutcome::Transitioned; 2]);
    for (key, _, _, class) in cases {
        assert_eq!(class_of(&world, &bucket, key, None).await, class, "{key}");
    }
}

async fn noncurrent_versions_transition_beyond_those_that_are_kept(world: World) {
    let bucket = world.versioned_bucket("b").await;
    let time = TransitionTime::Noncurrent {
        days: 1,
        keep_newer: 1,
    };
    let mut rule = moves(&[("GLACIER", time)]);
    rule.transitions[0].at_least_bytes = 0;
    set_rules(&world.metadata, "b", vec![rule]).await;
    let first = world.put("b", "k", 10, "1").await.version_id;
    world.delete("b", "k").await;
    world.clock.advance_ms(3 * DAY_MS);
    assert_eq!(done(&world).await, [], "no noncurrent version is newer");
    let second = world.put("b", "k", 10, "2").await.version_id;
    world.put("b", "k", 10, "3").await;
    world.clock.advance_ms(3 * DAY_MS);
    assert_eq!(
        done(&world).await,
        [LifecycleOutcome::Transitioned],
        "not the marker"
    );
    for (id, class) in [(first, "GLACIER"), (second, "STANDARD"), (None, "STANDARD")] {
        assert_eq!(class_of(&world, &bucket, "k", id.as_ref()).await, class);
    }
}

async fn a_transition_precedes_a_delete_marker_and_ignores_a_lock(world: World) {
    let created = world.metadata.create_lockable_bucket("b", "standard", None);
    let bucket = created.await.unwrap();
    let id = world.put("b", "k", 10, "e").await.version_id;
    let hold = PutLegalHold {
        bucket: "b".to_owned(),
        key: b"k".to_vec(),
        version: VersionSelector::Current,
        on: true,
        origin: Origin::default(),
    };
    world.metadata.put_legal_hold(hold).await.unwrap();
    let noncurrent = TransitionTime::Noncurrent {
        days: 1,
        keep_newer: 0,
    };
    let mut rule = moves(&[
        ("GLACIER", TransitionTime::Days(1)),
        ("DEEP_ARCHIVE", noncurrent),
    ]);
    rule.expiration = Some(Expiration::Days(2));
    set_rules(&world.metadata, "b", vec![rule, drops(1, 0)]).await;
    world.clock.advance_ms(5 * DAY_MS);
    assert_eq!(
        done(&world).await,
        [LifecycleOutcome::Transitioned, LifecycleOutcome::MarkerPut]
    );
    world.clock.advance_ms(5 * DAY_MS);
    assert_eq!(done(&world).await, [LifecycleOutcome::Transitioned]);
    assert_eq!(
        class_of(&world, &bucket, "k", id.as_ref()).await,
        "DEEP_ARCHIVE"
    );
    world.clock.advance_ms(DAY_MS);
    assert_eq!(done(&world).await, [LifecycleOutcome::Locked]);
}

async fn copies_and_deletes_queue_the_blobs_that_they_share(world: World) {
    let (bucket, metadata) = (world.bucket("b").await, &world.metadata);
    metadata.create_policy(policy("glacier")).await.unwrap();
    world.put("b", "hot", 10, "e").await;
    let hot = world.current(&bucket, "hot").await.unwrap();
    let blob = world.slices(&hot).await[0].blob.blob;
    let copy = |source: &Version, key: &str, class: &str| {
        let mut copy = copy_of(source, "b", key);
        copy.attributes.storage_class = Some(class.to_owned());
        copy
    };
    let owners = async || metadata.blob_owners(&[blob]).await.unwrap().remove(0);
    metadata
        .copy_object(copy(&hot, "cold", "GLACIER"))
        .await
        .unwrap();
    assert_eq!(take_checks(&world).await, 1);
    assert!(!owners().await.is_hottest(Some("GLACIER")));

    world.delete("b", "hot").await;
    world.clock.advance_ms(2 * HOUR_MS);
    metadata.begin_sweep(blob, &region()).await.unwrap();
    assert_eq!(take_checks(&world).await, 1);
    assert!(owners().await.is_hottest(Some("GLACIER")));

    // An AWS class needs no policy.
    let cold = world.current(&bucket, "cold").await.unwrap();
    let mut create = create_of("b", "parts");
    create.attributes.storage_class = Some("STANDARD_IA".to_owned());
    let upload = metadata.create_upload(create).await.unwrap();
    let part = CopyPart {
        op: OpId::generate(),
        source: cold.uid,
        range: 2..8,
        upload: upload.id,
        bucket: "b".to_owned(),
        key: b"parts".to_vec(),
        part_number: 1,
        etag: "p".to_owned(),
        checksum: None,
    };
    metadata.copy_part(part).await.unwrap();
    assert_eq!(take_checks(&world).await, 1);
    assert!(!owners().await.is_hottest(Some("GLACIER")));
    metadata
        .abort_upload(bucket.id, b"parts", upload.id)
        .await
        .unwrap();

    let group = metadata.open_group("b").await.unwrap();
    let staged = metadata.stage_copy(group, copy(&cold, "staged", "ONEZONE_IA"));
    staged.await.unwrap();
    assert_eq!(take_checks(&world).await, 1);
    let staged = owners().await.known.pop().unwrap();
    assert_eq!(staged.key, b"staged");
    assert_eq!(staged.storage_class.as_deref(), Some("ONEZONE_IA"));
    metadata.abort_group(bucket.id, group).await.unwrap();

    for number in 0..BlobOwners::LIMIT {
        let twin = copy(&cold, &number.to_string(), "GLACIER");
        metadata.copy_object(twin).await.unwrap();
    }
    assert_eq!(take_checks(&world).await, 0, "the class is the same");
    assert!(
        !owners().await.is_hottest(Some("GLACIER")),
        "some are unknown"
    );
}
