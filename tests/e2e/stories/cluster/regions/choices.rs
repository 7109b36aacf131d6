//! Replication options of operators and bucket owners: filters, objectives, replication rules, and
//! continuing without a region.
//!
//! These checks are part of the synchronous write story, in which bucket `films` commits `sync` and
//! `notes` is not replicated.

use super::{DEADLINE, is_all_there};
use crate::support::admin;
use crate::support::client::{Call, Client};
use crate::support::cluster::WEST;
use crate::support::server::Server;
use crate::support::xml::Element;

const RULES: &[u8] = b"<ReplicationConfiguration><Role/><Rule><Status>Enabled</Status>\
    <Filter><Prefix>still</Prefix></Filter>\
    <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
    <Destination><Bucket>arn:aws:s3:::notes@west</Bucket></Destination></Rule></ReplicationConfiguration>";

fn put(bucket: &str, key: &str) -> Call {
    Call::object("PUT", bucket, key).body(key.as_bytes())
}

fn status(client: &Client, bucket: &str, key: &str) -> String {
    let head = client.expect(200, &Call::object("HEAD", bucket, key));
    head.header("x-amz-replication-status")
        .unwrap_or("none")
        .to_owned()
}

/// Requires that the west's storage nodes are down.
pub(super) fn while_west_is_down(server: &mut Server) {
    let (east, front) = (server.client_of("g1"), server.cluster().process("g1").admin);
    let create = [
        "policy",
        "create",
        "tagged",
        "--erasure",
        "2+1",
        "--commit",
        "sync",
    ];
    let copies = [
        "--region-copy",
        WEST,
        "--copy-filter",
        "tag=keep=yes",
        "--objective",
        "1s",
    ];
    server.admin_does(&[&create[..], &copies].concat());
    server.admin_does(&["bucket", "create", "ledger", "--policy", "tagged"]);
    let kept = |key| put("ledger", key).header("x-amz-tagging", "keep=yes");
    east.expect(200, &put("ledger", "scratch"));
    east.expect(503, &kept("refused"));

    // Without a terminal to prompt on, the command fails and names the affected bucket.
    let said = admin::run(front, &["region", "down", WEST]);
    assert!(!said.status.success() && String::from_utf8_lossy(&said.stderr).contains("ledger"));
    server.admin_does(&["region", "down", WEST, "--continue-all", "--stop", "films"]);
    east.expect(503, &put("films", "stopped"));
    east.expect(200, &kept("meanwhile"));
    east.expect(
        200,
        &Call::object("PUT", "ledger", "copied").header("x-amz-copy-source", "/ledger/meanwhile"),
    );
    // A request's explicit commit mode is never waived.
    east.expect(503, &kept("refused").header("x-holdfast-commit", "sync"));
    let pending = server.admin_json(&["replication", "pending", WEST]);
    assert_eq!(
        pending["versions"].as_array().unwrap().len(),
        2,
        "{pending}"
    );
    server.wait_until("the objective is missed", DEADLINE, |server| {
        let status = server.admin_json(&["replication", "status"]);
        assert_eq!(status["going_on_without"][WEST][0], "ledger", "{status}");
        status["owed"][0]["overdue_since_ms"].is_u64()
    });
    server.admin_does(&["region", "up", WEST]);
    east.expect(503, &kept("refused"));

    east.expect(
        200,
        &Call::new("PUT", "/notes").flag("replication").body(RULES),
    );
    east.expect(200, &put("notes", "still new"));
    east.expect(200, &put("notes", "elsewhere"));
    assert_eq!(status(&east, "notes", "still taken"), "PENDING");
}

pub(super) fn when_west_is_back(server: &mut Server) {
    is_all_there(server);
    let west = server.client_of("g2");
    for (bucket, key, expected) in [
        ("ledger", "meanwhile", "COMPLETED"),
        ("ledger", "scratch", "none"),
        ("notes", "still taken", "COMPLETED"),
        ("notes", "still new", "COMPLETED"),
        ("notes", "elsewhere", "none"),
    ] {
        assert_eq!(status(&west, bucket, key), expected, "{key}");
    }
    let plan = server.admin_json(&["region", "plan", "us-east-1", "--list"]);
    let buckets = plan["buckets"].as_array().unwrap().iter();
    let versions = buckets.flat_map(|it| it["versions"].as_array().unwrap());
    let in_east_alone: Vec<_> = versions.map(|it| &it["key"]).collect();
    assert_eq!(in_east_alone, ["scratch", "elsewhere"]);
    let status = server.admin_json(&["replication", "status"]);
    assert_eq!(status["missed"][0]["bucket"], "ledger", "{status}");
    commits_a_group_synchronously(&server.client_of("g1"), &west);
}

/// The writes are staged without synchronous replication, and the group commit requests it.
fn commits_a_group_synchronously(east: &Client, west: &Client) {
    let opened = west.expect(200, &Call::new("POST", "/notes").flag("x-holdfast-group"));
    let opened = Element::parse(&opened.body);
    let (group, keys) = (opened.text_of("GroupId"), ["still video", "still manifest"]);
    for key in keys {
        east.expect(200, &put("notes", key).header("x-holdfast-group", group));
        assert_eq!(west.get("notes", key).code(), "NoSuchKey");
    }
    east.expect(
        403,
        &put("notes", "unsigned").unsigned_header("x-holdfast-group", group),
    );
    let commit = Call::new("POST", "/notes").query("x-holdfast-group-commit", group);
    east.persisting()
        .expect(200, &commit.header("x-holdfast-commit", "sync"));
    for key in keys {
        assert_eq!(status(west, "notes", key), "COMPLETED");
        assert_eq!(west.get("notes", key).body, key.as_bytes());
    }
}
