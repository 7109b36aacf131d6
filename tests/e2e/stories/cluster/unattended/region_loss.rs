//! Reports and requests before and after the loss of a region.

use crate::stories::cluster::DEADLINE;
use crate::stories::cluster::operators::regions::skip_the_silent_minute;
use crate::stories::cluster::regions::start;
use crate::support::admin;
use crate::support::client::{Call, Client};
use crate::support::cluster::{Process, WEST};
use crate::support::findings::await_findings;
use crate::support::server::Server;
use crate::support::xml::Element;

const FORGET: [&str; 4] = ["region", "forget", WEST, "--yes"];

fn lose_the_west(server: &mut Server) {
    server.cluster().west().for_each(Process::kill);
    let gateway = server.cluster().process("g1").admin;
    server.wait_until("the west is forgotten", DEADLINE, |server| {
        skip_the_silent_minute(server);
        admin::run(gateway, &FORGET).status.success()
    });
}

/// Uploads part 1 in the east and part 2 in the west. Returns two completion requests, each with
/// only one of the parts.
fn upload_in_both(east: &Client, west: &Client, key: &str) -> [Call; 2] {
    let created = east.expect(200, &Call::object("POST", "films", key).flag("uploads"));
    let created = Element::parse(&created.body);
    let call =
        |method| Call::object(method, "films", key).query("uploadId", created.text_of("UploadId"));
    [(east, "1"), (west, "2")].map(|(client, number)| {
        let stored = client.expect(
            200,
            &call("PUT")
                .query("partNumber", number)
                .body(number.as_bytes()),
        );
        let etag = stored.header("etag").unwrap();
        let part = format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        call("POST").body(parts.as_bytes())
    })
}

#[test]
#[ignore = "long: use tests/run"]
fn only_requests_that_need_lost_bytes_get_410() {
    let mut server = start("region-loss-requests");
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    east.create_bucket("films");
    west.put("films", "lost", b"only in the west");
    let uploads = ["async", "sync"].map(|mode| (mode, upload_in_both(&east, &west, mode)));
    lose_the_west(&mut server);
    let copy = Call::object("PUT", "films", "copy").header("x-amz-copy-source", "/films/lost");
    let statuses = uploads.map(|(mode, [intact, lost])| {
        server.admin_does(&[
            "policy",
            "update",
            "default",
            "--region-copy",
            "us-east-1",
            "--commit",
            mode,
        ]);
        [&copy, &lost, &intact].map(|call| east.send(call).status)
    });
    assert_eq!(statuses, [[410, 410, 200]; 2]);
    for key in ["async", "sync"] {
        assert_eq!(east.get("films", key).body, b"1");
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_repeated_forget_lists_the_losses() {
    let mut server = start("region-loss-repeated");
    let west = server.client_of("g2");
    west.create_bucket("films");
    for key in ["one", "two"] {
        west.put("films", key, b"only in the west");
    }
    lose_the_west(&mut server);
    let output = server.admin_does(&FORGET);
    for text in [
        "2 objects or parts had no other copy",
        "films/one",
        "films/two",
    ] {
        assert!(output.contains(text), "{output}");
    }
    let output = server.admin_json(&FORGET);
    assert_eq!(output["lost"], 2, "{output}");
    assert_eq!(output["versions"].as_array().unwrap().len(), 2);
}

#[test]
#[ignore = "long: use tests/run"]
fn reports_begin_with_a_database_that_one_region_may_hold() {
    let mut server = start("region-loss-database");
    let plan = ["region", "plan", "us-east-1"];
    for command in [plan, ["policy", "check", "default"]] {
        let output = server.admin_does(&command);
        assert!(output.starts_with("metadata: "), "{output}");
        assert!(
            output.contains("may be lost with region us-east-1: its location is unknown"),
            "{output}"
        );
        assert!(!output.contains("nothing would be lost"), "{output}");
    }
    await_findings(server.admin, &["database-in-one-region"]);
    server.wait_until("the plan offers the west's journal", DEADLINE, |server| {
        server.admin_does(&plan).contains("from the drives of west")
    });
}
