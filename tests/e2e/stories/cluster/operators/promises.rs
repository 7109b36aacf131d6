//! Guarantees of `serve` that also hold in a cluster: long downloads, reclaimed space, and the root
//! key.

use std::fs::{self, File};
use std::io::{self, BufReader, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::stories::cluster::{DEADLINE, start};
use crate::stories::full_disk::SmallDisk;
use crate::support::client::{Call, Client};
use crate::support::drives::data_files;
use crate::support::http::{self, Response};
use crate::support::random::Random;
use crate::support::server::{ACCESS_KEY, SECRET_KEY, Server, binary, free_address};
use crate::support::xml::Element;

const BUCKET: &str = "films";
/// Larger than a gateway's read-ahead plus the socket buffers.
const FILM_BYTES: usize = 48 << 20;

/// Stores the object `film`, and returns its bytes.
fn put_film(client: &Client) -> Vec<u8> {
    let film = Random::new(82).bytes(FILM_BYTES);
    client.create_bucket(BUCKET);
    client.put(BUCKET, "film", &film);
    film
}

/// A download of `film` that trickles until it is told to finish.
struct SlowDownload {
    hurry: Sender<()>,
    response: JoinHandle<io::Result<Response>>,
}

impl SlowDownload {
    /// Returns when the response has begun.
    fn begin(address: SocketAddr) -> Self {
        let client = Client::new(address, ACCESS_KEY, SECRET_KEY);
        let mut stream = http::connect(address).unwrap();
        let request = client.signed(&Call::object("GET", BUCKET, "film"));
        stream.write_all(&request).unwrap();
        stream.peek(&mut [0]).unwrap();
        let (hurry, hurried) = mpsc::channel();
        let mut reader = BufReader::new(Trickle { stream, hurried });
        let response = thread::spawn(move || http::read_response(&mut reader, "GET"));
        Self { hurry, response }
    }

    fn finish(self) -> Vec<u8> {
        drop(self.hurry);
        let response = self.response.join().unwrap();
        response.expect("the download is not cut").body
    }
}

/// Reads 160 KiB a second until the channel is closed.
struct Trickle {
    stream: TcpStream,
    hurried: Receiver<()>,
}

impl Read for Trickle {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = match self.hurried.recv_timeout(Duration::from_millis(50)) {
            Err(RecvTimeoutError::Timeout) => buffer.len().min(8 << 10),
            _ => buffer.len(),
        };
        self.stream.read(&mut buffer[..len])
    }
}

fn garbage(server: &Server) -> u64 {
    let status = server.admin_json(&["status"]);
    status["garbage"]["count"].as_u64().expect("a number")
}

#[test]
#[ignore = "long: use tests/run"]
fn f82_a_download_outlasts_an_overwrite_and_the_grace_period() {
    let mut server = start("long-download");
    let client = server.client_of("g2");
    let film = put_film(&client);
    client.put(BUCKET, "other", &film[..1 << 20]);
    let download = SlowDownload::begin(server.s3);
    client.put(BUCKET, "film", b"overwritten");
    client.expect(204, &Call::object("DELETE", BUCKET, "other"));
    server.wait_until("the later deletion is swept", DEADLINE, |server| {
        garbage(server) <= 1
    });
    assert!(download.finish() == film);
    server.wait_until("the film is swept", DEADLINE, |server| garbage(server) == 0);
}

/// The download uses the old placement of the second part, and the overwritten version no longer
/// leads to the new placement.
#[test]
#[ignore = "long: use tests/run"]
fn f86_a_download_outlasts_a_reencode_and_an_overwrite() {
    let config = "[worker]\ngarbage_grace_seconds = 1\ninventory_period_seconds = 1\n";
    let mut server = Server::prepare("moved-download")
        .on_sqlite()
        .with_config(config);
    server.restart();
    let client = server.client();
    client.create_bucket(BUCKET);
    let film = Random::new(86).bytes(FILM_BYTES + (6 << 20));
    let upload = Call::object("POST", BUCKET, "film");
    let begun = client.expect(200, &upload.clone().flag("uploads"));
    let id = Element::parse(&begun.body).text_of("UploadId").to_owned();
    let mut parts = String::new();
    for (number, part) in (1..).zip(film.chunks(FILM_BYTES)) {
        let call = Call::object("PUT", BUCKET, "film").query("uploadId", &id);
        let call = call.query("partNumber", &number.to_string()).body(part);
        let etag = client.expect(200, &call).etag();
        parts += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let parts = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
    client.expect(200, &upload.query("uploadId", &id).body(parts.as_bytes()));
    let old: Vec<PathBuf> = (1..=6)
        .flat_map(|drive| data_files(&server.drive(drive)))
        .filter(|path| path.to_string_lossy().contains("/fragments/"))
        .collect();
    assert!(!old.is_empty());

    let download = SlowDownload::begin(server.s3);
    server.admin_does(&["policy", "update", "default", "--erasure", "3+2"]);
    server.admin_does(&["bucket", "reencode", BUCKET]);
    server.wait_until("the old fragments are deleted", DEADLINE, |_| {
        !old.iter().any(|path| path.exists())
    });
    client.put(BUCKET, "film", b"overwritten");
    assert!(download.finish() == film);
}

/// With the default grace period of an hour.
#[test]
#[ignore = "long: use tests/run"]
fn f83_a_full_cluster_takes_writes_after_deletes_while_a_download_continues() {
    let server = Server::prepare("full-cluster").in_cluster();
    let folder = server.data().parent().unwrap().to_owned();
    let Some(_disk) = SmallDisk::at(folder, 360) else {
        println!("skipped: it needs root and may mount tmpfs");
        return;
    };
    let mut server = server.with_config("[storage_node]\nreserve_bytes = 209715200\n");
    server.restart();
    let client = server.client();
    let film = put_film(&client);
    let put = |key: &str| client.send(&Call::object("PUT", BUCKET, key).body(&film[..2 << 20]));
    let stored = (0..180).find(|number| put(&format!("k{number}")).status != 200);
    let stored = stored.expect("the drives fill up");

    let download = SlowDownload::begin(server.s3);
    client.expect(204, &Call::object("DELETE", BUCKET, "film"));
    for number in 0..stored {
        client.expect(204, &Call::object("DELETE", BUCKET, &format!("k{number}")));
    }
    server.wait_until("deleted objects are swept", DEADLINE, |server| {
        garbage(server) < stored
    });
    server.wait_until("there is space", DEADLINE, |_| put("after").status == 200);
    assert!(download.finish() == film);
}

#[test]
#[ignore = "long: use tests/run"]
fn f84_a_process_with_the_former_root_key_does_not_revive_it() {
    const OLD: (&str, &str) = (ACCESS_KEY, SECRET_KEY);
    const NEW: (&str, &str) = ("THENEWROOTKEY", "the-secret-of-the-new-root-key");
    const NEW_SECRET: (&str, &str) = (NEW.0, "another-secret-of-the-same-key");
    let mut server = start("root-key");
    let s3 = server.s3;
    let works = |(access_key, secret_key): (&str, &str)| {
        let client = Client::new(s3, access_key, secret_key);
        client.send(&Call::new("GET", "/")).status == 200
    };
    let restart_with = |server: &mut Server, (access_key, secret_key): (&str, &str)| {
        let gateway = server.cluster().process("g2");
        assert!(gateway.stop());
        gateway.set_variable("HOLDFAST_ACCESS_KEY", access_key);
        gateway.set_variable("HOLDFAST_SECRET_KEY", secret_key);
        gateway.restart();
    };
    for (former, current) in [(OLD, NEW), (NEW, NEW_SECRET)] {
        for key in [current, former] {
            restart_with(&mut server, key);
            assert!(works(current) && !works(former), "started with {key:?}");
        }
    }
    let log = server.cluster().process("g2").log();
    assert_eq!(log.matches("hold a former root key").count(), 2, "{log}");

    // The workers started with the first key.
    let admin = |words: &[&str]| {
        Command::new(binary())
            .arg("admin")
            .args(words)
            .args(["--endpoint", &format!("http://{}", server.admin)])
            .env("HOLDFAST_ACCESS_KEY", NEW_SECRET.0)
            .env("HOLDFAST_SECRET_KEY", NEW_SECRET.1)
            .output()
            .unwrap()
    };
    let refused = admin(&["key", "delete", NEW.0]);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(said.contains("this is the root key"), "{refused:?}");
    let imported = admin(&[
        "key",
        "create",
        "--access-key",
        OLD.0,
        "--secret-key",
        OLD.1,
    ]);
    assert!(imported.status.success(), "{imported:?}");
    restart_with(&mut server, OLD);
    assert!(
        works(OLD) && !works(NEW_SECRET),
        "an imported key may return"
    );

    // A mistyped secret replaces the right one. An import can't be signed with it, because it is
    // unknown.
    restart_with(&mut server, (OLD.0, "a-secret-that-was-mistyped"));
    let gateway = server.cluster().process("g2");
    gateway.set_variable("HOLDFAST_REVIVE_ROOT_KEY", "1");
    restart_with(&mut server, OLD);
    assert!(works(OLD), "the right secret is back");
}

/// HAProxy with the shipped configuration, changed only in how it reaches the gateways.
struct Balancer {
    process: Child,
    s3: SocketAddr,
    log: PathBuf,
}

impl Balancer {
    fn start(server: &mut Server) -> Self {
        let s3 = free_address();
        let shipped = "docker/cluster/haproxy.cfg";
        let mut config = fs::read_to_string(shipped)
            .unwrap()
            .replace("maxconn 8000", "maxconn 100")
            .replace("none resolvers docker", "none")
            .replace("bind :9000", &format!("bind {s3}"))
            .replace("bind :9001", &format!("bind {}", free_address()));
        for number in [1, 2] {
            let gateway = server.cluster().process(&format!("g{number}"));
            let at = |address| format!("{address} port {}", gateway.admin.port());
            config = config
                .replace(
                    &format!("gateway{number}:9000 send-proxy-v2"),
                    &at(gateway.listen),
                )
                .replace(&format!("gateway{number}:9001"), &at(gateway.admin));
        }
        let file = server.data().with_file_name("haproxy.cfg");
        fs::write(&file, config).unwrap();
        let log = file.with_extension("log");
        let mut command = Command::new("haproxy");
        let command = command.arg("-db").arg("-f").arg(file);
        let process = command.stderr(File::create(&log).unwrap()).spawn().unwrap();
        let mut balancer = Self { process, s3, log };
        server.wait_until("HAProxy serves", DEADLINE, |_| {
            let ended = balancer.process.try_wait().unwrap();
            assert!(ended.is_none(), "{}", balancer.log());
            http::get(s3, "/").is_ok()
        });
        balancer
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.process.kill().ok();
        self.process.wait().ok();
    }
}

#[test]
#[ignore = "long: use tests/run"]
fn f85_haproxy_lets_a_stopping_gateway_finish_its_downloads() {
    if Command::new("haproxy").arg("-v").output().is_err() {
        println!("skipped: it needs the package haproxy");
        return;
    }
    let config = "[storage_node]\nreserve_bytes = 0\n[gateway]\nstop_timeout_seconds = 600\n";
    let mut server = Server::prepare("haproxy").in_cluster().with_config(config);
    server.restart();
    let film = put_film(&server.client());
    let balancer = Balancer::start(&mut server);
    // The gateway with fewer connections gets the next one, so each gets a download.
    let downloads = [(); 3].map(|()| SlowDownload::begin(balancer.s3));
    server.cluster().process("g1").signal("TERM");
    server.wait_until("the gateway refuses connections", DEADLINE, |server| {
        http::connect(server.s3).is_err()
    });
    let client = Client::new(balancer.s3, ACCESS_KEY, SECRET_KEY);
    server.wait_until("HAProxy has noticed", DEADLINE, |_| {
        client.expect(200, &Call::object("HEAD", BUCKET, "film"));
        balancer.log().contains("s3/gateway1 is DOWN")
    });
    // Wait longer than the default stop timeout.
    thread::sleep(Duration::from_secs(31));
    let finishing = downloads.map(|download| thread::spawn(|| download.finish()));
    for download in finishing {
        assert!(download.join().unwrap() == film);
    }
}
