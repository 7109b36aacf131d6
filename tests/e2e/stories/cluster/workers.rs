//! If either of two workers dies or freezes, the other takes over all work, and each gateway still
//! serves admin requests.

use serde_json::Value;

use super::{DEADLINE, mend, seeds, start};
use crate::support::admin;
use crate::support::cluster::Role;
use crate::support::drives::damage;
use crate::support::findings::await_findings;
use crate::support::lab::{eventually, try_admin};
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::verdict::VerdictWatch;

/// Checks that each gateway serves admin requests.
fn assert_answered(server: &mut Server, when: &str) {
    for gateway in server.cluster().all(Role::Gateway) {
        let said = admin::run(gateway.admin, &["status"]);
        assert!(said.status.success(), "{when}, {}: {said:?}", gateway.name);
    }
}

/// Waits until the worker `name` holds the leases of all background tasks.
fn await_leases(server: &mut Server, name: &str) {
    let worker = server.cluster().process(name).admin;
    server.wait_until(&format!("{name} does all"), DEADLINE, |_| {
        let said = admin::run(worker, &["worker", "list", "--json"]);
        let said: Value = serde_json::from_slice(&said.stdout).expect("it says JSON");
        let workers = said["workers"].as_array().expect("it is a list").iter();
        let leases: Vec<&Value> = workers.map(|it| &it["lease"]).collect();
        let mut leases = leases.into_iter().filter(|it| !it.is_null()).peekable();
        leases.peek().is_some() && leases.all(|it| it["here"] == true)
    });
}

/// Waits until each gateway reports webhook deliveries and repair, whichever worker it prefers for
/// other requests.
fn await_leased_status(server: &mut Server) {
    for gateway in server.cluster().all(Role::Gateway) {
        eventually("the delivery is reported", || {
            let list = try_admin(gateway.admin, &["webhook", "list"])?;
            let is_known = list["webhooks"][0]["delivery"]["backlog"] == 0;
            is_known.then_some(()).ok_or(list.to_string())
        });
        eventually("the repair is reported", || {
            let repair = try_admin(gateway.admin, &["repair", "status"])?;
            let is_known = repair["state"] != "standby" && repair["as_of_ms"].as_u64() > Some(0);
            is_known.then_some(()).ok_or(repair.to_string())
        });
    }
}

/// Corrupts fragments on a node. The remaining worker must detect and repair them.
fn rot_and_mend(server: &mut Server, random: &mut Random) {
    let drive = server.cluster().process("n4").drive(1);
    assert!(damage(&drive, random) > 0, "there is something in it");
    mend(server);
}

/// Checks that the status names the dead worker, and that a gateway still reports a status when
/// both are down.
fn assert_reported(server: &mut Server, dead: &str, other: &str) {
    let status = await_findings(server.admin, &["process-offline"]);
    let cause = status["findings"][0]["cause"].to_string();
    let address = server.cluster().process(dead).admin;
    assert!(
        cause.contains("the worker ") && cause.contains(&format!("http://{address}")),
        "{cause}"
    );

    server.cluster().process(other).signal("STOP");
    let gateway = server.cluster().process("g1").admin;
    let output = admin::run(gateway, &["status"]);
    // Keys can be created and revoked without any worker.
    let revoked = try_admin(gateway, &["key", "create"]).and_then(|key| {
        let key = key["access_key"].as_str().expect("it has a name");
        try_admin(gateway, &["key", "delete", key])
    });
    server.cluster().process(other).signal("CONT");
    revoked.unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(
        text.starts_with("CRITICAL") && text.contains(&address.to_string()),
        "{text}"
    );
}

#[test]
#[ignore = "long: use tests/run"]
fn either_worker_dies_or_stands_still_and_the_other_does_its_work() {
    let seed = seeds().start;
    let mut random = Random::new(seed);
    let mut server = start("workers");
    let client = server.client();
    client.create_bucket("films");
    for number in 0..20 {
        let body = random.bytes(300_000);
        client.put("films", &format!("film {number}"), &body);
    }

    let verdict = VerdictWatch::of(&mut server);
    // No bucket sends events to it.
    let url = "http://127.0.0.1:9/hook";
    server.admin_does(&[
        "webhook",
        "create",
        "hook",
        "--url",
        url,
        "--allow-loopback",
    ]);

    // Freeze each in turn, to include the one that was seen last and would be queried first.
    for name in ["w1", "w2"] {
        server.cluster().process(name).signal("STOP");
        assert_answered(&mut server, &format!("{name} stands still"));
        server.cluster().process(name).signal("CONT");
    }

    let (first, second) = match seed % 2 {
        0 => ("w1", "w2"),
        _ => ("w2", "w1"),
    };
    server.cluster().process(first).kill();
    assert_answered(&mut server, &format!("{first} is dead"));
    await_leases(&mut server, second);
    rot_and_mend(&mut server, &mut random);
    assert_reported(&mut server, first, second);

    server.cluster().process(first).restart();
    await_findings(server.admin, &[]);
    await_leased_status(&mut server);
    server.cluster().process(second).signal("STOP");
    await_leases(&mut server, first);
    rot_and_mend(&mut server, &mut random);
    server.cluster().process(second).signal("CONT");
    assert_answered(&mut server, "both work");
    await_leased_status(&mut server);
    let former = server.cluster().process(second).admin;
    eventually("the former holder names the new one", || {
        let list = try_admin(former, &["webhook", "list"])?;
        let is_right =
            list["webhooks"][0]["delivery"].is_null() && list["delivered_by"].is_string();
        is_right.then_some(()).ok_or(list.to_string())
    });
    verdict.end();
    server.finish_and_verify(DEADLINE);
}
