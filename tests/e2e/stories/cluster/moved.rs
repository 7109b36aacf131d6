//! A single-machine store is converted to a cluster, keeping its drives and data.

use super::DEADLINE;
use crate::stories::released::Released;
use crate::support::server::Server;

const CONFIG: &str = "[storage_node]\nreserve_bytes = 0\n[worker]\ngarbage_grace_seconds = 2\n";
const DRIVES: usize = 6;

#[test]
#[ignore = "long: use tests/run"]
fn a_store_of_the_first_release_is_brought_along_whole_and_grows() {
    let mut server = Server::prepare("cluster-brought").on_postgres();
    let released = Released::unpack(&server.data());
    server = server.around_its_drives(DRIVES).with_config(CONFIG);
    let address = server.cluster().process("n1").listen.to_string();
    let url = server.variable("HOLDFAST_METADATA_URL");
    let to = ["move", "--into", &url, "--node", "n1", "--zone", "a"];
    let said = server.metadata_offline(&[&to[..], &["--address", &address, "--json"]].concat());
    let said: serde_json::Value = serde_json::from_str(&said).unwrap();
    let drives = said["node"]["drives"].as_array().unwrap();
    assert_eq!(drives.len(), DRIVES, "{said:#}");
    assert_eq!(drives[0].as_str(), server.drive(1).to_str());

    server.restart();
    released.compare(&server.client());
    let body = vec![7; 3 << 20];
    server.client().put("plain", Released::NEW, &body);
    server
        .verify_live(&["--deep"])
        .assert_whole("in the cluster");

    // Another machine takes over a drive of the first.
    server.cluster().add_node("n3");
    let what = "the new node's drives are used";
    server.wait_until(what, DEADLINE, Server::is_ready);
    let old = server.drive(1);
    let old = old.to_str().unwrap();
    server.admin_does(&["drive", "drain", old]);
    server.wait_until("the old drive is empty", DEADLINE, |server| {
        server.admin(&["drive", "remove", old]).status.success()
    });
    released.compare(&server.client());
    assert!(server.client().get("plain", Released::NEW).body == body);
    server.finish_and_verify(DEADLINE);
}
