//! How long and how much history is kept: windows, schedules, locks, the size limit and the change feed.
//!
//! Most of this waits for a worker, so the parts run side by side, each in a bucket of its own.

use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};

use super::etags;
use super::{Admin, alias, assert_error, create_snapshot, delete_snapshot, on_bucket};
use crate::support::client::{Call, Client};
use crate::support::digest::{aws_time, md5_hex};
use crate::support::http::Response;
use crate::support::lab::{eventually, wait_until};
use crate::support::server::Server;
use crate::support::xml::Element;

#[test]
#[ignore = "long: use tests/run"]
fn history_is_kept_as_its_settings_say() {
    let mut server = Server::start("snapshot-retention");
    let (client, admin) = (&server.client(), &Admin::new(server.admin));
    thread::scope(|scope| {
        scope.spawn(|| a_moment_shows_no_later_write(client, admin));
        scope.spawn(|| a_full_history_refuses_new_objects_but_not_deletes(client, admin));
        scope.spawn(|| the_feed_has_each_keys_changes_in_order(client, admin));
        scope.spawn(|| a_schedule_deletes_its_oldest_snapshots(client, admin));
        scope.spawn(|| root_can_not_shorten_a_lock(client, admin));
    });
    server.finish_and_verify(Duration::from_secs(60));
}

fn a_moment_shows_no_later_write(client: &Client, admin: &Admin) {
    const BUCKET: &str = "window";
    client.create_bucket(BUCKET);
    client.put(BUCKET, "key", b"first");
    // Waits for the next cut, and returns the first full second after it once that second is over.
    let mut last_cut_ms = None;
    let mut next_moment = || {
        let is_newer = |it: &Value| it["last_cut_ms"].as_u64() > last_cut_ms;
        last_cut_ms =
            admin.await_document("buckets/window/history", is_newer)["last_cut_ms"].as_u64();
        let second = last_cut_ms.unwrap() / 1000 + 1;
        wait_until("the second is over", || {
            SystemTime::now() > time(second + 1)
        });
        second
    };
    admin.set_history(BUCKET, &json!({"window_seconds": 3600}));
    let mut moments = vec![(next_moment(), Some("first"))];
    client.put(BUCKET, "key", b"second");
    moments.push((next_moment(), Some("second")));
    client.expect(204, &Call::object("DELETE", BUCKET, "key"));
    moments.push((next_moment(), None));
    client.put(BUCKET, "key", b"third");

    for &(second, content) in &moments {
        let past = alias(BUCKET, &moment(second));
        // A point in time can be read only once it is 10 seconds old.
        await_status(client, &on_bucket("HEAD", &past), 200);
        let expected = content.map(|it| ("key".to_owned(), md5_hex(it.as_bytes())));
        assert_eq!(
            etags(client, &past, ""),
            expected.into_iter().collect(),
            "{past}"
        );
        let by_header =
            Call::object("GET", BUCKET, "key").header("x-holdfast-as-of", &moment(second));
        for response in [client.get(&past, "key"), client.send(&by_header)] {
            match content {
                Some(content) => assert_eq!(response.body, content.as_bytes(), "{past}"),
                None => assert_error(&response, 404, "NoSuchKey"),
            }
        }
    }
    let first = moments[0].0;
    for outside in [first - 600, first + 86_400] {
        assert_error(
            &client.get(&alias(BUCKET, &moment(outside)), "key"),
            404,
            "NoSuchBucket",
        );
    }

    admin.expect(
        202,
        "POST",
        "buckets/window/restore",
        &json!({"point": moment(first)}),
    );
    admin.await_document("buckets/window/restore", |it| it["state"] == "done");
    assert_eq!(client.get(BUCKET, "key").body, b"first");
    admin.set_history(BUCKET, &json!({}));
    assert_error(
        &client.get(&alias(BUCKET, &moment(first)), "key"),
        404,
        "NoSuchBucket",
    );
}

fn time(second: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(second)
}

fn moment(second: u64) -> String {
    aws_time(time(second)).to_lowercase()
}

fn a_full_history_refuses_new_objects_but_not_deletes(client: &Client, admin: &Admin) {
    const BUCKET: &str = "limited";
    const KEYS: [&str; 3] = ["a", "b", "c"];
    client.create_bucket(BUCKET);
    for key in KEYS {
        client.put(BUCKET, key, key.repeat(1000).as_bytes());
    }
    admin.set_history(BUCKET, &json!({"max_bytes": 1500}));
    client.expect(200, &create_snapshot(BUCKET, "v1"));
    client.put(BUCKET, "a", b"overwritten");
    client.expect(204, &Call::object("DELETE", BUCKET, "b"));
    let full = admin.await_document("buckets/limited/history", |it| it["is_full"] == true);
    assert_eq!(full["kept"], json!({"count": 2, "bytes": 2000}));

    let put = Call::object("PUT", BUCKET, "new").body(b"bytes");
    assert_error(&await_status(client, &put, 403), 403, "QuotaExceeded");
    let copy = Call::object("PUT", BUCKET, "copy").header("x-amz-copy-source", "/limited/c");
    assert_error(&client.send(&copy), 403, "QuotaExceeded");
    client.expect(204, &Call::object("DELETE", BUCKET, "c"));
    for key in KEYS {
        assert_eq!(
            client.get(&alias(BUCKET, "v1"), key).body,
            key.repeat(1000).as_bytes()
        );
    }

    let preview = "buckets/limited/preview-snapshot-deletion";
    let preview = admin.expect(200, "POST", preview, &json!({"names": ["v1"]}));
    assert_eq!(preview["freed"], json!({"count": 3, "bytes": 3000}));
    client.expect(204, &delete_snapshot(BUCKET, "v1"));
    await_status(client, &put, 200);
}

fn the_feed_has_each_keys_changes_in_order(client: &Client, admin: &Admin) {
    const BUCKET: &str = "feed";
    client.create_bucket(BUCKET);
    let pull = |cursor: &str| on_bucket("GET", BUCKET).query("x-holdfast-changes", cursor);
    assert_error(&client.send(&pull("")), 409, "InvalidBucketState");
    admin.set_history(BUCKET, &json!({"feed_seconds": 3600}));
    let start = Element::parse(&client.expect(200, &pull("")).body);
    let start = start.text_of("NextCursor");
    client.put(BUCKET, "a", b"1");
    client.put(BUCKET, "b", b"22");
    client.put(BUCKET, "a", b"333");
    client.expect(204, &Call::object("DELETE", BUCKET, "a"));
    client.expect(
        200,
        &Call::object("PUT", BUCKET, "a").header("x-amz-copy-source", "/feed/b"),
    );

    let (mut cursor, mut changes) = (start.to_owned(), Vec::new());
    wait_until("the feed has five changes", || {
        let page = Element::parse(
            &client
                .expect(200, &pull(&cursor).query("max-keys", "2"))
                .body,
        );
        assert!(page.all("Change").count() <= 2, "{page:?}");
        changes.extend(page.all("Change").cloned());
        page.text_of("NextCursor").clone_into(&mut cursor);
        changes.len() >= 5
    });
    changes.sort_by_key(|it| it.text_of("Key").to_owned());
    let found = changes.iter().map(|it| {
        let size = it.get("Size").filter(|_| it.text_of("Kind") == "Put");
        (it.text_of("Key"), it.text_of("Event"), size)
    });
    let expected = [
        ("a", "ObjectCreated:Put", Some("1")),
        ("a", "ObjectCreated:Put", Some("3")),
        ("a", "ObjectRemoved:Delete", None),
        ("a", "ObjectCreated:Copy", Some("2")),
        ("b", "ObjectCreated:Put", Some("2")),
    ];
    assert_eq!(found.collect::<Vec<_>>(), expected);
    let rest = Element::parse(&client.expect(200, &pull(&cursor)).body);
    assert_eq!(rest.child("Change"), None);
    assert_error(&client.send(&pull("nonsense")), 400, "InvalidArgument");

    // The change log has no row for an inherited object, and the story's final verification must not expect one.
    client.expect(200, &create_snapshot(BUCKET, "v1"));
    admin.expect(
        201,
        "POST",
        "forks",
        &json!({"name": "fork", "base": BUCKET, "point": "v1"}),
    );
    client.expect(204, &Call::object("DELETE", "fork", "a").flag("tagging"));

    admin.set_history(BUCKET, &json!({"feed_seconds": 1}));
    assert_error(
        &await_status(client, &pull(start), 410),
        410,
        "CursorTooOld",
    );
    client.expect(200, &pull(""));
}

fn a_schedule_deletes_its_oldest_snapshots(client: &Client, admin: &Admin) {
    const BUCKET: &str = "scheduled";
    client.create_bucket(BUCKET);
    client.put(BUCKET, "key", b"first");
    client.expect(200, &create_snapshot(BUCKET, "manual"));
    let schedule = |keep| json!({"schedules": [{"every_seconds": 1, "keep": keep}]});
    admin.set_history(BUCKET, &schedule(1000));
    wait_until("there are three scheduled snapshots", || {
        admin.snapshots(BUCKET).len() > 3
    });
    let taken = admin.snapshots(BUCKET);
    let oldest = &taken[taken.len() - 2];
    assert_eq!(client.get(&alias(BUCKET, oldest), "key").body, b"first");

    let put = |read: Value| {
        let call = Call::new("PUT", "/admin/v1/buckets/scheduled/history");
        call.query("if_settings", &read.to_string())
            .body(schedule(2).to_string().as_bytes())
    };
    admin.0.expect(409, &put(json!({})));
    admin.0.expect(200, &put(schedule(1000)));
    wait_until("the oldest is deleted", || {
        !admin.snapshots(BUCKET).contains(oldest)
    });
    admin.set_history(BUCKET, &json!({}));
    let left = admin.snapshots(BUCKET);
    assert!(
        left.len() >= 3 && left.last().unwrap() == "manual",
        "{left:?}"
    );
}

fn root_can_not_shorten_a_lock(client: &Client, admin: &Admin) {
    const BUCKET: &str = "locks";
    client.create_bucket(BUCKET);
    client.put(BUCKET, "key", b"evidence");
    let request = json!({"buckets": [BUCKET], "name": "v1", "lock": {"for_seconds": 7200}});
    admin.expect(201, "POST", "snapshots", &request);
    assert_error(
        &client.send(&create_snapshot(BUCKET, "v1")),
        409,
        "SnapshotAlreadyExists",
    );
    client.expect(204, &Call::object("DELETE", BUCKET, "key"));

    let lock = "buckets/locks/snapshots/v1/lock";
    admin.expect(409, "POST", lock, &json!({"for_seconds": 60}));
    admin.expect(200, "POST", lock, &json!({"for_seconds": 86_400}));
    for route in ["preview-snapshot-deletion", "delete-snapshots"] {
        admin.expect(
            409,
            "POST",
            &format!("buckets/locks/{route}"),
            &json!({"names": ["v1"]}),
        );
    }
    assert_error(
        &client.send(&delete_snapshot(BUCKET, "v1")),
        403,
        "AccessDenied",
    );
    assert_error(
        &client.send(&on_bucket("DELETE", BUCKET)),
        409,
        "BucketNotEmpty",
    );
    assert_eq!(client.get(&alias(BUCKET, "v1"), "key").body, b"evidence");
}

fn await_status(client: &Client, call: &Call, status: u16) -> Response {
    eventually(&call.shown(), || match client.send(call) {
        response if response.status == status => Ok(response),
        response => Err(response.shown()),
    })
}
