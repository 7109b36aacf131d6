//! Checks that the first finding of the status names the broken component. Each fault lasts until
//! it does, unlike the short faults of the seeded stories.

use super::CONFIG;
use crate::support::cluster::Process;
use crate::support::drives::empty;
use crate::support::findings::{await_findings, await_first_finding};
use crate::support::links::Cut;
use crate::support::server::Server;

#[test]
#[ignore = "long: use tests/run"]
fn the_first_finding_names_the_part_that_was_broken() {
    let server = Server::prepare("first-finding").in_cluster().with_links();
    let mut server = server.with_config(CONFIG);
    server.restart();
    let cluster = server.cluster();
    let [g1, g2, w1, w2] = ["g1", "g2", "w1", "w2"].map(|it| cluster.process(it).admin);
    await_findings(g2, &[]);

    cluster.process("n1").signal("STOP");
    await_first_finding(g2, "node-offline", "node n1");
    cluster.process("n1").signal("CONT");

    cluster.zone("b").for_each(Process::kill);
    await_first_finding(g2, "zone-offline", "zone b");
    cluster.zone("b").for_each(Process::restart);

    // The worker that responds sees the zone as offline.
    cluster.cut_from_zone("w1", "c", Cut::Answers);
    for endpoint in [w1, w2] {
        await_first_finding(endpoint, "process-cut-off", &w1.to_string());
    }
    cluster.heal();
    await_findings(w1, &[]);

    cluster.cut_from_zone("g1", "a", Cut::Everything);
    await_first_finding(g2, "process-cut-off", &g1.to_string());
    cluster.heal();

    cluster.cut_from_database("g1", Cut::Everything);
    await_first_finding(g2, "process-offline", &format!("{g1}) runs, but"));
    cluster.heal();
    await_findings(g2, &[]);

    for _ in 0..3 {
        cluster.process("g1").kill();
        cluster.process("g1").restart();
    }
    await_first_finding(g2, "process-restarting", "restarted 3 times");
    assert!(cluster.process("g1").stop());
    cluster.process("g1").restart();

    let drive = cluster.process("n3").drive(1);
    empty(&drive);
    await_first_finding(g2, "drive-offline", &drive.display().to_string());
}
