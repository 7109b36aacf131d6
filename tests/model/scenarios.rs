//! Fixed sequences of the model's steps: cases that a few seeds might miss, and faults that seeds have found.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use serde_json::json;

use crate::features::links::LINK;
use crate::features::restores::Scope;
use crate::plan::Feature::{self, Encryption, Groups, Kms, Locks, Multipart};
use crate::plan::Plan;
use crate::reference::{Bucket, Versioning};
use crate::requests::{on_bucket, with_md5};
use crate::run::{DAY_S, LOCKED, Run};
use crate::s3::expiry::Rules;
use crate::s3::wishes::RequestedAttributes;
use crate::shrink::attempt;
use crate::support::client::Call;
use crate::support::server::postgres;
use crate::support::xml::Element;

const PLAIN: &str = "plain";
const VERSIONED: &str = "versioned";

/// Runs `script` on six drives.
fn scenario(features: &[Feature], script: impl FnOnce(&mut Run)) {
    let plan = Plan {
        features: features.iter().copied().collect(),
        ..Plan::draw(0, 2000)
    };
    if let Err(failure) = attempt(&plan, script) {
        panic!("{failure}");
    }
}

fn put(run: &mut Run, bucket: &str, key: &str, len: usize) {
    put_with(run, (bucket, key), len, &RequestedAttributes::default());
}

fn put_with(run: &mut Run, (bucket, key): (&str, &str), len: usize, wish: &RequestedAttributes) {
    let body = Arc::new(run.random.bytes(len));
    let response = run.expect(
        200,
        &with_md5(wish.on(Call::object("PUT", bucket, key)), &*body),
    );
    run.put_was_done((bucket, key), wish, body, None, &response);
}

#[test]
#[ignore = "long: use tests/run"]
fn history_survives_all_that_moves_or_frees_bytes() {
    scenario(&[Encryption, Groups, Kms, Locks, Multipart], |run| {
        run.set_versioning(VERSIONED, Versioning::Enabled);
        restores_and_forks(run);
        run.kill_under_load();
        for bucket in [PLAIN, VERSIONED] {
            put(run, bucket, "b/1", 80_000);
            put(run, bucket, "a/b", 80_000);
            run.take_snapshot(bucket);
            run.transition_in(bucket);
            run.start_expiry(bucket.to_owned(), Rules::expiring("b/"));
            run.settle();
        }
        run.compare_everything();
        reencode_everything(run);
        run.rotate_keys();
        run.roll_back();
        // New snapshots must sort after the restored ones.
        run.take_snapshot(PLAIN);
        run.traffic(Some(PLAIN), 10);
        run.compare_everything();
        run.verify_every_byte();
        run.delete_history();
        run.finish();
    });
}

fn restores_and_forks(run: &mut Run) {
    for bucket in [PLAIN, VERSIONED, LOCKED] {
        run.traffic(Some(bucket), 25);
        put(run, bucket, "a/b", 600_000);
    }
    // Only the fork holds the large object, since its snapshot is deleted at once.
    let base = run.take_snapshot(PLAIN);
    run.purge(PLAIN, "a/b");
    let fork = run.create_fork(&base);
    run.delete_snapshot(&base);
    for bucket in [PLAIN, VERSIONED, LOCKED, &fork] {
        let snapshot = run.take_snapshot(bucket);
        // The snapshot keeps a version that is deleted by its id.
        run.purge(bucket, "a/b");
        run.traffic(Some(bucket), 15);
        run.compare_diff(&snapshot, bucket);
        let undo = run.restore_snapshot(&snapshot, Scope::default());
        run.compare_view(bucket);
        run.restore_snapshot(&undo, Scope::default());
    }
    let snapshot = run.take_snapshot(&fork);
    let second = run.create_fork(&snapshot);
    run.traffic(Some(&second), 10);
    run.detach(&fork);
    run.compare_everything();
}

/// Moves every blob to a new layout, including those that only history references.
fn reencode_everything(run: &mut Run) {
    let buckets = run.buckets_where(Bucket::is_writable);
    buckets
        .iter()
        .for_each(|it| run.abort_unfinished_writes(it));
    run.start_reencodes("3+2", &buckets);
    assert!(buckets.iter().map(|it| run.await_reencode(it)).sum::<u64>() > 0);
    // Only 3+2 has five fragments, and the old placements are deleted after the grace period.
    run.poll(|run| {
        let counts = run.verify(run.server.admin, "quick")["report"]["looked"].take();
        (counts["fragments"].as_u64().unwrap() % 5 == 0)
            .then_some(())
            .ok_or(counts.to_string())
    });
}

#[test]
fn concurrent_puts_and_deletes_share_a_set() {
    scenario(&[Encryption], |run| {
        run.set_versioning(VERSIONED, Versioning::Enabled);
        run.poll(|run| {
            (0..3).for_each(|_| run.write_concurrently());
            // On SQLite, writes do not share transactions.
            (run.plan.backend() == "sqlite" || has_mixed_set(run))
                .then_some(())
                .ok_or("no PUT shared a transaction with a DELETE".to_owned())
        });
        run.compare_everything();
    });
}

/// Whether one transaction wrote both a current object and a current delete marker.
fn has_mixed_set(run: &Run) -> bool {
    let query = "SELECT 1 FROM versions WHERE is_current = 1 GROUP BY xmin::text HAVING COUNT(DISTINCT is_marker) = 2";
    let output = postgres()
        .client("psql")
        .args(["-XAtc", query, &run.server.database()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    !output.stdout.is_empty()
}

#[test]
fn an_sse_c_version_expires_under_a_link_once_its_difference_is_accepted() {
    scenario(&[Encryption], |run| {
        let wish = RequestedAttributes {
            customer_key: Some(0),
            ..RequestedAttributes::default()
        };
        run.link_bucket(VERSIONED.to_owned());
        put_with(run, (VERSIONED, "a"), 1, &wish);
        run.await_route(VERSIONED);
        run.accept_customer_key_differences(VERSIONED);
        run.await_report("link-status", |it| it["routes"][0]["pending"] == 0);
        // Accepting the difference does not cover a later version.
        put_with(run, (VERSIONED, "a"), 2, &wish);
        put(run, VERSIONED, "a", 3);
        let kept = run.all_versions(VERSIONED, "")[..2].to_vec();
        run.start_expiry(VERSIONED.to_owned(), Rules::expiring("b"));
        run.poll(|run| match run.all_versions(VERSIONED, "") {
            listed if listed.len() < 3 => Ok(()),
            listed => Err(format!("the accepted version is still there: {listed:?}")),
        });
        thread::sleep(Duration::from_secs(3 * DAY_S));
        assert_eq!(run.all_versions(VERSIONED, ""), kept);
        run.settle();
        assert_eq!(run.all_versions(VERSIONED, ""), kept[..1]);
        assert!(run.await_route(VERSIONED).is_empty());
        run.end_link();
    });
}

#[test]
fn cancellations_interrupt_writes() {
    scenario(&[], |run| {
        run.poll(|run| {
            (0..10).for_each(|_| run.cancel_conditional_write(PLAIN));
            run.compare_refused();
            (run.coverage.interrupted != [0, 0])
                .then_some(())
                .ok_or("every write got its response".to_owned())
        });
    });
}

#[test]
fn the_journal_leaves_a_drained_drive_before_its_removal() {
    // With one drive, the drained drive holds the only copy of the journal.
    let plan = Plan {
        features: [].into(),
        ..Plan::draw(2, 2000)
    };
    let outcome = attempt(&plan, |run| {
        run.drain();
        run.traffic(None, 20);
        run.compare_everything();
        let log = run.server.log();
        assert!(
            !log.contains("no longer holds the metadata journal"),
            "{log}"
        );
    });
    outcome.unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn an_import_lists_a_retagged_version_above_older_ones_of_the_same_second() {
    scenario(&[], |run| {
        run.at_peer(|peer| {
            peer.set_versioning(VERSIONED, Versioning::Enabled);
            // The worker is busy with the first key, so only the client fetches a version of the second.
            put(peer, VERSIONED, "a", 4 << 20);
            (1..4).for_each(|len| put(peer, VERSIONED, "b", len));
        });
        run.add_link();
        run.admin(
            "POST",
            &format!("links/{LINK}"),
            json!({"parallel": 1, "bytes_per_second": 102_400}),
        );
        run.import_bucket(VERSIONED, "imported", false);
        run.expect(
            204,
            &Call::object("DELETE", "imported", "b").flag("tagging"),
        );
        run.compare_listing("imported");
    });
}

#[test]
fn an_upload_joins_a_group_in_a_bucket_that_is_over_its_quota() {
    scenario(&[], |run| {
        let group = Element::parse(
            &run.expect(200, &on_bucket("POST", PLAIN).flag("x-holdfast-group"))
                .body,
        );
        let upload = Element::parse(
            &run.expect(200, &Call::object("POST", PLAIN, "a").flag("uploads"))
                .body,
        );
        let call =
            |method| Call::object(method, PLAIN, "a").query("uploadId", upload.text_of("UploadId"));
        let etag = run
            .expect(200, &call("PUT").query("partNumber", "1").body(b"12345"))
            .etag();
        let lower_quota =
            |run: &mut Run| run.admin("PUT", "buckets/plain/quota", json!({"bytes": 1}));
        lower_quota(run);
        let parts = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
        );
        let id = group.text_of("GroupId");
        run.expect(
            200,
            &call("POST")
                .header("x-holdfast-group", id)
                .body(parts.as_bytes()),
        );
        run.expect(
            200,
            &on_bucket("POST", PLAIN).query("x-holdfast-group-commit", id),
        );
        assert_eq!(lower_quota(run)["counted"], json!({"count": 1, "bytes": 5}));
    });
}
