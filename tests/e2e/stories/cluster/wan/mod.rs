//! Regions that are 40 to 80 ms apart, on the [`Lab`]: `tests/run full regions`.
//!
//! `HOLDFAST_CLUSTER_SEEDS` and `HOLDFAST_CLUSTER_FIRST_SEED` run more seeds, or repeat one. A seed fixes the faults
//! and the clients' choices, but not their timing.

pub(super) mod bodies;
mod clients;
mod commit_modes;
mod confinement;
mod histories;
mod loss;
mod snapshots;
mod traffic;
mod versions;
mod watermark;

use serde_json::Value;

use crate::support::client::{Call, Client};
use crate::support::http::Response;
use crate::support::lab::{Lab, Site, eventually};

/// Buckets, named after their commit modes.
const ASYNC: &str = "async";
const SEMI_SYNC: &str = "semi-sync";
const SYNC: &str = "sync";
const MODES: [&str; 3] = [ASYNC, SEMI_SYNC, SYNC];

/// Makes a versioned bucket for each commit mode, with a policy of the same name that copies to all regions.
fn create_buckets(lab: &Lab) {
    for (name, commit) in MODES.into_iter().zip(["async", "semi-sync:1", "sync"]) {
        let mut policy = vec![
            "policy",
            "create",
            name,
            "--erasure",
            "4+2",
            "--commit",
            commit,
        ];
        policy.extend(
            lab.regions
                .iter()
                .flat_map(|site| ["--region-copy", site.name()]),
        );
        lab.admin_eventually(Site::East, &policy);
        lab.admin(Site::East, &["bucket", "create", name, "--policy", name]);
        let enable = Call::new("PUT", &format!("/{name}")).flag("versioning");
        let xml = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        lab.client(Site::East).expect(200, &enable.body(xml));
    }
}

/// Waits until no region has a replication backlog.
fn await_copies(lab: &Lab) {
    eventually("all copies are made", || {
        let status = lab.admin_eventually(Site::East, &["replication", "status"]);
        let is_done = items(&status["owed"])
            .chain(items(&status["unsearched"]))
            .count()
            == 0;
        is_done.then_some(()).ok_or_else(|| status.to_string())
    });
}

/// Sends a request once. A missing response or 503 is an error. Any other status outside `expected`
/// fails the test.
fn attempt(client: &Client, call: &Call, expected: &[u16]) -> Result<Response, String> {
    let answer = client.try_send(call).map_err(|error| error.to_string())?;
    if expected.contains(&answer.status) {
        return Ok(answer);
    }
    assert_eq!(answer.status, 503, "{}: {}", call.shown(), answer.shown());
    Err(answer.shown())
}

/// Repeats a request until it returns `status`.
fn retry(client: &Client, call: &Call, status: u16) -> Response {
    eventually(&call.shown(), || attempt(client, call, &[status]))
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().expect("it is a list").iter()
}
