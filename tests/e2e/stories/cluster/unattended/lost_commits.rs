//! A request that has committed something never gets a plain 503, which would mean that nothing
//! changed.
//!
//! The S3 requests come from the rights table, which must have a row for every operation.

mod proxy;

use std::collections::BTreeSet;

use self::proxy::{Fault, Proxy};
use super::super::{DEADLINE, regions};
use super::connections::url_through;
use crate::stories::rights::{Stage, table, trial};
use crate::support::client::Call;
use crate::support::http::Response;
use crate::support::server::Server;

/// The manual's wording.
const UNKNOWN: &str = "may or may not have taken effect";

/// Only the transactions of client requests begin with this.
const OF_A_CLIENT: &str = "READ COMMITTED; SET LOCAL lock_timeout";

/// The operations that the table declares as writes, and those that are dispatched to one.
macro_rules! writes {
    (
        store { $($(#[$doc:meta])* $run:ident $name:ident $input:tt $(-> $output:ident)? { $($rest:tt)* })* }
        dispatch { $($(#[$other_doc:meta])* $other:ident $other_input:tt $other_rest:tt)* }
    ) => {
        fn writing_operations() -> BTreeSet<&'static str> {
            let stored = [$((stringify!($name), stringify!($run) == "write")),*];
            let dispatched = [$(stringify!($other)),*].map(|it| (it, !it.starts_with("Get")));
            let all = stored.into_iter().chain(dispatched);
            all.filter(|it| it.1).map(|it| it.0).collect()
        }

        fn uploads_bytes(operation: &str) -> bool {
            let inputs = [$((stringify!($name), stringify!($input))),*];
            inputs.iter().any(|it| it.0 == operation && it.1.contains("body"))
        }
    };
}
holdfast_s3::operations!(writes);

#[test]
#[ignore = "long: use tests/run"]
fn no_request_that_has_committed_gets_a_plain_503() {
    // Pins need two regions.
    let (mut server, proxy) = (regions::start("lost-commits"), Proxy::start());
    // The replication rule in the rights table names this region.
    server.admin_does(&["region", "add", "nowhere"]);
    let url = url_through(proxy.listen, &server);
    for name in ["g1", "g2"] {
        let gateway = server.cluster().process(name);
        assert!(gateway.stop());
        gateway.set_variable("HOLDFAST_METADATA_URL", &url);
        gateway.restart();
    }
    server.wait_until("it is ready", DEADLINE, Server::is_ready);

    let stage = Stage::on(server);
    let mut failures = every_s3_write(&stage, &proxy);
    failures.extend(iam_and_admin(&stage.server, &proxy));
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Returns the faults to inject into a request that makes `commits` commits.
fn faults(operation: &str, commits: usize) -> Vec<Fault> {
    let mut faults = Vec::from_iter((1..=commits).map(Fault::LostReply));
    // An upload's other commit discards the bytes of an attempt with an outdated context. Clients can't see that.
    if !uploads_bytes(operation) {
        faults.extend((1..commits).map(Fault::OutageAfter));
    }
    faults
}

fn every_s3_write(stage: &Stage, proxy: &Proxy) -> Vec<String> {
    let (writes, mut failures) = (writing_operations(), Vec::new());
    let (mut uncut, mut buckets) = (writes.clone(), 0..);
    let rows = table::rows();
    for row in rows.iter().filter(|it| writes.contains(it.operation)) {
        let mut send = |fault| {
            let bucket = format!("row-{}", buckets.next().unwrap());
            proxy.during(OF_A_CLIENT, fault, trial::prepare(stage, row, bucket))
        };
        let (usual, commits) = send(None);
        for fault in faults(row.operation, commits) {
            let (response, reached) = send(Some(fault));
            if matches!(fault, Fault::LostReply(it) if it <= reached) {
                uncut.remove(row.operation);
            }
            let is_usual = response.status == usual.status
                && body_contains(&response, "<Error>") == body_contains(&usual, "<Error>");
            if !is_usual && !body_contains(&response, UNKNOWN) {
                let (operation, response) = (row.operation, response.shown());
                failures.push(format!("{operation}, {fault:?}: {response}"));
            }
        }
    }
    failures.extend(uncut.iter().map(|it| format!("no row of {it} commits")));
    failures
}

fn body_contains(response: &Response, text: &str) -> bool {
    String::from_utf8_lossy(&response.body).contains(text)
}

fn iam_and_admin(server: &Server, proxy: &Proxy) -> Vec<String> {
    let (root, lost) = (server.client(), Some(Fault::LostReply(1)));
    let create = Call::new("POST", "/")
        .header("content-type", "application/x-www-form-urlencoded")
        .body(b"Action=CreateUser&Version=2010-05-08&UserName=unconfirmed");
    let iam = root.signing(|signer| "iam".clone_into(&mut signer.service));
    let (response, _) = proxy.during("unconfirmed", lost, || iam.send(&create));
    assert_eq!(response.status, 503);
    root.iam("GetUser", &[("UserName", "unconfirmed")]);
    let mut messages = vec![String::from_utf8(response.body).unwrap()];

    let create = || server.admin_refuses(&["bucket", "create", "unanswered"]);
    messages.push(proxy.during("unanswered", lost, create).0);
    root.expect(200, &Call::new("HEAD", "/unanswered"));

    // A snapshot exists after the first of its two commits.
    server.admin_does(&["snapshot", "create", "unanswered", "first"]);
    let create = || server.admin_refuses(&["snapshot", "create", "unanswered", "halfway"]);
    let outage = Some(Fault::OutageAfter(1));
    messages.push(proxy.during("halfway", outage, create).0);

    messages.retain(|it| !it.contains(UNKNOWN));
    messages
}
