//! The checks that Kubernetes and operators use to decide whether a node is intact and whether it
//! may stop.

use std::fs;

use serde_json::json;

use super::{DEADLINE, start};
use crate::support::cluster::Process;
use crate::support::drives::empty;
use crate::support::http;
use crate::support::links::Cut;
use crate::support::random::Random;
use crate::support::server::Server;

const NODES: [&str; 6] = ["n1", "n2", "n3", "n4", "n5", "n6"];

fn node<'a>(server: &'a Server, name: &str) -> &'a Process {
    let mut nodes = server.processes();
    nodes.find(|it| it.name == name).unwrap()
}

fn passes(server: &Server, name: &str, path: &str) -> bool {
    http::get(node(server, name).listen, path).is_ok_and(|it| it.status == 200)
}

fn is_intact(server: &Server, name: &str) -> bool {
    passes(server, name, "/health?whole")
}

fn await_intact(server: &mut Server) {
    server.wait_until("all nodes are whole", DEADLINE, |server| {
        NODES.map(|it| is_intact(server, it)) == [true; 6]
    });
}

/// Waits until the node reports that it is not intact because of `problem`.
fn await_problem(server: &mut Server, name: &str, problem: &str) {
    server.wait_until(problem, DEADLINE, |server| {
        !is_intact(server, name) && node(server, name).log().contains(problem)
    });
    assert!(passes(server, name, "/health"));
}

fn refusal(server: &Server, nodes: &[&str]) -> String {
    server.admin_refuses(&[&["node", "may-stop"], nodes].concat())
}

#[test]
#[ignore = "long: use tests/run"]
fn an_empty_volume_replaces_its_drive_and_the_next_node_waits_for_the_repair() {
    let mut server = start("readiness");
    server.admin_does(&[
        "policy",
        "update",
        "default",
        "--copies",
        "2",
        "--protect",
        "node",
    ]);
    let (client, body) = (server.client(), Random::new(1).bytes(1000));
    client.create_bucket("films");
    let keys = Vec::from_iter((0..90).map(|it| it.to_string()));
    for key in &keys {
        client.put("films", key, &body);
    }
    await_intact(&mut server);
    let answer = server.admin_json(&["node", "may-stop", "n1"]);
    assert_eq!(answer, json!({"may_stop": true, "reasons": []}));
    assert!(refusal(&server, &["n7"]).contains("there is no node n7"));
    assert!(refusal(&server, &NODES[1..]).contains("would become unreadable"));

    server.admin_does(&["repair", "pause"]);
    let node = server.cluster().process("n1");
    node.kill();
    node.drives().iter().for_each(|it| empty(it));
    node.restart();
    await_problem(&mut server, "n1", "is missing");
    let node = server.cluster().process("n1");
    node.set_variable("HOLDFAST_REPLACE_EMPTY_DRIVES", "true");
    node.kill();
    node.restart();
    await_problem(&mut server, "n1", "are still to be rebuilt");
    let others = &NODES[2..];
    server.wait_until("the others are whole", DEADLINE, |server| {
        others.iter().all(|it| is_intact(server, it))
    });
    let needed = others
        .iter()
        .map(|it| server.admin(&["node", "may-stop", it]));
    assert!(Vec::from_iter(needed).iter().any(|it| !it.status.success()));

    server.admin_does(&["repair", "resume"]);
    await_intact(&mut server);
    for name in others {
        server.admin_does(&["node", "may-stop", name, "--wait"]);
    }
    server.cluster().process("n3").kill();
    server.admin_does(&["node", "may-stop", "n3", "--wait"]);
    for key in &keys {
        assert_eq!(client.get("films", key).body, body, "{key}");
    }
}

/// Restarts the nodes with their drives' folders exchanged for others, which are empty at first.
fn swap_volumes(server: &mut Server, names: &[&str]) {
    for name in names {
        let node = server.cluster().process(name);
        node.kill();
        for drive in node.drives() {
            let [other, aside] = ["other", "aside"].map(|it| drive.with_extension(it));
            fs::create_dir_all(&other).unwrap();
            for (from, to) in [(drive, &aside), (&other, drive), (&aside, &other)] {
                fs::rename(from, to).unwrap();
            }
        }
        node.set_variable("HOLDFAST_REPLACE_EMPTY_DRIVES", "true");
    }
    for name in names {
        server.cluster().process(name).restart();
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn an_unmounted_disk_is_kept_if_it_is_needed_and_otherwise_takes_its_place_again() {
    let mut server = start("unmounted");
    let (client, body) = (server.client(), Random::new(1).bytes(1000));
    client.create_bucket("films");
    let keys = Vec::from_iter((0..90).map(|it| it.to_string()));
    for key in &keys {
        client.put("films", key, &body);
    }
    swap_volumes(&mut server, &NODES);
    await_problem(&mut server, "n1", "can't be read without drive");
    assert!(NODES.iter().all(|it| !is_intact(&server, it)));
    for names in [&NODES[..], &["n1"], &["n1"]] {
        swap_volumes(&mut server, names);
        await_intact(&mut server);
    }
    for key in &keys {
        assert_eq!(client.get("films", key).body, body, "{key}");
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_node_that_one_gateway_does_not_reach_is_not_whole_and_does_not_count() {
    let mut server = Server::prepare("unreached").in_cluster().with_links();
    server.restart();
    server.admin_does(&[
        "policy",
        "update",
        "default",
        "--copies",
        "3",
        "--protect",
        "zone",
    ]);
    await_intact(&mut server);
    server.admin_does(&["node", "may-stop", "n3", "n4"]);
    server.cluster().cut_from_zone("g2", "a", Cut::Everything);
    await_problem(&mut server, "n1", "has not confirmed that it reaches it");
    let said = refusal(&server, &["n3", "n4"]);
    assert!(
        said.contains("writes of policy default would fail") && said.contains("reaches node n1"),
        "{said}"
    );
    server.cluster().heal();
    await_intact(&mut server);
    for worker in ["w1", "w2"] {
        server.cluster().cut_from_zone(worker, "a", Cut::Everything);
    }
    server.wait_until("the worker does not judge", DEADLINE, |server| {
        let said = server.admin(&["node", "may-stop", "n1", "--json"]);
        String::from_utf8_lossy(&said.stdout).contains("but this worker does not")
    });
    server.cluster().heal();
    await_intact(&mut server);

    // A power cut.
    server.kill();
    for name in NODES {
        server.cluster().process(name).restart();
    }
    assert!(!is_intact(&server, "n1"));
    server.restart();
    await_intact(&mut server);
}
