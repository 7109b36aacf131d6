//! A fault that no specific finding covers. It lasts longer than those of the seeded stories, and
//! the settings are the defaults.

use std::time::Instant;

use super::{DEADLINE, start};
use crate::support::client::Call;
use crate::support::server::postgres;
use crate::support::verdict::VerdictWatch;

#[test]
#[ignore = "long: use tests/run"]
fn writes_that_fail_for_an_unknown_reason_make_the_verdict_critical() {
    let mut server = start("unexplained");
    let client = server.client_of("g2");
    client.create_bucket("films");
    let url = server.variable("HOLDFAST_METADATA_URL");
    let sql = |text: &str| assert!(postgres().run("psql", &["-qd", &url, "-c", text]));
    let verdict = VerdictWatch::of(&mut server);

    sql("ALTER TABLE versions ADD CONSTRAINT mistake CHECK (size < 0)");
    let (began, put) = (
        Instant::now(),
        Call::object("PUT", "films", "film").body(b"film"),
    );
    server.wait_until("the verdict is critical", DEADLINE, |server| {
        assert_eq!(client.send(&put).status, 500);
        server.admin_json(&["status"])["verdict"] == "critical"
    });
    let text = server.admin_does(&["status"]);
    println!("after {:.0?}: {text}", began.elapsed());
    let cause = server.admin_json(&["status"])["findings"][0]["cause"].to_string();
    let gateway = format!(":{} (", server.cluster().process("g2").admin.port());
    assert!(cause.contains("at one of two gateways"), "{cause}");
    for part in ["writes have failed", "InternalError", "mistake", &gateway] {
        assert!(cause.contains(part), "{cause}");
    }

    sql("ALTER TABLE versions DROP CONSTRAINT mistake");
    server.wait_until("writes are said to work", DEADLINE, |server| {
        client.expect(200, &put);
        server.admin_json(&["status"])["verdict"] != "critical"
    });
    verdict.end();
    server.finish_and_verify(DEADLINE);
}
