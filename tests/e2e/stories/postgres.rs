//! Behaviour of `serve` that is specific to PostgreSQL metadata. The other stories also run on
//! PostgreSQL with `HOLDFAST_TEST_METADATA=postgres`, and `tests/run full postgres` runs some of
//! them.

use std::fs;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::stories::released::Released;
use crate::support::client::{Call, Client};
use crate::support::random::Random;
use crate::support::server::{Server, postgres};

const BUCKET: &str = "on-postgres";
const DEADLINE: Duration = Duration::from_secs(60);
/// The environment variable with the metadata database's URL.
const URL: &str = "HOLDFAST_METADATA_URL";

/// Runs statements as the owner of all databases.
fn sql(statement: &str) {
    assert!(
        postgres().run("psql", &["-qd", "postgres", "-c", statement]),
        "{statement}"
    );
}

/// Terminates all connections to a database, whatever they are doing.
fn cut_connections(database: &str) {
    sql(&format!(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = '{database}'"
    ));
}

/// Blocks connections to a database until the server reports that it is not ready, then allows them
/// again.
fn be_away_and_back(server: &mut Server, database: &str) {
    let allow = |word: &str| {
        sql(&format!(
            "ALTER DATABASE {database} ALLOW_CONNECTIONS {word}"
        ));
    };
    let readiness = |server: &Server| server.admin_get("/readyz").unwrap().status;
    allow("false");
    cut_connections(database);
    server.wait_until("it is not ready", DEADLINE, |it| readiness(it) == 503);
    allow("true");
    server.wait_until("it is ready again", DEADLINE, |it| readiness(it) == 200);
}

/// Writes until `stop` is set or a generous timeout expires. Returns the acknowledged writes.
fn write_until(stop: &AtomicBool, client: &Client, writer: u64) -> Vec<(String, Vec<u8>)> {
    let mut random = Random::new(writer);
    let mut acknowledged = Vec::new();
    let began = Instant::now();
    for number in 0.. {
        if stop.load(Ordering::SeqCst) || began.elapsed() > 3 * DEADLINE {
            break;
        }
        let (key, body) = (format!("{writer}/{number}"), random.bytes(3000));
        let answer = client.send(&Call::object("PUT", BUCKET, &key).body(&body));
        match answer.status {
            200 => acknowledged.push((key, body)),
            503 => {}
            status => panic!("{key}: {status}: {}", answer.shown()),
        }
    }
    acknowledged
}

#[test]
#[ignore = "long: use tests/run"]
fn it_goes_on_when_connections_break_and_when_the_database_is_back() {
    let mut server = Server::prepare("postgres-away").on_postgres();
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let database = server.database();
    let (stop, acknowledged) = (AtomicBool::new(false), Mutex::new(Vec::new()));
    thread::scope(|scope| {
        for writer in 0..4 {
            let (stop, acknowledged, client) = (&stop, &acknowledged, &client);
            scope.spawn(move || {
                let written = write_until(stop, client, writer);
                acknowledged.lock().unwrap().extend(written);
            });
        }
        for _ in 0..10 {
            thread::sleep(Duration::from_millis(150));
            cut_connections(&database);
        }
        be_away_and_back(&mut server, &database);
        thread::sleep(Duration::from_secs(1));
        stop.store(true, Ordering::SeqCst);
    });
    let acknowledged = acknowledged.into_inner().unwrap();
    assert!(acknowledged.len() > 20, "{} writes", acknowledged.len());
    for (key, body) in &acknowledged {
        let answer = client.get(BUCKET, key);
        assert_eq!(answer.status, 200, "{key}: {}", answer.shown());
        assert!(answer.body == *body, "{key} has other bytes");
    }
    server.finish_and_verify(DEADLINE);
}

/// The server reads its region from the metadata, and then reopens the database for that region.
#[test]
#[ignore = "long: use tests/run"]
fn it_notices_an_absence_in_a_region_that_it_was_not_told() {
    let mut first = Server::prepare("postgres-region")
        .on_postgres()
        .with_arguments(&["--region", "eu-west-1"]);
    first.restart();
    assert!(first.stop(), "it stops well");
    let url = first.variable(URL);
    let mut later = Server::prepare("postgres-region-later").with_environment(URL, &url);
    fs::rename(first.data(), later.data()).unwrap();
    later.restart();
    be_away_and_back(&mut later, &first.database());
}

#[test]
#[ignore = "long: use tests/run"]
fn a_database_has_one_server_and_a_store_one_database() {
    let mut server = Server::prepare("postgres-one").on_postgres();
    server.restart();
    server.client().create_bucket(BUCKET);
    let url = server.variable(URL);

    // Another data folder with the same URL is refused, whether or not the first server is running.
    let mut other = Server::prepare("postgres-other").with_environment(URL, &url);
    let said = other.start_refused();
    assert!(
        said.contains("another server is using this metadata database"),
        "{said}"
    );
    assert!(server.stop(), "it stops well");
    let said = other.start_refused();
    assert!(said.contains("is not its data folder"), "{said}");
    assert!(!other.drive(1).exists(), "nothing was made");

    // So is a copy of the data folder.
    fs::remove_dir_all(other.data()).unwrap();
    let status = Command::new("cp")
        .arg("-a")
        .args([server.data(), other.data()])
        .status();
    assert!(status.unwrap().success());
    let said = other.start_refused();
    assert!(said.contains("is a copy of"), "{said}");

    // So is the original data folder without the URL.
    let mut forgetful = Server::prepare("postgres-forgetful");
    fs::rename(server.data(), forgetful.data()).unwrap();
    let said = forgetful.start_refused();
    assert!(said.contains("is in PostgreSQL: give its URL"), "{said}");
    fs::rename(forgetful.data(), server.data()).unwrap();
    server.restart();
    server.client().put(BUCKET, "after all that", b"it serves");
}

#[test]
#[ignore = "long: use tests/run"]
fn a_store_of_the_first_release_moves_to_postgres_and_back_whole() {
    let mut server = Server::prepare("postgres-move").on_sqlite();
    let released = Released::unpack(&server.data());
    server = server.on_postgres();
    let said = server.start_refused();
    assert!(said.contains("admin metadata move --into URL"), "{said}");
    let url = server.variable(URL);
    server.metadata_offline(&["move", "--into", &url]);
    server.restart();
    released.compare(&server.client());
    server
        .client()
        .put("plain", Released::NEW, b"in PostgreSQL");
    assert!(server.stop(), "it stops well");
    server.verify(&["--deep"]).assert_whole("in PostgreSQL");

    let mut server = server.on_sqlite();
    let said = server.start_refused();
    assert!(said.contains("is in PostgreSQL: give its URL"), "{said}");
    server.metadata_offline(&["move", "--from", &url]);
    server.restart();
    released.compare(&server.client());
    assert_eq!(
        server.client().get("plain", Released::NEW).body,
        b"in PostgreSQL"
    );
    let status = server.admin_json(&["status"]);
    assert!(status["reconcile_pending_since_ms"].is_null(), "{status:#}");
    server.finish_and_verify(DEADLINE);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_backup_is_restored_into_postgres() {
    let mut server = Server::prepare("postgres-restore").on_sqlite();
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let body = Random::new(1).bytes(300_000);
    client.put(BUCKET, "kept", &body);
    let backup = server.data().with_file_name("backup");
    let file = backup.display().to_string();
    server.admin_does(&["metadata", "backup", "--to", &file]);
    assert!(server.stop(), "it stops well");

    let mut server = server.on_postgres();
    let url = server.variable(URL);
    server.metadata_offline(&["restore", &file, "--into", &url]);
    server.restart();
    assert!(server.client().get(BUCKET, "kept").body == body);
    server.client().put(BUCKET, "later", &body);
    server.admin_does(&["metadata", "reconcile"]);
    server.admin_does(&["metadata", "reconcile", "--confirm"]);
    server.finish_and_verify(DEADLINE);
}
