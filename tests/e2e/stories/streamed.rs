//! Uploads of unknown length, in HTTP's chunked encoding.

use std::io::{BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::support::client::{Call, Client};
use crate::support::digest::md5_base64;
use crate::support::http::{self, Response};
use crate::support::random::Random;
use crate::support::server::Server;

const BUCKET: &str = "live";
const DEADLINE: Duration = Duration::from_secs(60);
const PART_LEN: usize = 5 << 20;

struct Upload(TcpStream);

impl Upload {
    /// Starts an upload. `headers` are raw lines, each ending in CRLF.
    fn begin(client: &Client, key: &str, headers: &str) -> Self {
        let target = client.presigned_target(&Call::object("PUT", BUCKET, key), DEADLINE);
        let (mut stream, host) = (http::connect(client.address).unwrap(), client.address);
        let head = format!(
            "PUT {target} HTTP/1.1\r\nhost: {host}\r\ntransfer-encoding: chunked\r\n{headers}\r\n"
        );
        stream.write_all(head.as_bytes()).unwrap();
        Self(stream)
    }

    fn send(mut self, bytes: &[u8]) -> Self {
        for chunk in bytes.chunks(100_000) {
            let len = format!("{:x}\r\n", chunk.len());
            self.0
                .write_all(&[len.as_bytes(), chunk, b"\r\n"].concat())
                .unwrap();
        }
        self
    }

    fn end(mut self) -> Self {
        self.0.write_all(b"0\r\n\r\n").unwrap();
        self
    }

    fn response(&self) -> Response {
        http::read_response(&mut BufReader::new(&self.0), "PUT").unwrap()
    }
}

fn open_uploads(client: &Client) -> usize {
    let listed = client.expect(200, &Call::new("GET", "/live").flag("uploads"));
    String::from_utf8_lossy(&listed.body)
        .matches("<Upload>")
        .count()
}

#[test]
#[ignore = "long: use tests/run"]
fn a_bucket_stores_complete_streams_and_nothing_of_cut_ones() {
    let mut server = Server::start("streamed");
    let client = server.client();
    client.create_bucket(BUCKET);
    let refused = Upload::begin(&client, "k", "").end().response();
    assert_eq!(refused.code(), "MissingContentLength");
    assert!(refused.shown().contains("streamed-uploads live on"));
    server.admin_does(&["bucket", "streamed-uploads", BUCKET, "on"]);

    let film = Random::new(1).bytes(2 * PART_LEN + 1);
    for len in [0, 1, 256 << 10, PART_LEN, PART_LEN + 1, film.len()] {
        let upload = Upload::begin(&client, "k", "content-type: video/mp2t\r\n");
        let stored = upload.send(&film[..len]).end().response();
        assert_eq!(stored.status, 200, "{len}: {}", stored.shown());
        assert_eq!(stored.etag().contains('-'), len > PART_LEN);
        let read = client.get(BUCKET, "k");
        assert!(read.body == film[..len], "{len}");
        assert_eq!(read.header("content-type"), Some("video/mp2t"));
    }

    for len in [10, PART_LEN + 10] {
        for (header, code) in [
            ("content-md5: 1B2M2Y8AsgTpgAmY7PhCfg==\r\n", "BadDigest"),
            ("if-none-match: *\r\n", "PreconditionFailed"),
        ] {
            let upload = Upload::begin(&client, "k", header).send(&film[..len]);
            assert_eq!(upload.end().response().code(), code);
        }
        let cut = Upload::begin(&client, "k", "").send(&film[..len]);
        cut.0.shutdown(std::net::Shutdown::Write).unwrap();
        // Like ffmpeg, disconnect without waiting for the response.
        let key = format!("left-{len}");
        drop(Upload::begin(&client, &key, "").send(&film[..len]).end());
        server.wait_until("it is stored", DEADLINE, |_| {
            client.get(BUCKET, &key).body == film[..len]
        });
    }
    let cut = Upload::begin(&client, "k", "").send(&film);
    server.wait_until("it has begun", DEADLINE, |_| open_uploads(&client) == 1);
    drop(cut);
    server.wait_until("it is aborted", DEADLINE, |_| open_uploads(&client) == 0);
    assert!(client.get(BUCKET, "k").body == film);

    let earlier = Upload::begin(&client, "k", "").send(&film);
    server.wait_until("it has begun", DEADLINE, |_| open_uploads(&client) == 1);
    let later = Upload::begin(&client, "k", "").send(b"later").end();
    assert_eq!(later.response().status, 200);
    assert_eq!(earlier.end().response().code(), "OperationAborted");
    assert_eq!(
        (client.get(BUCKET, "k").body, open_uploads(&client)),
        (b"later".to_vec(), 0)
    );

    let earlier = Upload::begin(&client, "k", "").send(&film);
    server.wait_until("it has begun", DEADLINE, |_| open_uploads(&client) == 1);
    let form = client.post_form(BUCKET, &[("key".to_owned(), "k".to_owned())], b"form");
    assert_eq!(form.status, 204);
    assert_eq!(earlier.end().response().code(), "OperationAborted");

    // The listener then passes requests to a second pipeline.
    let file = server.data().with_file_name("cluster.toml");
    std::fs::write(&file, "gateway.minio_compat = true").unwrap();
    server.admin_does(&["apply", file.to_str().unwrap(), "--partial"]);
    server.wait_until("it is compatible", DEADLINE, |_| {
        http::get(client.address, "/minio/health/live").is_ok_and(|it| it.status == 200)
    });
    let batch = b"<Delete><Object><Key>k</Key></Object></Delete>";
    for (status, later) in [
        (200, Call::object("PUT", BUCKET, "k")),
        (
            200,
            Call::new("POST", "/live")
                .flag("delete")
                .body(batch)
                .header("content-md5", &md5_base64(batch)),
        ),
        (204, Call::object("DELETE", BUCKET, "k")),
    ] {
        let earlier = Upload::begin(&client, "k", "").send(&film);
        server.wait_until("it has begun", DEADLINE, |_| open_uploads(&client) == 1);
        client.expect(status, &later);
        assert_eq!(earlier.end().response().code(), "OperationAborted");
    }
    assert_eq!(client.get(BUCKET, "k").status, 404);

    server.admin_does(&["bucket", "streamed-uploads", BUCKET, "off"]);
    assert_eq!(Upload::begin(&client, "k", "").end().response().status, 411);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_burst_of_streams_waits_and_the_last_playlist_stays() {
    let mut server = Server::start("streamed-burst");
    let client = server.client();
    client.create_bucket(BUCKET);
    server.admin_does(&["bucket", "streamed-uploads", BUCKET, "on"]);
    let key = |number: usize| format!("segment-{number}");
    let open: Vec<_> = (0..300)
        .map(|number| Upload::begin(&client, &key(number), "").send(b"segment"))
        .collect();
    for number in 0..50 {
        drop(Upload::begin(&client, "playlist", "").send(&[number]).end());
    }
    for upload in open {
        drop(upload.end());
    }
    server.wait_until("all are stored", DEADLINE, |_| {
        client.get(BUCKET, "playlist").body == [49]
            && (0..300).all(|number| client.get(BUCKET, &key(number)).body == b"segment")
    });
    assert_eq!(client.get(BUCKET, "playlist").body, [49]);
}

#[test]
#[ignore = "long: use tests/run"]
fn a_stop_waits_for_streams_whose_client_has_left() {
    let mut server = Server::start("streamed-stop");
    let client = server.client();
    client.create_bucket(BUCKET);
    server.admin_does(&["bucket", "streamed-uploads", BUCKET, "on"]);
    let film = Random::new(2).bytes(PART_LEN + 100_000);
    let key = |number: usize| format!("film-{number}");
    let open: Vec<_> = (0..8)
        .map(|number| Upload::begin(&client, &key(number), "").send(&film))
        .collect();
    server.wait_until("all have begun", DEADLINE, |_| open_uploads(&client) == 8);
    for upload in open {
        drop(upload.end());
    }
    assert!(server.stop());
    server.restart();
    assert!((0..8).all(|number| server.client().get(BUCKET, &key(number)).body == film));
}
