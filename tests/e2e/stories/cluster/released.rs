//! Two-region clusters written by earlier builds open without data loss. The fixtures are
//! `tests/released/cluster-*.tar.xz`.
//!
//! Each fixture holds a dump of the database, the drives and the master keys. It has pending copies
//! in both directions, a fallback, an open group and an open upload. These expire after a week, so
//! the database's clock is set back to the day on which the fixture was made.
//! `docs/internals/formats.md` explains how to make another.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};

use super::regions::is_all_there;
use super::{CONFIG, DEADLINE};
use crate::support::admin;
use crate::support::client::{Call, Client};
use crate::support::clock::{ClockLibrary, FakeClock};
use crate::support::cluster::{Process, Role, WEST};
use crate::support::postgres::{self, new_folder};
use crate::support::server::{Server, postgres};
use crate::support::xml::Element;

/// Written by release 0.4.0.
const SCHEMA_10: &str = "tests/released/cluster-07bf9d8.tar.xz";
const WITH_MARKS: &str = "tests/released/cluster-ebd0129.tar.xz";
const WITH_PLACEMENT_SETS: &str = "tests/released/cluster-2e13cd5.tar.xz";
/// Its upgrade was never finished, so it has no safe points.
const UNFINISHED: &str = "tests/released/cluster-ba11d88e.tar.xz";
const EAST: &str = "us-east-1";
const BUCKETS: [&str; 3] = ["films", "sealed", "versions"];

/// Objects that both regions have, by bucket, key and size.
const COPIED: [(&str, &str, usize); 5] = [
    ("films", "empty", 0),
    ("films", "small", 3000),
    ("films", "large", 1_600_000),
    ("sealed", "secret", 70_000),
    ("versions", "notes", 200),
];
/// Objects in `films` that exist only in the region where they were written. The last one overwrote
/// a replicated object.
const PENDING: [(&str, &str, usize); 3] = [
    (EAST, "only east", 700_000),
    (WEST, "only west", 700_000),
    (WEST, "replaced", 5000),
];
/// The size of the previous version of `replaced`, which is kept as a fallback.
const FALLBACK_BYTES: usize = 4000;

/// The expected values that the fixture records next to the store.
#[derive(Serialize, Deserialize)]
struct Expected {
    made_at_seconds: u64,
    /// The address of each node, as the dump has it.
    addresses: BTreeMap<String, String>,
    /// The versions and delete markers of each bucket.
    listings: BTreeMap<String, Vec<Vec<String>>>,
    group: String,
    upload: String,
    part_etag: String,
}

/// The unpacked fixture, not yet started.
struct Opened {
    server: Server,
    expected: Expected,
    _database: postgres::Server,
    _library: ClockLibrary,
}

#[test]
#[ignore = "long: use tests/run"]
fn a_released_cluster_opens_whole_and_finishes_its_copies() {
    opens_whole_and_finishes_its_copies(SCHEMA_10);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_cluster_with_marks_opens_whole_and_finishes_its_copies() {
    opens_whole_and_finishes_its_copies(WITH_MARKS);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_cluster_with_placement_sets_opens_whole_and_finishes_its_copies() {
    opens_whole_and_finishes_its_copies(WITH_PLACEMENT_SETS);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_cluster_whose_upgrade_was_never_finished_opens_whole() {
    opens_whole_and_finishes_its_copies(UNFINISHED);
}

fn opens_whole_and_finishes_its_copies(fixture: &str) {
    let mut opened = open(fixture);
    let (server, expected) = (&mut opened.server, &opened.expected);
    server.restart();
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    for client in [&east, &west] {
        assert_eq!(listings(client), expected.listings);
        assert_all_readable(client);
    }
    for (region, key, _) in PENDING {
        assert_eq!(durable_in(&east, key), region, "{key}");
    }
    assert_eq!(east.get("films", "staged").code(), "NoSuchKey");
    assert!(
        !server.log().contains("rolled back"),
        "{}",
        server.log_end()
    );

    let commit = Call::new("POST", "/films").query("x-holdfast-group-commit", &expected.group);
    west.expect(200, &commit);
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>\
         </CompleteMultipartUpload>",
        expected.part_etag
    );
    let complete = Call::object("POST", "films", "uploaded").query("uploadId", &expected.upload);
    east.expect(200, &complete.body(parts.as_bytes()));
    in_both_regions(server, &["worker", "resume", "copy"]);
    is_all_there(server);
    in_both_regions(server, &["verify", "--deep"]);
    server.wait_until("the upgrade finishes by itself", DEADLINE, |server| {
        let points = &server.admin_json(&["replication", "status"])["safe_points"];
        server.admin_json(&["status"])["oldest_release"] == env!("CARGO_PKG_VERSION")
            && points[0].is_object()
    });

    // Each region has everything without the other.
    for (is_west, survivor) in [(true, &east), (false, &west)] {
        let is_stopped = |it: &&mut Process| it.role == Role::Node && it.is_west() == is_west;
        let processes = &mut server.cluster().processes;
        processes
            .iter_mut()
            .filter(is_stopped)
            .for_each(Process::kill);
        assert_all_readable(survivor);
        assert_object(survivor, "films", "staged", 100);
        assert_object(survivor, "films", "uploaded", 100);
        server.restart();
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn the_fallback_of_a_released_cluster_is_restored_after_its_region_is_lost() {
    let mut opened = open(SCHEMA_10);
    let server = &mut opened.server;
    server.cluster().leave_west_stopped();
    server.restart();
    let east = server.client_of("g1");
    server.admin_does(&["policy", "update", "default", "--region-copy", EAST]);
    server.admin_does(&["region", "forget", WEST, "--yes"]);

    let lost = server.admin_json(&["replication", "lost"]);
    let lost = lost["versions"].as_array().unwrap().iter();
    let lost: Vec<&str> = lost.map(|it| it["key"].as_str().unwrap()).collect();
    assert_eq!(lost, ["only west", "replaced"]);
    let restored = server.admin_json(&["replication", "restore"]);
    assert_eq!(restored["restored"], 1);
    assert_object(&east, "films", "replaced", FALLBACK_BYTES);
    assert_eq!(east.get("films", "only west").code(), "ObjectLost");
}

/// Writes the store of `HOLDFAST_BINARY` to the file `HOLDFAST_FIXTURE`.
#[test]
#[ignore = "it makes a fixture, and checks nothing"]
fn make_fixture() {
    let packed = std::env::var("HOLDFAST_FIXTURE").expect("HOLDFAST_FIXTURE names the file");
    let config = "[storage_node]\nreserve_bytes = 0\n";
    let mut server = Server::prepare("fixture").in_cluster().with_config(config);
    server.cluster().in_two_regions();
    server.restart();
    server.cluster().add_region();
    // As in a cluster that had its second region before 0.19.0.
    let url = server.variable("HOLDFAST_METADATA_URL");
    let unfinish = "UPDATE meta SET value = '0.6.0' WHERE name = 'oldest_binary'";
    assert!(postgres().run("psql", &["-c", unfinish, &url]));
    server.wait_until("both regions are ready", DEADLINE, Server::is_ready);
    let expected = fill(&mut server);
    assert!(server.stop(), "{}", server.log_end());

    let folder = folder_of(&server);
    let json = serde_json::to_vec_pretty(&expected).unwrap();
    fs::write(folder.join("expected.json"), json).unwrap();
    let dump = folder.join("database.sql").display().to_string();
    assert!(postgres().run("pg_dump", &["--no-owner", "-f", &dump, &url]));
    // The drive paths in the dump are only for display, and would reveal a folder of this machine.
    let text = fs::read_to_string(&dump).unwrap();
    fs::write(&dump, text.replace(folder.to_str().unwrap(), "/fixture")).unwrap();
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--exclude=log", "--exclude=*.toml", "-cJf"]);
    let status = tar.arg(packed).arg("-C").arg(&folder).arg(".").status();
    assert!(status.unwrap().success(), "tar and xz work");
}

fn fill(server: &mut Server) -> Expected {
    let (east, west) = (server.client_of("g1"), server.client_of("g2"));
    let regions = ["--region-copy", EAST, "--region-copy", WEST];
    server.admin_does(&[&["policy", "update", "default"], &regions[..]].concat());
    BUCKETS.iter().for_each(|bucket| east.create_bucket(bucket));
    let versioning = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let enable = Call::new("PUT", "/versions").flag("versioning");
    east.expect(200, &enable.body(versioning));
    west.put("versions", "notes", &body("notes", 100));
    east.expect(204, &Call::object("DELETE", "versions", "notes"));
    for (bucket, key, len) in COPIED {
        let mut put = Call::object("PUT", bucket, key).body(&body(key, len));
        if bucket == "sealed" {
            put = put.header("x-amz-server-side-encryption", "AES256");
        }
        east.expect(200, &put);
    }
    east.put("films", "replaced", &body("replaced", FALLBACK_BYTES));
    is_all_there(server);

    in_both_regions(server, &["worker", "pause", "copy"]);
    for gateway in ["g1", "g2"] {
        let front = server.cluster().process(gateway).admin;
        server.wait_until("copying is paused", DEADLINE, |_| {
            let output = admin::run(front, &["worker", "list", "--json"]);
            let list: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
            let mut workers = list["workers"].as_array().unwrap().iter();
            workers.any(|it| it["name"] == "copy" && it["state"] == "paused")
        });
    }
    for (region, key, len) in PENDING {
        let client = if region == WEST { &west } else { &east };
        client.put("films", key, &body(key, len));
    }
    let opened = east.expect(200, &Call::new("POST", "/films").flag("x-holdfast-group"));
    let group = Element::parse(&opened.body).text_of("GroupId").to_owned();
    let staged = Call::object("PUT", "films", "staged").header("x-holdfast-group", &group);
    east.expect(200, &staged.body(&body("staged", 100)));
    let begin = Call::object("POST", "films", "uploaded").flag("uploads");
    let begun = Element::parse(&east.expect(200, &begin).body);
    let upload = begun.text_of("UploadId").to_owned();
    let part = Call::object("PUT", "films", "uploaded").query("uploadId", &upload);
    let part = part.query("partNumber", "1").body(&body("uploaded", 100));

    let nodes = server.cluster().all(Role::Node);
    Expected {
        made_at_seconds: now_seconds(),
        addresses: nodes
            .map(|node| (node.name.clone(), node.listen.to_string()))
            .collect(),
        listings: listings(&east),
        group,
        part_etag: east.expect(200, &part).etag(),
        upload,
    }
}

fn open(fixture: &str) -> Opened {
    let mut server = Server::prepare("released").in_cluster().with_config(CONFIG);
    server.cluster().in_two_regions();
    server.cluster().assume_joined();
    let folder = folder_of(&server);
    let packed = crate::support::root().join(fixture);
    let mut tar = Command::new("tar");
    let status = tar.arg("-xJf").arg(packed).arg("-C").arg(&folder).status();
    assert!(status.unwrap().success(), "tar and xz work");
    let expected = fs::read(folder.join("expected.json")).unwrap();
    let expected: Expected = serde_json::from_slice(&expected).unwrap();

    let library = ClockLibrary::build();
    let database_folder = new_folder("pg");
    let clock = FakeClock::new(&library, database_folder.join("clock"));
    let age_seconds = now_seconds().cast_signed() - expected.made_at_seconds.cast_signed();
    clock.shift_minutes(60 - age_seconds / 60);
    let database = postgres::Server::start_in(database_folder, &clock.environment());
    let database = database.expect("PostgreSQL is installed");

    // In two passes, because a node's new address may be another node's old one.
    let file = folder.join("database.sql");
    let mut dump = fs::read_to_string(&file).unwrap();
    for (node, address) in &expected.addresses {
        dump = dump.replace(address, &format!("<address of {node}>"));
    }
    for Process { name, listen, .. } in server.cluster().all(Role::Node) {
        dump = dump.replace(&format!("<address of {name}>"), &listen.to_string());
    }
    fs::write(&file, dump).unwrap();
    let (name, file) = (server.database(), file.display().to_string());
    assert!(database.run("createdb", &[&name]));
    assert!(database.run("psql", &["-Xv", "ON_ERROR_STOP=1", "-f", &file, &name]));
    Opened {
        server: server.on_database(&database.url(&name, "cluster")),
        expected,
        _database: database,
        _library: library,
    }
}

fn assert_all_readable(client: &Client) {
    let pending = PENDING.map(|(_, key, len)| ("films", key, len));
    for (bucket, key, len) in COPIED.into_iter().chain(pending) {
        assert_object(client, bucket, key, len);
    }
}

fn assert_object(client: &Client, bucket: &str, key: &str, len: usize) {
    let response = client.expect(200, &Call::object("GET", bucket, key));
    assert!(response.body == body(key, len), "{bucket}/{key} differs");
}

fn durable_in(client: &Client, key: &str) -> String {
    let head = client.expect(200, &Call::object("HEAD", "films", key));
    head.header("x-holdfast-durable-in").unwrap().to_owned()
}

fn listings(client: &Client) -> BTreeMap<String, Vec<Vec<String>>> {
    const FIELDS: [&str; 6] = [
        "Key",
        "VersionId",
        "IsLatest",
        "LastModified",
        "ETag",
        "Size",
    ];
    let list = |bucket: &str| {
        let call = Call::new("GET", &format!("/{bucket}")).flag("versions");
        let listed = Element::parse(&client.expect(200, &call).body);
        let entries = listed.all("Version").chain(listed.all("DeleteMarker"));
        let fields = |entry: &Element| {
            let found = FIELDS.iter().flat_map(|name| entry.all(name));
            found.map(|field| field.text.clone()).collect()
        };
        (bucket.to_owned(), entries.map(fields).collect())
    };
    BUCKETS.into_iter().map(list).collect()
}

fn in_both_regions(server: &mut Server, words: &[&str]) {
    for gateway in ["g1", "g2"] {
        let output = admin::run(server.cluster().process(gateway).admin, words);
        assert!(output.status.success(), "{gateway}: {words:?}: {output:?}");
    }
}

/// Differs by key and size, and compresses well, so that the fixture stays small.
fn body(key: &str, len: usize) -> Vec<u8> {
    format!("{key} of {len} bytes\n")
        .bytes()
        .cycle()
        .take(len)
        .collect()
}

/// Returns the parent of the processes' folders.
fn folder_of(server: &Server) -> PathBuf {
    server.data().parent().unwrap().to_owned()
}

fn now_seconds() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.unwrap().as_secs()
}
