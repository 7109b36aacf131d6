//! Counts the round trips to PostgreSQL for whole requests, on the wire.
//!
//! The count includes everything that the process sends during the request: lookups of the key,
//! bucket and policies, and statement preparation. Each request is therefore repeated until no
//! background work interferes and its connection has prepared its statements.

use std::time::Duration;

use crate::support::client::{Call, Client};
use crate::support::links::{End, Link};
use crate::support::server::{Server, postgres};
use crate::support::xml::Element;

const BUCKET: &str = "counted";
const ATTEMPTS: usize = 50;

const POLICY: &str = r#"{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:*",
    "Resource": "arn:aws:s3:::counted/secret/*"}}"#;

struct Wire {
    client: Client,
    link: Link,
    /// The round trips of a transaction.
    write: u64,
}

impl Wire {
    /// Fails unless one of the requests that `prepare` returns takes at most `most` round trips.
    fn expect(&self, most: u64, status: u16, prepare: impl Fn() -> Call) {
        let mut counts = Vec::new();
        loop {
            let call = prepare();
            let before = self.link.round_trips();
            self.client.expect(status, &call);
            let count = self.link.round_trips() - before;
            assert!(count > 0, "{} did not query the database", call.shown());
            if count <= most {
                return;
            }
            counts.push(count);
            assert!(
                counts.len() < ATTEMPTS,
                "{} took {counts:?} round trips instead of {most}",
                call.shown()
            );
        }
    }

    fn begin_upload(&self) -> String {
        let begun = self
            .client
            .expect(200, &object("POST", "parts").flag("uploads"));
        Element::parse(&begun.body).text_of("UploadId").to_owned()
    }
}

fn object(method: &str, key: &str) -> Call {
    Call::object(method, BUCKET, key)
}

fn part(upload: &str) -> Call {
    let call = object("PUT", "parts").query("uploadId", upload);
    call.query("partNumber", "1").body(b"part")
}

fn hot_requests_take_few_round_trips(wire: &Wire) {
    let (client, write) = (&wire.client, wire.write);
    wire.expect(write, 200, || object("PUT", "k").body(b"bytes"));
    wire.expect(1, 200, || object("GET", "k"));
    for suffix in ["bytes=-2", "bytes=-65536"] {
        wire.expect(1, 206, || object("GET", "k").header("range", suffix));
    }
    wire.expect(1, 200, || object("HEAD", "k"));
    wire.expect(1, 404, || object("GET", "missing"));
    let list = || Call::new("GET", &format!("/{BUCKET}")).query("list-type", "2");
    wire.expect(1, 200, list);
    wire.expect(1, 200, || list().query("delimiter", "/"));
    wire.expect(1, 200, || list().query("prefix", "nothing"));
    wire.expect(write, 204, || {
        client.put(BUCKET, "deleted", b"bytes");
        object("DELETE", "deleted")
    });
    wire.expect(write + 1, 200, || {
        object("PUT", "copy").header("x-amz-copy-source", &format!("/{BUCKET}/k"))
    });
    wire.expect(write + 1, 200, || {
        object("PUT", "large").body(&vec![0; 2 << 20])
    });
    wire.expect(write + 1, 200, || part(&wire.begin_upload()));
    wire.expect(write + 1, 200, || {
        let upload = wire.begin_upload();
        let etag = client.expect(200, &part(&upload)).etag();
        let document = format!(
            "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>\
             </CompleteMultipartUpload>"
        );
        let call = object("POST", "parts").query("uploadId", &upload);
        call.body(document.as_bytes())
    });
}

#[test]
#[ignore = "long: use tests/run"]
fn requests_on_postgres_take_few_round_trips_with_rights_included() {
    let link = Link::to(End::Unix(postgres().socket()));
    let server = Server::prepare("round-trips").on_sqlite().on_postgres();
    let url = format!("postgres://holdfast@{}/{}", link.listen, server.database());
    let mut server = server
        .on_database(&url)
        .with_config("[metadata]\nconnections = 4\n");
    server.restart();
    let wire = Wire {
        client: server.client(),
        link,
        write: 3,
    };
    wire.client.create_bucket(BUCKET);
    hot_requests_take_few_round_trips(&wire);

    let policy = Call::new("PUT", &format!("/{BUCKET}")).flag("policy");
    wire.client.expect(204, &policy.body(POLICY.as_bytes()));
    hot_requests_take_few_round_trips(&wire);
    wire.expect(1, 403, || object("GET", "secret/k"));
}

/// The PostgreSQL server is in single-site mode, so it needs no standby. The bucket has history, as
/// a replicated one does.
#[test]
#[ignore = "long: use tests/run"]
fn a_gateway_in_another_region_saves_a_round_trip_of_each_write() {
    let [link, of_others] = [(); 2].map(|()| Link::to(End::Unix(postgres().socket())));
    let server = Server::prepare("far-round-trips");
    let (database, server) = (server.database(), server.in_cluster());
    let takeover = format!("ALTER DATABASE {database} SET holdfast.single_site = 'leader'");
    assert!(postgres().run("psql", &["-d", &database, "-c", &takeover]));
    let url = |link: &Link| format!("postgres://holdfast@{}/{database}", link.listen);
    let mut server = server.on_database(&url(&of_others)).with_config(
        r#"[storage_node]
        reserve_bytes = 0
        [metadata]
        connections = 4
        servers = [
            { name = "leader", region = "far", host = "127.0.0.1" },
            { name = "standby", region = "us-east-1", host = "/absent" },
        ]
        "#,
    );
    server.restart();
    let gateway = server.cluster().process("g1");
    assert!(gateway.stop());
    gateway.set_variable("HOLDFAST_METADATA_URL", &url(&link));
    gateway.restart();
    server.wait_until(
        "it is ready again",
        Duration::from_secs(60),
        Server::is_ready,
    );
    let wire = Wire {
        client: server.client_of("g1"),
        link,
        write: 2,
    };
    let client = &wire.client;
    client.create_bucket(BUCKET);
    server.admin_does(&["snapshot", "create", BUCKET, "first"]);
    hot_requests_take_few_round_trips(&wire);
    wire.expect(2, 200, || {
        client.expect(204, &object("DELETE", "commit"));
        object("PUT", "commit")
            .header("if-none-match", "*")
            .body(b"1")
    });
    // After the first rejection, polling a lock file no longer locks its key in the database.
    wire.expect(1, 412, || {
        object("PUT", "commit")
            .header("if-none-match", "*")
            .body(b"2")
    });
    wire.expect(3, 200, || {
        let token = client
            .put(BUCKET, "old", b"bytes")
            .header("x-amz-request-id")
            .unwrap()
            .to_owned();
        let rename = object("PUT", "new")
            .flag("renameObject")
            .header("x-amz-client-token", &token);
        rename.header("x-amz-rename-source", &format!("/{BUCKET}/old"))
    });
}
