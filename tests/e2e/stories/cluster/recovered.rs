//! A cluster loses its database and all standbys. The last backup is recovered from the nodes'
//! drives.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use serde_json::Value;

use super::{DEADLINE, start};
use crate::support::client::Call;
use crate::support::cluster::Role;
use crate::support::random::Random;
use crate::support::server::{Server, binary};

const BUCKET: &str = "films";
const BACKUPS: &str = "backups";

/// Runs `recover-backup` against the nodes, as the worker.
fn recover(server: &mut Server, nodes: &[String], words: &[&str]) -> Value {
    let cluster = server.cluster();
    let config = cluster.process("w1").config();
    let worker = config.with_file_name("recover.toml");
    let data = config.with_file_name("data");
    fs::write(&worker, format!("[cluster]\ndata = {data:?}\n")).unwrap();
    let output = Command::new(binary())
        .args(["admin", "metadata", "recover-backup", "--json", "--config"])
        .arg(worker)
        .args(nodes)
        .args(words)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{words:?}: {said}");
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
#[ignore = "long: use tests/run"]
fn f57_a_cluster_whose_database_is_lost_comes_back_from_its_drives() {
    let mut server = start("cluster-recovered");
    let client = server.client();
    for bucket in [BUCKET, BACKUPS] {
        client.create_bucket(bucket);
    }
    let rule = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
        <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
        </ServerSideEncryptionConfiguration>";
    let call = Call::new("PUT", &format!("/{BACKUPS}")).flag("encryption");
    client.expect(200, &call.body(rule.as_bytes()));
    let mut random = Random::new(7);
    let bodies = [1, 70_000, 900_000, 5_000_000].map(|len| random.bytes(len));
    let known: BTreeMap<String, &Vec<u8>> = (0..)
        .map(|number| format!("known/{number}"))
        .zip(&bodies)
        .collect();
    for (key, body) in &known {
        client.put(BUCKET, key, body);
    }
    let taken = server.admin_json(&["metadata", "backup", "--to-bucket", BACKUPS]);
    client.put(BUCKET, "newer", &bodies[1]);
    let verified = server.verify_live(&[]);
    verified.assert_whole("before the loss");

    for process in &mut server.cluster().processes {
        if process.role != Role::Node {
            process.kill();
        }
    }
    // Replace the database with an empty one, and take one node offline too.
    server = server.on_postgres();
    server.cluster().process("n2").kill();
    let nodes = server.cluster().all(Role::Node);
    let nodes: Vec<String> = nodes
        .map(|node| format!("--node={}={}", node.name, node.listen))
        .collect();
    let listed = recover(&mut server, &nodes, &[]);
    assert_eq!(listed["backups"][0], taken, "{listed:#}");
    let file = server.data().with_file_name("recovered.image");
    let file = file.to_str().unwrap().to_owned();
    let described = server.cluster().describe("");
    let described = format!("--cluster-file={}", described.display());
    recover(
        &mut server,
        &[described],
        &["--to", &file, "--id", taken["id"].as_str().unwrap()],
    );
    assert_eq!(
        taken["bytes"].as_u64(),
        Some(fs::metadata(&file).unwrap().len())
    );
    let url = server.variable("HOLDFAST_METADATA_URL");
    server.metadata_offline(&["restore", &file, "--into", &url]);
    assert!(!server.data().exists(), "a cluster has no data folder");

    server.restart();
    for (key, body) in &known {
        assert!(server.client().get(BUCKET, key).body == **body, "{key}");
    }
    assert_eq!(server.client().get(BUCKET, "newer").code(), "NoSuchKey");
    let refused = server.admin_refuses(&["metadata", "reconcile", "--confirm"]);
    assert!(refused.contains("reconcile` first"), "{refused}");
    let compared = server.admin_json(&["metadata", "reconcile"]);
    assert!(
        compared["looked"]["unreconciled"].as_u64() > Some(0),
        "{compared:#}"
    );
    server.admin_does(&["metadata", "reconcile", "--confirm"]);
    server.client().put(BUCKET, "later", &bodies[2]);
    server.finish_and_verify(DEADLINE);
}
