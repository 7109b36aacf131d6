//! Measures the database traffic of an idle cluster.

use std::thread;
use std::time::{Duration, Instant};

use crate::support::client::Call;
use crate::support::server::Server;

/// For two gateways and two workers.
const MOST_MESSAGES_A_MINUTE: u64 = 2200;
/// Two heartbeats of each process.
const WINDOW: Duration = Duration::from_secs(10);
/// The first windows include the work that the writes left, and new connections preparing their statements.
const WINDOWS: usize = 9;

#[test]
#[ignore = "long: use tests/run"]
fn an_idle_cluster_sends_few_messages_to_its_database() {
    let server = Server::prepare("idle").in_cluster().with_links();
    let mut server = server.with_config("[storage_node]\nreserve_bytes = 0\n");
    server.restart();
    // Garbage and an upload that are not due must not keep their workers polling.
    let client = server.client();
    client.create_bucket("films");
    client.put("films", "film", &[1; 100_000]);
    client.put("films", "film", &[2; 100_000]);
    client.expect(200, &Call::object("POST", "films", "open").flag("uploads"));

    let link = server.cluster().database_link();
    let is_quiet = (0..WINDOWS).any(|_| {
        let (began, before) = (Instant::now(), link.round_trips());
        thread::sleep(WINDOW);
        let rate = (link.round_trips() - before) * 60 / began.elapsed().as_secs();
        println!("{rate} messages a minute");
        rate <= MOST_MESSAGES_A_MINUTE
    });
    assert!(
        is_quiet,
        "always above {MOST_MESSAGES_A_MINUTE} messages a minute"
    );
}
