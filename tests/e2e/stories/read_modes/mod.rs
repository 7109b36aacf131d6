//! Read modes through the real binary: the database's leader is in the first region, and its standby in the west.

mod cut_off;
mod histories;

use std::thread;
use std::time::Duration;

use crate::support::client::{Call, Client};
use crate::support::cluster::WEST;
use crate::support::http::{self, Response};
use crate::support::postgres::Pair;
use crate::support::random::Random;
use crate::support::server::Server;

const READ: &str = "x-holdfast-read";
const SESSION: &str = "x-holdfast-session";
const STALENESS: &str = "x-holdfast-staleness-ms";
const BUCKET: &str = "films";
const ORIGIN: &str = "https://app.example";
const DEADLINE: Duration = Duration::from_secs(40);

fn get(key: &str, mode: &str) -> Call {
    Call::object("GET", BUCKET, key).header(READ, mode)
}

fn get_objects(key: &str) -> Call {
    let document = format!("<GetObjects><Object><Key>{key}</Key></Object></GetObjects>");
    let call = Call::new("POST", "/films").flag("x-holdfast-get-objects");
    call.body(document.as_bytes())
}

#[track_caller]
fn assert_archive(client: &Client, call: &Call, mode: &str, member: &[u8]) -> Response {
    let response = client.expect(200, call);
    assert_eq!(response.header(READ), Some(mode));
    let mut blocks = response.body.chunks(512);
    let is_member = |block: &[u8]| block.starts_with(member) && block[member.len()] == 0;
    assert!(blocks.any(is_member), "{}", response.shown());
    response
}

fn token(response: &Response) -> String {
    response.header(SESSION).expect("a token").to_owned()
}

/// Writes in a new session, and returns its token.
fn put(client: &Client, key: &str, body: &[u8]) -> String {
    let call = Call::object("PUT", BUCKET, key).header(SESSION, "new");
    token(&client.expect(200, &call.body(body)))
}

#[track_caller]
fn assert_served(client: &Client, call: &Call, mode: &str, body: &[u8]) {
    let response = client.expect(200, call);
    assert_eq!(response.header(READ), Some(mode));
    assert!(response.body == body, "{}", response.shown());
}

#[test]
#[ignore = "long: use tests/run"]
fn without_a_standby_every_mode_is_strong() {
    let server = Server::start("read-modes-alone");
    let client = server.client();
    client.create_bucket(BUCKET);
    let session = put(&client, "k", b"1");
    for mode in ["strong", "session", "bounded=5s", "local"] {
        assert_served(&client, &get("k", mode), "strong", b"1");
        assert_served(
            &client,
            &get("k", mode).header(SESSION, &session),
            "strong",
            b"1",
        );
    }
    let plain = client.get(BUCKET, "k");
    assert_eq!((plain.header(READ), plain.header(SESSION)), (None, None));
    let stranger = client.signing(|signer| signer.secret_key.push('x'));
    assert_eq!(
        stranger.expect(403, &get("k", "session")).header(SESSION),
        None
    );
    for (call, said) in [
        (get("k", "bounded=5"), "with a unit"),
        (
            get("k", "session").header(SESSION, "None"),
            "not a session token",
        ),
    ] {
        let refused = client.expect(400, &call).shown();
        assert!(refused.contains(said), "{refused}");
        stranger.expect(403, &call);
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn a_region_reads_from_its_standby_as_far_as_each_mode_allows() {
    let mut stage = Fixture::start();
    histories::sessions_and_bounds_hold_while_replay_stops_and_goes(&stage);
    stage.a_paused_standby_is_stale_or_passed_over();
    stage.without_the_leader_reads_go_on_within_their_bounds();
}

struct Fixture {
    server: Server,
    pair: Pair,
    east: Client,
    west: Client,
}

impl Fixture {
    fn start() -> Self {
        let pair = Pair::start().expect("PostgreSQL is installed");
        let config = format!(
            "[storage_node]\nreserve_bytes = 0\n[worker]\ngarbage_grace_seconds = 2\n[metadata]\nservers = [\
             {{name = \"db1\", region = \"us-east-1\", host = {:?}}}, \
             {{name = \"db2\", region = \"{WEST}\", host = {:?}}}]\n",
            pair.socket(0),
            pair.socket(1)
        );
        let server = Server::prepare("read-modes").in_cluster();
        let mut server = server
            .on_database(&pair.leader_url("postgres"))
            .with_config(&config);
        server.cluster().in_two_regions();
        server.restart();
        server.cluster().add_region();
        server.wait_until("both regions are ready", DEADLINE, Server::is_ready);
        let (east, west) = (server.client_of("g1"), server.client_of("g2"));
        east.create_bucket(BUCKET);
        Self {
            server,
            pair,
            east,
            west,
        }
    }

    /// Waits until the standby has replayed all writes, and returns a session token that covers
    /// them.
    fn replayed(&mut self) -> String {
        let session = put(&self.east, "mark", b"");
        let call = get("mark", "session").header(SESSION, &session);
        let is_local = |_: &Server| self.west.send(&call).header(READ) == Some("session");
        self.server
            .wait_until("the standby has it", DEADLINE, is_local);
        session
    }

    fn set_default(&self, mode: &str) {
        self.server
            .admin_does(&["bucket", "read-mode", BUCKET, mode]);
    }

    fn await_default(&mut self, mode: &str) {
        self.set_default(mode);
        let applies = |_: &Server| self.west.get(BUCKET, "k").header(READ) == Some(mode);
        self.server
            .wait_until("the default applies", DEADLINE, applies);
    }

    fn a_paused_standby_is_stale_or_passed_over(&mut self) {
        put(&self.east, "k", b"old");
        self.await_default("local");
        self.set_default("strong");
        self.replayed();
        self.pair.pause_standby();
        let session = put(&self.east, "k", b"new");
        assert_eq!(
            self.west.get(BUCKET, "k").body,
            b"new",
            "a cached default is not trusted"
        );
        assert_served(&self.west, &get("k", "local"), "local", b"old");
        assert_served(&self.west, &get("k", "bounded=60m"), "bounded=1h", b"old");
        assert_served(&self.east, &get("k", "local"), "strong", b"new");
        let batch = |mode| get_objects("k").header(READ, mode);
        assert_archive(&self.west, &batch("bounded=0s"), "strong", b"new");
        assert_archive(&self.west, &batch("local"), "local", b"old");
        for call in [
            get("k", "bounded=0s"),
            get("k", "session"),
            get("k", "session").header(SESSION, &session),
        ] {
            assert_served(&self.west, &call, "strong", b"new");
        }
        self.pair.resume_standby();
    }

    /// Pauses the standby with a row for the key `swept` whose bytes are gone.
    fn a_row_whose_bytes_were_swept_is_read_at_the_leader(&mut self) -> String {
        let old = Random::new(1).bytes(2 << 20);
        put(&self.west, "swept", &old);
        let session = self.replayed();
        self.pair.pause_standby();
        assert_served(&self.west, &get("swept", "local"), "local", &old);
        put(&self.west, "swept", b"new");
        self.server
            .wait_until("the bytes are swept", DEADLINE, |server| {
                server.admin_does(&["worker", "run", "sweep"]);
                // A sweep in the middle of the body cuts the connection.
                self.west
                    .try_send(&get("swept", "local"))
                    .is_ok_and(|response| response.body != old)
            });
        assert_served(&self.west, &get("swept", "local"), "strong", b"new");
        session
    }

    fn without_the_leader_reads_go_on_within_their_bounds(&mut self) {
        let cors = format!(
            "<CORSConfiguration><CORSRule><AllowedOrigin>{ORIGIN}</AllowedOrigin>\
             <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>"
        );
        self.east.expect(
            200,
            &Call::new("PUT", "/films")
                .flag("cors")
                .body(cors.as_bytes()),
        );
        let key = self
            .server
            .admin_json(&["key", "create", "--bucket", "others"]);
        let half = |name: &str| key[name].as_str().unwrap();
        let limited = Client::new(self.west.address, half("access_key"), half("secret_key"));
        self.await_default("bounded=1h");
        let session = self.a_row_whose_bytes_were_swept_is_read_at_the_leader();
        let too_new = put(&self.east, "k", b"newest");

        self.pair.kill_leader();
        let probes = self.server.cluster().process("g2").admin;
        let probe = |path| http::get(probes, path).unwrap();
        self.server
            .wait_until("the leader is missed", DEADLINE, |_| {
                let writes = probe("/readyz?writes");
                writes.status == 503 && writes.shown().contains("strong reads are refused")
            });
        let ready = probe("/readyz");
        assert!(
            ready.status == 200 && ready.shown().contains("strong reads are refused"),
            "{}",
            ready.shown()
        );

        let west = &self.west;
        assert_served(west, &get("k", "local"), "local", b"new");
        assert_served(
            west,
            &get("k", "session").header(SESSION, &session),
            "session",
            b"new",
        );
        assert_archive(west, &get_objects("k"), "bounded=1h", b"new");
        // An archive's token must cover objects that are read after its headers are sent, so only
        // the leader is sure to satisfy it.
        let in_session = get_objects("k").header(READ, "session");
        let archive = assert_archive(
            west,
            &in_session.header(SESSION, &session),
            "session",
            b"new",
        );
        let bucket = Call::new("GET", "/films");
        for call in [
            Call::object("GET", BUCKET, "k"),
            Call::object("HEAD", BUCKET, "k"),
            bucket
                .clone()
                .query("list-type", "2")
                .query("delimiter", "/"),
            bucket.clone().flag("versions"),
            Call::new("GET", "/").header(READ, "bounded=1h"),
        ] {
            assert_eq!(west.expect(200, &call).header(READ), Some("bounded=1h"));
        }
        let preflight =
            Call::object("OPTIONS", BUCKET, "k").header("access-control-request-method", "GET");
        for call in [preflight, get("k", "local")] {
            let response = west.expect(200, &call.header("origin", ORIGIN));
            assert_eq!(response.header("access-control-allow-origin"), Some(ORIGIN));
        }
        assert_eq!(
            west.expect(404, &get("absent", "local")).header(READ),
            Some("local")
        );
        assert_eq!(limited.send(&get("k", "local")).code(), "AccessDenied");

        thread::sleep(Duration::from_millis(500));
        for call in [
            get("k", "strong"),
            get("k", "bounded=500ms"),
            get("k", "session").header(SESSION, &too_new),
            get("k", "session").header(SESSION, &token(&archive)),
            get_objects("k").header(READ, "strong"),
            get("swept", "local"),
            bucket.flag("versioning"),
            Call::object("PUT", BUCKET, "k").header(READ, "local"),
            Call::object("DELETE", BUCKET, "k"),
        ] {
            west.expect(503, &call);
        }

        self.pair.stop_standby();
        self.server.wait_until("it is not ready", DEADLINE, |_| {
            probe("/readyz").status == 503
        });
        west.expect(503, &get("k", "local"));
    }
}
