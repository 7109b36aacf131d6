//! Runs the real binary with a clock that is temporarily wrong. Nothing may expire because of the
//! wrong time.

use std::process::Command;
use std::time::Duration;

use crate::support::client::{Call, Client};
use crate::support::clock::{ClockLibrary, FakeClock};
use crate::support::server::{ACCESS_KEY, SECRET_KEY, Server, binary};
use crate::support::xml::Element;

const BUCKET: &str = "kept-a-year";
const DEADLINE: Duration = Duration::from_secs(60);
/// Long enough for every worker that deletes data to have run.
const SIX_SECONDS: Duration = Duration::from_secs(6);
/// 400 days, in minutes.
const AHEAD: i64 = 400 * 24 * 60;
const EXPIRED_ONE: &str = "holdfast_lifecycle_actions_total{action=\"expire\"} 1\n";
const QUICK: &str = "[worker]\ngarbage_grace_seconds = 1\n";
const A_YEAR: &str = "<LifecycleConfiguration><Rule><ID>year</ID><Status>Enabled</Status>\
    <Filter><Prefix></Prefix></Filter><Expiration><Days>365</Days></Expiration></Rule>\
    </LifecycleConfiguration>";

/// A server with its own adjustable clock.
struct Shifted {
    server: Server,
    clock: FakeClock,
}

impl Shifted {
    fn start(name: &str, library: &ClockLibrary) -> Self {
        let server = Server::prepare(name).with_config(QUICK);
        let clock = FakeClock::new(library, server.data().with_file_name("shift"));
        let environment = clock.environment().into_iter();
        let mut server = environment.fold(server, |server, (name, value)| {
            server.with_environment(name, &value)
        });
        server.restart();
        Self { server, clock }
    }

    /// `holdfast admin clock ...` on a machine with the same clock.
    fn admin_clock(&self, flags: &[&str]) -> String {
        let output = Command::new(binary())
            .args(["admin", "clock"])
            .args(flags)
            .args(["--endpoint", &format!("http://{}", self.server.admin)])
            .env("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
            .env("HOLDFAST_SECRET_KEY", SECRET_KEY)
            .envs(self.clock.environment())
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{said}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn is_trusted(&self) -> bool {
        self.server.metric("holdfast_clock_trusted") == 1
    }
}

/// Creates an object that a lifecycle rule expires after a year, and an open multipart upload.
fn fill(client: &Client) -> String {
    client.create_bucket(BUCKET);
    let rules = Call::new("PUT", &format!("/{BUCKET}"))
        .flag("lifecycle")
        .body(A_YEAR.as_bytes());
    client.expect(200, &rules);
    client.put(BUCKET, "object", b"kept for a year");
    let begin = Call::object("POST", BUCKET, "upload").flag("uploads");
    let begun = client.expect(200, &begin);
    let upload = Element::parse(&begun.body).text_of("UploadId").to_owned();
    client.expect(200, &part(&upload));
    upload
}

fn part(upload: &str) -> Call {
    Call::object("PUT", BUCKET, "upload")
        .query("partNumber", "1")
        .query("uploadId", upload)
        .body(b"a part")
}

fn assert_all_there(client: &Client, upload: &str) {
    let answer = client.get(BUCKET, "object");
    assert_eq!(answer.status, 200, "{}", answer.shown());
    assert_eq!(answer.body, b"kept for a year");
    let list = Call::object("GET", BUCKET, "upload").query("uploadId", upload);
    let parts = Element::parse(&client.expect(200, &list).body);
    assert_eq!(parts.all("Part").count(), 1, "the upload is open");
}

#[test]
#[ignore = "long: use tests/run"]
fn f27_a_clock_that_jumps_while_it_serves_deletes_nothing() {
    let library = ClockLibrary::build();
    let mut shifted = Shifted::start("clock-jumps", &library);
    let client = shifted.server.client();
    let upload = fill(&client);
    assert!(shifted.is_trusted());

    shifted.clock.shift_minutes(AHEAD);
    assert!(!shifted.is_trusted(), "it is seen at once");
    std::thread::sleep(SIX_SECONDS);
    let said = shifted.admin_clock(&[]);
    assert!(said.contains("the clock is not trusted"), "{said}");
    shifted.clock.shift_minutes(0);
    assert!(shifted.is_trusted(), "it is right again");
    assert_all_there(&client, &upload);
    assert!(
        shifted.server.log().contains("THE CLOCK IS NOT TRUSTED"),
        "{}",
        shifted.server.log_end()
    );

    // Once an operator confirms the new time, it takes effect.
    shifted.clock.shift_minutes(AHEAD);
    let said = shifted.admin_clock(&["--confirm"]);
    assert!(said.contains("the clock is trusted"), "{said}");
    shifted
        .server
        .wait_until("it is a year old", DEADLINE, |server| {
            let page = server.admin_get("/metrics").unwrap().body;
            String::from_utf8(page).unwrap().contains(EXPIRED_ONE)
        });
}

#[test]
#[ignore = "long: use tests/run"]
fn six_seconds_of_a_start_at_another_time_delete_nothing() {
    let library = ClockLibrary::build();
    let mut shifted = Shifted::start("clock-ahead", &library);
    let client = shifted.server.client();
    let upload = fill(&client);
    for by in [AHEAD, -AHEAD] {
        shifted.server.kill();
        shifted.clock.shift_minutes(by);
        shifted.server.restart();
        assert!(!shifted.is_trusted(), "{by}");
        std::thread::sleep(SIX_SECONDS);
        shifted.server.kill();
        shifted.clock.shift_minutes(0);
        shifted.server.restart();
        assert!(shifted.is_trusted(), "after {by}");
        assert_all_there(&client, &upload);
    }
    shifted.server.finish_and_verify(DEADLINE);
}
