//! `holdfast cluster run`: two machines with all roles in one process, beside a separate node and a separate gateway.
//! With `HOLDFAST_OTHER_BINARY` the separate node runs that release.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use super::DEADLINE;
use crate::support::client::{Call, Client};
use crate::support::http;
use crate::support::postgres::new_folder;
use crate::support::server::{ACCESS_KEY, SECRET_KEY, binary, free_address, postgres};

const DATABASE: &str = "machines";
const MASTER_KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

struct Machine {
    name: &'static str,
    /// `machine`, `node` or `gateway`, as `admin certs` calls it.
    kind: &'static str,
    folder: PathBuf,
    s3: SocketAddr,
    admin: SocketAddr,
    node: SocketAddr,
    child: Option<Child>,
}

impl Machine {
    fn new(root: &Path, kind: &'static str, name: &'static str) -> Self {
        certs(root, &[kind, name]);
        let folder = root.join(name);
        let (s3, admin, node) = (free_address(), free_address(), free_address());
        let (data, drive) = (folder.join("data"), folder.join("drive"));
        let peers = root.join(format!("certs/{kind}-{name}"));
        fs::create_dir_all(&drive).unwrap();
        let config = format!(
            "cluster = {{ data = {data:?}, layout = 'copies:3' }}\n\
             metadata.connections = 8\ngateway.listen = '{s3}'\nadmin.listen = '{admin}'\n\
             peers.certs = {peers:?}\n\
             [storage_node]\nnode = '{name}'\nzone = '{name}'\nlisten = '{node}'\n\
             drives = [{drive:?}]\nshared_disk = true\nreserve_bytes = 0\n"
        );
        fs::write(folder.join("holdfast.toml"), config).unwrap();
        let lines = environment().map(|(name, value)| format!("{name}={value}\n"));
        fs::write(folder.join("environment"), lines.concat()).unwrap();
        Self {
            name,
            kind,
            folder,
            s3,
            admin,
            node,
            child: None,
        }
    }

    fn start(&mut self, flags: &[&str]) {
        let other = std::env::var_os("HOLDFAST_OTHER_BINARY").map_or_else(binary, PathBuf::from);
        let (program, words): (_, &[&str]) = match self.kind {
            "machine" => (binary(), &["cluster", "run"]),
            "node" => (other, &["storage-node"]),
            _ => (binary(), &["gateway"]),
        };
        let log = File::create(self.folder.join("log")).unwrap();
        let mut command = Command::new(program);
        command.args(words).args(flags).envs(environment());
        command
            .arg("--config")
            .arg(self.folder.join("holdfast.toml"));
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap());
        self.child = Some(command.stderr(log).spawn().unwrap());
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.join("log")).unwrap()
    }

    fn wait_until(&self, what: &str, mut holds: impl FnMut() -> bool) {
        let began = Instant::now();
        while !holds() {
            assert!(
                began.elapsed() < DEADLINE,
                "{}: {what}\n{}",
                self.name,
                self.log()
            );
            std::thread::sleep(Duration::from_millis(100));
        }
    }

    fn wait_for_log(&self, part: &str) {
        self.wait_until(part, || self.log().contains(part));
    }

    fn terminate(&self) {
        let pid = self.child.as_ref().unwrap().id().to_string();
        assert!(Command::new("kill").arg(pid).status().unwrap().success());
    }

    fn exit_code(&mut self) -> Option<i32> {
        let mut child = self.child.take().unwrap();
        self.wait_until("it ends", || child.try_wait().unwrap().is_some());
        child.wait().unwrap().code()
    }

    /// `holdfast admin`, which finds the endpoint and the key from the configuration file.
    fn admin(&self, words: &[&str]) -> Output {
        let mut command = Command::new(binary());
        command.env_clear().arg("admin").args(words).arg("--config");
        command
            .arg(self.folder.join("holdfast.toml"))
            .output()
            .unwrap()
    }

    fn admin_does(&self, words: &[&str]) -> String {
        let output = self.admin(words);
        assert!(
            output.status.success(),
            "{words:?}: {output:?}\n{}",
            self.log()
        );
        String::from_utf8(output.stdout).unwrap()
    }

    fn status_of(&self, path: &str) -> Option<u16> {
        http::get(self.admin, path).ok().map(|it| it.status)
    }

    fn metrics(&self) -> String {
        String::from_utf8(http::get(self.admin, "/metrics").unwrap().body).unwrap()
    }

    fn client(&self) -> Client {
        Client::new(self.s3, ACCESS_KEY, SECRET_KEY)
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().ok();
            child.wait().ok();
        }
        fs::remove_dir_all(&self.folder).ok();
    }
}

fn environment() -> [(&'static str, String); 4] {
    [
        ("HOLDFAST_ACCESS_KEY", ACCESS_KEY.to_owned()),
        ("HOLDFAST_SECRET_KEY", SECRET_KEY.to_owned()),
        ("HOLDFAST_MASTER_KEYS", MASTER_KEY.to_owned()),
        (
            "HOLDFAST_METADATA_URL",
            postgres().url(DATABASE, "machines"),
        ),
    ]
}

fn certs(root: &Path, words: &[&str]) {
    let mut command = Command::new(binary());
    command.args(["admin", "certs"]).args(words).arg("--dir");
    let output = command.arg(root.join("certs")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// The roles in the table of processes, sorted.
fn registered() -> String {
    let query = "SELECT string_agg(lower(detail::json->>'role'), ' ' ORDER BY detail::json->>'role') \
                 FROM processes";
    let mut psql = postgres().client("psql");
    let output = psql.args(["-At", "-c", query, DATABASE]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

#[test]
#[ignore = "long: use tests/run"]
fn one_process_is_gateway_worker_and_storage_node() {
    let root = new_folder("machines");
    certs(&root, &["init"]);
    let kinds = [
        ("machine", "m1"),
        ("machine", "m2"),
        ("node", "n3"),
        ("gateway", "g3"),
    ];
    let [mut m1, mut m2, mut n3, mut g3] =
        kinds.map(|(kind, name)| Machine::new(&root, kind, name));
    for machine in [&mut m1, &mut m2, &mut n3] {
        machine.start(&[]);
    }
    serves_its_drives_without_a_database(&m1);
    m2.wait_for_log("waiting for the metadata database");
    m2.terminate();
    assert_eq!(m2.exit_code(), Some(0), "{}", m2.log());

    assert!(postgres().run("createdb", &[DATABASE]));
    m1.wait_for_log("Holdfast gateway serves S3");
    m2.start(&["--layout", "2+1"]);
    assert_eq!(
        m2.exit_code(),
        Some(1),
        "a gateway that can't start ends the node too"
    );
    assert!(m2.log().contains("copies:3"), "{}", m2.log());
    m2.start(&[]);
    g3.start(&[]);
    m2.wait_for_log("Holdfast gateway serves S3");
    g3.wait_for_log("Holdfast gateway serves S3");
    assert_eq!(registered(), "gateway gateway gateway worker worker");
    for node in [&m1, &m2, &n3] {
        g3.admin_does(&[
            "node",
            "add",
            node.name,
            "--address",
            &node.node.to_string(),
        ]);
    }
    let gateways = [&m1, &m2, &g3];
    for gateway in gateways {
        gateway.wait_until("it sees all drives", || {
            let online = gateway.metrics().matches("state=\"online\"} 1").count();
            online >= 3 && gateway.status_of("/readyz?writes") == Some(200)
        });
    }

    let body = vec![7; 600_000];
    m1.client().create_bucket("films");
    for writer in gateways {
        let put = Call::object("PUT", "films", writer.name).body(&body);
        writer
            .client()
            .expect(200, &put.header("x-amz-server-side-encryption", "AES256"));
        for reader in gateways {
            assert!(reader.client().get("films", writer.name).body == body);
        }
    }
    one_page_has_the_metrics_of_both_roles(&m1, &g3);
    for gateway in gateways {
        // Only one of the two workers holds the lease, and only one knows about a verification.
        gateway.wait_until("the worker that repairs answers", || {
            let said = gateway.admin_does(&["repair", "status", "--json"]);
            serde_json::from_str::<Value>(&said).unwrap()["state"] != "standby"
        });
        gateway.admin_does(&["verify"]);
    }
    assert!(!m1.log().contains("` ignores storage_node"), "{}", m1.log());

    an_upload_in_flight_keeps_its_drives(&mut m1, &body);
    assert!(m2.client().get("films", "last").body == body);
    assert_eq!(registered(), "gateway gateway worker");
    g3.admin_does(&["bucket", "list"]);
    drop((m1, m2, n3, g3));
    fs::remove_dir_all(root).unwrap();
}

fn serves_its_drives_without_a_database(machine: &Machine) {
    machine.wait_for_log("waiting for the metadata database");
    assert!(TcpStream::connect(machine.node).is_ok());
    assert!(machine.log().contains("serves its drives"));
    assert!(TcpStream::connect(machine.s3).is_err());
    assert_eq!(machine.status_of("/healthz"), Some(200));
    assert_eq!(machine.status_of("/readyz"), Some(503));
    let said = String::from_utf8(machine.admin(&["bucket", "list"]).stderr).unwrap();
    assert!(said.contains("waiting for the metadata database"), "{said}");
}

fn one_page_has_the_metrics_of_both_roles(machine: &Machine, gateway: &Machine) {
    let (page, gateways) = (machine.metrics(), gateway.metrics());
    let mut series = BTreeSet::new();
    for line in page.lines().filter(|line| !line.is_empty()) {
        let name = match line.starts_with('#') {
            true => line,
            false => line.rsplit_once(' ').unwrap().0,
        };
        assert!(series.insert(name), "{name} is there twice");
    }
    for kind in gateways.lines().filter(|line| line.starts_with("# TYPE")) {
        assert!(series.contains(kind), "{kind} is missing");
    }
    assert!(page.contains("operation=\"CreateBucket\""), "{page}");
    assert!(
        page.contains("holdfast_bucket_objects{bucket=\"films\"}"),
        "{page}"
    );
}

fn an_upload_in_flight_keeps_its_drives(machine: &mut Machine, body: &[u8]) {
    let put = Call::object("PUT", "films", "last").body(body);
    let request = machine
        .client()
        .signed(&put.unsigned_header("expect", "100-continue"));
    let (head, body) = request.split_at(request.len() - body.len());
    let mut connection = BufReader::new(http::connect(machine.s3).unwrap());
    connection.get_mut().write_all(head).unwrap();
    let mut interim = [0; 25];
    connection.read_exact(&mut interim).unwrap();
    assert_eq!(&interim, b"HTTP/1.1 100 Continue\r\n\r\n");

    machine.terminate();
    machine.wait_until("S3 is closed", || TcpStream::connect(machine.s3).is_err());
    assert!(
        TcpStream::connect(machine.node).is_ok(),
        "{}",
        machine.log()
    );
    connection.get_mut().write_all(body).unwrap();
    let response = http::read_response(&mut connection, "PUT").unwrap();
    assert_eq!(response.status, 200, "{}", response.shown());
    assert_eq!(machine.exit_code(), Some(0), "{}", machine.log());
}
