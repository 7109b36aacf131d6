//! Tests stopping a machine with a database server. m1 has the leader, and m4 has no server.

use holdfast_metadata::ConnectFailure;

use super::{Facts, machines, refused, standby};

/// A name, a change of the facts, the nodes that stop, and substrings of the obstacles and of the
/// warnings. An empty string expects none.
type Case = (
    &'static str,
    fn(&mut Facts),
    &'static [&'static str],
    [&'static str; 2],
);

fn monitor(facts: &mut Facts, reports: [&str; 3]) {
    for (server, report) in facts.servers().iter_mut().zip(reports) {
        server.monitor_report = Some(report.to_owned());
    }
}

fn lose_m2(facts: &mut Facts) {
    monitor(facts, ["etcd=2/3 patroni=ok", "", "etcd=2/3 patroni=ok"]);
    facts.servers()[1].state = refused();
}

#[test]
#[rustfmt::skip]
fn a_stop_is_refused_only_if_waiting_can_help() {
    let cases: &[Case] = &[
        ("standby", |_| {}, &["m2"], ["", ""]),
        ("leader", |it| monitor(it, ["etcd=3/3 patroni=ok"; 3]), &["m1"], ["", "wait for the failover"]),
        ("leader without monitors", |_| {}, &["m1"], ["", "move the leader first"]),
        ("leader, m2 is down", lose_m2, &["m1"], ["database server db2 is offline", ""]),
        ("standby, m2 is down", lose_m2, &["m3"], ["etcd has 2 of its 3", ""]),
        ("m2 itself", lose_m2, &["m2"], ["", ""]),
        ("no server there", lose_m2, &["m4"], ["", ""]),
        ("only etcd is down", |it| monitor(it, ["etcd=2/3 patroni=ok"; 3]), &["m3"], ["etcd has 2 of its 3", ""]),
        ("changed password", |it| (0..3).for_each(|server| it.refuse(server, ConnectFailure::Password)), &["m3"], ["db3 can't be checked", ""]),
        ("silent leader", |it| it.servers()[0].state = refused(), &["m2"], ["no leader responds", ""]),
        ("the only synchronous one", |it| it.vitals().standby_names = "db2".to_owned(), &["m2"], ["", "writes stop until db2"]),
        ("an asynchronous one", |it| it.vitals().standby_names = "DB2".to_owned(), &["m3"], ["", ""]),
        ("Patroni has unlisted m2", |it| { lose_m2(it); it.vitals().standby_names = "db3".to_owned(); }, &["m3"], ["db2 is offline", ""]),
        ("catching up", |it| it.servers()[1].state = standby(1 << 29, true), &["m3"], ["db2 is still catching up", ""]),
        ("paused", |it| monitor(it, ["etcd=3/3 patroni=paused"; 3]), &["m1"], ["Patroni is paused", ""]),
        ("no Patroni", |it| monitor(it, ["patroni=ok", "patroni=down", "patroni=down"]), &["m1"], ["does not respond", ""]),
        ("two at once", |it| monitor(it, ["etcd=3/3 patroni=ok"; 3]), &["m2", "m3"], ["", "too few servers to do without db2, db3"]),
        ("two servers", |it| drop(it.database.as_mut().unwrap().servers.pop()), &["m2"], ["", "writes stop"]),
        ("storage pod", |it| {
            lose_m2(it);
            it.servers().iter_mut().for_each(|it| it.address = format!("{}.store-db:5432", it.name));
        }, &["m1"], ["", ""]),
    ];
    for (name, change, nodes, expected) in cases {
        let mut facts = machines();
        change(&mut facts);
        let stop = facts.database_stop(&nodes.iter().copied().collect());
        for (found, part) in [&stop.obstacles, &stop.warnings].into_iter().zip(expected) {
            let is_right = found.is_empty() == part.is_empty() && found.join("; ").contains(part);
            assert!(is_right, "{name}: {stop:?}");
        }
    }
}
