//! Tests the findings about failing requests, the shared address and clocks.

use holdfast_metadata::cluster::{ProcessRole, RequestFailure, ServiceReport};

use super::{Facts, NOW_MS, check, cluster, refused};

/// Returns a process's report. Process 0 is the gateway, and 1 and 2 are workers.
fn report(facts: &mut Facts, process: usize) -> &mut ServiceReport {
    &mut facts.rows().processes[process].process.service
}

fn of_clients() -> RequestFailure {
    RequestFailure {
        is_probe: false,
        seconds: 60,
        percent: 93,
        error: "InternalError".to_owned(),
        cause: "disk full".to_owned(),
    }
}

fn of_probes() -> RequestFailure {
    RequestFailure {
        is_probe: true,
        ..of_clients()
    }
}

/// Sets each process's clock ahead of the database's by the given number of minutes.
fn set_clocks(facts: &mut Facts, minutes: &[i64]) {
    for (process, minutes) in minutes.iter().enumerate() {
        report(facts, process).clock_ms = NOW_MS.checked_add_signed(minutes * 60_000);
    }
}

#[test]
#[rustfmt::skip]
fn failing_requests() {
    check(cluster, &[
        ("unknown cause", |it| report(it, 0).writes = Some(of_clients()),
         &["critical writes-failing"], &["on g1 (93 % of requests)", "InternalError (disk full)"]),
        ("no clients", |it| report(it, 0).reads = Some(of_probes()), &["critical reads-failing"], &["of probes"]),
        ("out of the balancer", |it| { report(it, 0).reads = Some(of_probes()); report(it, 0).has_left_balancer = true; },
         &["warning reads-failing"], &[]),
        ("known cause", |it| {
            report(it, 0).writes = Some(of_probes());
            it.servers()[0].state = refused();
            it.read_error = Some("no leader".to_owned());
            it.direct_reports = [(String::new(), (it.region.clone(), report(it, 0).clone()))].into();
            it.records = Err("timeout".to_owned());
        }, &["critical no-database-leader"], &[]),
        ("address", |it| report(it, 0).address = Some(of_probes()), &["critical address-unreachable"], &["keepalived"]),
        ("address from one of three", |it| {
            report(it, 0).address = Some(of_probes());
            for (process, host) in [(3, "g2"), (4, "g3")] {
                it.add_process(ProcessRole::Gateway, "east", host, 0);
                report(it, process).reaches_address = true;
            }
        }, &["warning address-unreachable"], &[]),
    ]);
}

#[test]
#[rustfmt::skip]
fn skewed_clocks() {
    check(cluster, &[
        ("gateway", |it| set_clocks(it, &[20, 0, 0]), &["critical clock-skewed"], &["on g1", "20 min ahead of most"]),
        ("with the database", |it| set_clocks(it, &[0, -20, -20]), &["critical clock-skewed"], &["on g1", "20 min ahead of most"]),
        ("slightly", |it| set_clocks(it, &[-3, 0, 0]), &["warning clock-skewed"], &["3 min behind"]),
        ("worker", |it| set_clocks(it, &[0, 20, 0]), &["warning clock-skewed"], &["on w1"]),
        ("no majority", |it| set_clocks(it, &[20, 0]), &["critical clock-skewed"], &["either clock"]),
    ]);
}
