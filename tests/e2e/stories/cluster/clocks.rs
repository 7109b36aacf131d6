//! Clock jumps in a cluster in which each process and the database has its own clock.

use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::load::Load;
use super::{CONFIG, DEADLINE, seeds};
use crate::support::client::{Call, Client};
use crate::support::clock::{ClockLibrary, FakeClock};
use crate::support::cluster::{Cluster, Role};
use crate::support::digest::md5_base64;
use crate::support::postgres::{self, new_folder};
use crate::support::server::{ACCESS_KEY, SECRET_KEY, Server};
use crate::support::verdict::VerdictWatch;
use crate::support::xml::Element;

/// The clock offsets in minutes.
const SHIFTS: [i64; 5] = [0, 7, 60, -7, -60];
/// The clock skew in minutes that S3 allows for signed requests.
const ALLOWED: u64 = 15;

const RULED: &str = "ruled";
const LOCKED: &str = "locked";
/// The length of a lifecycle day in seconds, so a one-day rule applies within half an hour.
const DAY: &str = "900";
const HALF_AN_HOUR: Duration = Duration::from_secs(1800);

/// Returns a process's clock offset in minutes. The offsets rotate with each round.
fn minutes_of(process: usize, round: usize) -> i64 {
    SHIFTS[(process + round) % SHIFTS.len()]
}

/// Data that must be kept for half an hour.
struct RetainedData {
    upload: String,
    /// The id of a version under a COMPLIANCE lock.
    locked: String,
    /// The ids of the versions of one key, in the order in which they were written.
    versions: Vec<String>,
}

impl RetainedData {
    fn new(client: &Client) -> Self {
        client.create_bucket(RULED);
        set_rules(client, "first");
        client.put(RULED, "object", b"kept by a rule");
        let begin = Call::object("POST", RULED, "upload").flag("uploads");
        let begun = Element::parse(&client.expect(200, &begin).body);
        let upload = begun.text_of("UploadId").to_owned();
        let part = part_of(&upload, "PUT").query("partNumber", "1");
        client.expect(200, &part.body(b"a part"));

        let bucket = Call::new("PUT", &format!("/{LOCKED}"));
        client.expect(
            200,
            &bucket.header("x-amz-bucket-object-lock-enabled", "true"),
        );
        let until = (OffsetDateTime::now_utc() + HALF_AN_HOUR).replace_nanosecond(0);
        let until = until.unwrap().format(&Rfc3339).unwrap();
        let put = Call::object("PUT", LOCKED, "object").body(b"kept by a lock");
        let put = put.header("content-md5", &md5_base64(b"kept by a lock"));
        let put = put.header("x-amz-object-lock-mode", "COMPLIANCE");
        let put = put.header("x-amz-object-lock-retain-until-date", &until);
        let locked = version_of(client, &put);
        Self {
            upload,
            locked,
            versions: Vec::new(),
        }
    }

    /// Checks that all of the data is unchanged.
    fn check(&self, client: &Client, when: &str) {
        assert_eq!(
            client.get(RULED, "object").body,
            b"kept by a rule",
            "{when}"
        );
        let parts = client.expect(200, &part_of(&self.upload, "GET"));
        assert_eq!(Element::parse(&parts.body).all("Part").count(), 1, "{when}");
        let delete = Call::object("DELETE", LOCKED, "object").query("versionId", &self.locked);
        assert_eq!(client.send(&delete).code(), "AccessDenied", "{when}");
    }

    /// Writes another version of a key.
    fn add_version(&mut self, client: &Client) {
        let put = Call::object("PUT", LOCKED, "versions");
        self.versions.push(version_of(client, &put));
    }

    /// Checks that the versions are listed newest first, and that their timestamps have the same
    /// order.
    fn check_order(&self, client: &Client) {
        let list = Call::new("GET", &format!("/{LOCKED}")).flag("versions");
        let listed = Element::parse(&client.expect(200, &list.query("prefix", "versions")).body);
        let listed: Vec<&Element> = listed.all("Version").collect();
        let ids: Vec<&str> = listed.iter().map(|it| it.text_of("VersionId")).collect();
        let written: Vec<&str> = self.versions.iter().rev().map(String::as_str).collect();
        assert_eq!(ids, written);
        let times = listed.iter().map(|it| it.text_of("LastModified"));
        assert!(times.is_sorted_by(|newer, older| newer >= older));
    }
}

fn part_of(upload: &str, method: &str) -> Call {
    Call::object(method, RULED, "upload").query("uploadId", upload)
}

fn version_of(client: &Client, put: &Call) -> String {
    let answer = client.expect(200, put);
    let id = answer.header("x-amz-version-id").expect("it has an id");
    id.to_owned()
}

/// Sets a lifecycle rule that expires objects and aborts uploads after one day.
fn set_rules(client: &Client, name: &str) {
    let rules = format!(
        "<LifecycleConfiguration><Rule><ID>{name}</ID><Status>Enabled</Status>\
         <Filter><Prefix></Prefix></Filter><Expiration><Days>1</Days></Expiration>\
         <AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation>\
         </AbortIncompleteMultipartUpload></Rule></LifecycleConfiguration>"
    );
    let call = Call::new("PUT", &format!("/{RULED}")).flag("lifecycle");
    client.expect(200, &call.body(rules.as_bytes()));
}

/// Waits until the lifecycle worker has completed a check for due actions.
fn await_lifecycle(server: &mut Server, client: &Client) {
    let walked = "holdfast_lifecycle_walked";
    let before = server.metric(walked);
    // Changing the rule makes the worker scan the objects that it covers, including this one.
    client.put(RULED, "another", b"");
    set_rules(client, "second");
    server.wait_until("rules were looked at", DEADLINE, |server| {
        server.metric(walked) > before
    });
}

/// Checks that a request signed with the true time is rejected only beyond S3's skew limit, and
/// that one signed with the gateway's time succeeds.
fn assert_answered_by_its_clock(gateway: &Client, minutes: i64, when: &str) {
    let call = Call::new("GET", &format!("/{RULED}"));
    let answer = gateway.send(&call);
    let expected = match minutes.unsigned_abs() > ALLOWED {
        true => (403, "RequestTimeTooSkewed"),
        false => (200, ""),
    };
    assert_eq!((answer.status, answer.code()), expected, "{when}");
    gateway.by_the_date_of(&answer).expect(200, &call);
}

/// Returns a client for each gateway, with the gateway's clock offset in minutes.
fn gateways(cluster: &Cluster, round: usize) -> Vec<(Client, i64)> {
    let processes = cluster.processes.iter().enumerate();
    let gateways = processes.filter(|(_, it)| it.role == Role::Gateway);
    gateways
        .map(|(at, it)| {
            let client = Client::new(it.listen, ACCESS_KEY, SECRET_KEY);
            (client, minutes_of(at, round))
        })
        .collect()
}

#[test]
#[ignore = "long: use tests/run"]
fn f27_clocks_jump_in_a_cluster_and_nothing_goes_early_or_is_lost() {
    let library = ClockLibrary::build();
    let folder = new_folder("pg");
    let database_clock = FakeClock::new(&library, folder.join("clock"));
    let database = postgres::Server::start_in(folder, &database_clock.environment());
    let database = database.expect("PostgreSQL is installed");
    let server = Server::prepare("clocks").in_cluster().with_config(CONFIG);
    let name = server.database();
    assert!(database.run("createdb", &[&name]), "a database is made");
    let server = server.on_database(&database.url(&name, "cluster"));
    let mut server = server.with_environment("HOLDFAST_LIFECYCLE_DAY_SECONDS", DAY);
    server.cluster().give_clocks(&library);
    server.restart();

    let client = server.client().correcting_its_clock();
    let mut kept = RetainedData::new(&client);
    let verdict = VerdictWatch::of(&mut server);
    let load = Load::new(client.clone(), seeds().start).at_ease();
    load.during(|load| {
        for (round, minutes) in SHIFTS.into_iter().enumerate() {
            for (at, process) in server.cluster().processes.iter().enumerate() {
                process.clock().shift_minutes(minutes_of(at, round));
            }
            database_clock.shift_minutes(minutes);
            let when = format!("round {round}, the database by {minutes:+}m");
            println!("{when}");
            server.wait_until(&when, DEADLINE, |server| {
                let trusting = server.metric("holdfast_clock_trusted");
                (trusting > 0) == (minutes == 0)
            });
            load.await_each_kind(&when);
            if minutes == 60 {
                await_lifecycle(&mut server, &client);
            }
            for (gateway, minutes) in gateways(server.cluster(), round) {
                assert_answered_by_its_clock(&gateway, minutes, &when);
                let gateway = gateway.correcting_its_clock();
                kept.check(&gateway, &when);
                kept.add_version(&gateway);
            }
        }
        for process in &server.cluster().processes {
            process.clock().shift_minutes(0);
        }
        database_clock.shift_minutes(0);
        load.await_each_kind("all are right again");
    });
    load.check();
    kept.check(&client, "in the end");
    kept.check_order(&client);
    // For some seconds after a jump, gateways may consider the verifying worker dead and query
    // another.
    server.admin = server.cluster().process("w1").admin;
    server.wait_until_intact(DEADLINE);
    verdict.end();
    assert!(server.stop(), "it stops well:\n{}", server.log_end());
}

#[test]
#[ignore = "long: use tests/run"]
fn a_node_that_is_asked_with_a_secret_says_whose_clock_is_wrong() {
    let library = ClockLibrary::build();
    let server = Server::prepare("clocks-and-a-secret").in_cluster();
    let mut server = server.with_layout("", "copies:2");
    let cluster = server.cluster();
    let is_needed = |name: &str| ["n1", "w1", "g1"].contains(&name);
    cluster.processes.retain(|it| is_needed(&it.name));
    cluster.share_a_secret();
    cluster.give_clocks(&library);
    server.restart();
    let client = server.client();
    client.create_bucket("films");
    client.put("films", "film", b"seen");

    server.cluster().process("g1").clock().shift_minutes(7);
    let pid = server.cluster().pid("g1");
    let whose = format!("-{pid} is 4");
    server.wait_until("the node says it", DEADLINE, |server| {
        server.log().lines().any(|line| {
            line.contains("the clock of gateway/")
                && line.contains(&whose)
                && line.contains(" s ahead of this machine's")
        })
    });
    server.cluster().process("g1").clock().shift_minutes(0);
    server.wait_until("it is obeyed again", DEADLINE, Server::is_ready);
    assert_eq!(client.get("films", "film").body, b"seen");
    assert!(server.stop(), "it stops well:\n{}", server.log_end());
}
