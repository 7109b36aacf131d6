//! Starts, waits for, kills and restarts the real binary, on free ports and in its own folder.

use std::collections::VecDeque;
use std::fs::{self, File, OpenOptions};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use super::client::Client;
use super::cluster::{Cluster, Role};
use super::http::{self, Response};
use super::postgres::{self, Pair};

/// The root key that test servers are given.
pub const ACCESS_KEY: &str = "HOLDFASTTESTKEY";
/// The root key's secret.
pub const SECRET_KEY: &str = "a-secret-that-only-the-tests-know";

/// The timeout for a server to start.
const START_DEADLINE: Duration = Duration::from_secs(60);

/// Test ports are below the kernel's ephemeral port range.
const FIRST_PORT: u16 = 21_000;
const PORTS: u16 = 11_000;
/// Number of its most recent ports that a test process keeps reserved. Each costs a file
/// descriptor.
const RESERVED_PORTS: usize = 200;

/// A test server and its folder. On drop it is killed, and its folder is removed unless the test
/// failed. It may be a whole cluster, in which case requests go to the gateways and actions apply
/// to all processes.
#[derive(Debug)]
pub struct Server {
    /// The test's folder, with the data folder and the log.
    folder: PathBuf,
    /// The S3 address.
    pub s3: SocketAddr,
    /// The admin API's address.
    pub admin: SocketAddr,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    child: Option<Child>,
    cluster: Option<Cluster>,
}

impl Server {
    /// Starts the default: six drives, 4+2.
    pub fn start(name: &str) -> Self {
        let mut server = Self::prepare(name);
        server.restart();
        server
    }

    /// Prepares the same server as `start` without starting it.
    pub fn prepare(name: &str) -> Self {
        let s3 = free_address();
        let folder = root_folder().join(format!("{name}-{}", s3.port()));
        fs::remove_dir_all(&folder).ok();
        fs::create_dir_all(&folder).expect("the test folder can be made");
        Self {
            folder,
            s3,
            admin: free_address(),
            arguments: Vec::new(),
            environment: Vec::new(),
            child: None,
            cluster: None,
        }
        .on(&std::env::var("HOLDFAST_TEST_METADATA").unwrap_or_default())
    }

    fn on(self, metadata: &str) -> Self {
        match metadata {
            "postgres" => self.on_postgres(),
            "cluster" => self.in_cluster(),
            _ => self,
        }
    }

    /// Stores the metadata in a new PostgreSQL database, from the next start on.
    pub fn on_postgres(self) -> Self {
        let database = self.database();
        postgres().run("dropdb", &["--force", "--if-exists", &database]);
        assert!(
            postgres().run("createdb", &[&database]),
            "a database is made"
        );
        let url = postgres().url(&database, "serve");
        self.on_database(&url)
    }

    /// Stores the metadata in SQLite in the data folder, regardless of the test run's default.
    pub fn on_sqlite(mut self) -> Self {
        self.environment.retain(|(name, _)| name != METADATA_URL);
        self.cluster = None;
        self
    }

    /// Makes the server a cluster of several processes. Call it before the first start.
    pub fn in_cluster(self) -> Self {
        let mut server = self.on_postgres();
        let cluster = Cluster::prepare(&server.folder);
        let front = cluster.all(Role::Gateway).next().expect("there is one");
        (server.s3, server.admin) = (front.listen, front.admin);
        server.cluster = Some(cluster);
        server
    }

    /// Makes the server a cluster that reuses this single-machine store's drives. Its metadata must
    /// be moved to the cluster's database before the first start.
    pub fn around_its_drives(mut self, count: usize) -> Self {
        let drives = (1..=count).map(|number| self.drive(number)).collect();
        let keys = self.data().join("master-keys");
        let cluster = Cluster::around(&self.folder, drives, &keys);
        let front = cluster.all(Role::Gateway).next().expect("there is one");
        (self.s3, self.admin) = (front.listen, front.admin);
        self.cluster = Some(cluster);
        self
    }

    /// Routes connections to the nodes and the database through links that can be cut. Call it
    /// before the cluster's first start.
    pub fn with_links(mut self) -> Self {
        let listen = self.cluster().link(postgres().socket());
        let url = self.variable(METADATA_URL);
        let database = url.split(['/', '?']).nth(3).expect("a URL names one");
        let url = format!("postgres://holdfast@{listen}/{database}");
        self.on_database(&url)
    }

    /// Stores the metadata in a new database on `pair`, with a URL that names both servers.
    pub fn on_pair(self, pair: &Pair) -> Self {
        let database = self.database();
        pair.sql("postgres", &format!("CREATE DATABASE {database}"));
        self.on_database(&pair.url(&database))
    }

    /// Stores the metadata in the database at `url`, from the next start on.
    pub fn on_database(mut self, url: &str) -> Self {
        self.environment.retain(|(name, _)| name != METADATA_URL);
        self.with_environment(METADATA_URL, url)
    }

    /// Whether it is a cluster.
    pub fn is_cluster(&self) -> bool {
        self.cluster.is_some()
    }

    /// Returns how far the server's time may differ from this machine's. With PostgreSQL it uses
    /// the database's clock, which is known only to half a round trip
    /// (`metadata/src/engine/database_clock.rs`).
    pub fn clock_off_ms(&self) -> u64 {
        let is_on_postgres = self
            .environment
            .iter()
            .any(|(name, _)| name == METADATA_URL);
        if is_on_postgres { 100 } else { 0 }
    }

    /// The processes of a cluster.
    pub fn cluster(&mut self) -> &mut Cluster {
        self.cluster.as_mut().expect("it is a cluster")
    }

    /// The processes of a cluster, read-only.
    pub fn processes(&self) -> impl Iterator<Item = &crate::cluster::Process> {
        self.cluster.iter().flat_map(|it| &it.processes)
    }

    /// The name of its PostgreSQL database.
    pub fn database(&self) -> String {
        format!("test_{}", self.s3.port())
    }

    /// Returns the value of one of its environment variables.
    pub fn variable(&self, name: &str) -> String {
        let found = self.environment.iter().find(|(set, _)| set == name);
        found.expect("it is set").1.clone()
    }

    /// Returns its environment variables, except for the root key.
    pub fn environment(&self) -> impl Iterator<Item = (String, String)> {
        self.environment.clone().into_iter()
    }

    /// Adds command line arguments, from the next start on.
    pub fn with_arguments(mut self, arguments: &[&str]) -> Self {
        self.arguments
            .extend(arguments.iter().map(|&argument| argument.to_owned()));
        self
    }

    /// Sets the layout for the first start, and the number of drives unless the server is a
    /// cluster.
    pub fn with_layout(self, drives: &str, layout: &str) -> Self {
        if self.is_cluster() {
            return self.with_config(&format!("[cluster]\nlayout = \"{layout}\"\n"));
        }
        self.with_arguments(&["--drives", drives, "--layout", layout])
    }

    /// Adds an environment variable, from the next start on.
    pub fn with_environment(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Replaces the further command line arguments, from the next start on.
    pub fn set_arguments(&mut self, arguments: &[&str]) {
        self.arguments = arguments.iter().map(|it| (*it).to_owned()).collect();
    }

    /// Sets or replaces a variable, from the next start on.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Uses a configuration file with this text, from the next start on.
    pub fn with_config(self, text: &str) -> Self {
        let file = self.folder.join("holdfast.toml");
        fs::write(&file, text).expect("a configuration can be written");
        let file = file.display().to_string();
        self.with_arguments(&["--config", &file])
    }

    /// The configuration file that it is started with, if any.
    pub fn config(&self) -> Option<&str> {
        let at = self.arguments.iter().position(|word| word == "--config")?;
        self.arguments.get(at + 1).map(String::as_str)
    }

    /// The data folder.
    pub fn data(&self) -> PathBuf {
        self.folder.join("data")
    }

    /// The folder of drive `number`, counted from 1.
    pub fn drive(&self, number: usize) -> PathBuf {
        self.data().join("drives").join(format!("{number:02}"))
    }

    /// A client with the root key.
    pub fn client(&self) -> Client {
        let client = Client::new(self.s3, ACCESS_KEY, SECRET_KEY);
        let Some(cluster) = &self.cluster else {
            return client;
        };
        let gateways = cluster.all(Role::Gateway).map(|it| it.listen);
        client.through(gateways.collect())
    }

    /// Returns a client for one gateway of a cluster.
    pub fn client_of(&self, gateway: &str) -> Client {
        let cluster = self.cluster.as_ref().expect("it is a cluster");
        let mut gateways = cluster.all(Role::Gateway);
        let gateway = gateways.find(|it| it.name == gateway);
        let address = gateway.expect("there is one").listen;
        Client::new(address, ACCESS_KEY, SECRET_KEY)
    }

    /// The process id.
    pub fn pid(&self) -> u32 {
        self.child.as_ref().expect("the server runs").id()
    }

    /// Starts it (again) and waits until it is ready.
    pub fn restart(&mut self) {
        self.restart_until(Self::is_ready);
    }

    /// Returns whether the server is ready and has all its expected drives.
    pub fn is_ready(&self) -> bool {
        match &self.cluster {
            Some(cluster) => cluster.is_ready(),
            None => self.admin_get("/readyz").is_ok_and(|r| r.status == 200),
        }
    }

    /// Starts the server and waits until `is_ready` returns true.
    pub fn restart_until(&mut self, is_ready: impl FnMut(&Self) -> bool) {
        self.spawn();
        self.wait_until("it is ready", START_DEADLINE, is_ready);
    }

    /// Starts the server and waits until it responds. With drives missing it may never become
    /// ready.
    pub fn restart_degraded(&mut self) {
        self.spawn();
        self.wait_until("it is alive", START_DEADLINE, |server| {
            server.admin_get("/healthz").is_ok_and(|r| r.status == 200)
                && http::connect(server.s3).is_ok()
        });
    }

    /// Starts a server that must refuse to start, and returns its output.
    pub fn start_refused(&mut self) -> String {
        let said_before = self.log().len();
        self.spawn();
        let mut child = self.child.take().expect("it was started");
        let started = Instant::now();
        let ended = loop {
            if let Some(ended) = child.try_wait().expect("a child can be asked") {
                break ended;
            }
            if started.elapsed() > START_DEADLINE {
                child.kill().expect("a child can be killed");
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        let said = self.log().split_off(said_before);
        assert_eq!(ended.code(), Some(1), "it refuses to start:\n{said}");
        said
    }

    fn spawn(&mut self) {
        let config = self.config().map(fs::read_to_string);
        if let Some(cluster) = &mut self.cluster {
            let config = config.transpose().expect("a configuration can be read");
            return cluster.start(&config.unwrap_or_default(), &self.environment);
        }
        assert!(self.child.is_none(), "it is stopped before it is started");
        let log = self.open_log();
        let child = Command::new(binary())
            .arg("serve")
            .arg("--data")
            .arg(self.data())
            .args(["--listen", &self.s3.to_string()])
            .args(["--admin-listen", &self.admin.to_string()])
            .args(&self.arguments)
            .env("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
            .env("HOLDFAST_SECRET_KEY", SECRET_KEY)
            // Stories mount a special disk for one drive and leave the others in the test folder.
            .env("HOLDFAST_SHARED_DISK", "true")
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log can be shared"))
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        self.child = Some(child);
    }

    /// Waits until `holds` returns true, or fails with the end of the log. `deadline` is for an
    /// idle machine, and is tripled to allow for slow machines and parallel tests.
    pub fn wait_until(
        &mut self,
        what: &str,
        deadline: Duration,
        mut holds: impl FnMut(&Self) -> bool,
    ) {
        let started = Instant::now();
        let deadline = deadline * 3;
        let mut check_began = started;
        while !holds(self) {
            // Put its last log line first, because the run's summary shows only two lines of a
            // failure.
            if let Some((name, status, log)) = self.ended() {
                let last = log.lines().next_back().unwrap_or_default();
                let end = self.log_end();
                panic!("{name} ended ({status}) before {what}: {last}\n{end}");
            }
            assert!(
                started.elapsed() < deadline,
                "not after {deadline:?}: {what}\n{}",
                self.log_end()
            );
            // Back off during a long wait, because many checks start a process and would starve
            // other tests.
            let rest = (check_began.elapsed() * 4).min(started.elapsed() / 10);
            std::thread::sleep(rest.clamp(Duration::from_millis(20), Duration::from_secs(1)));
            check_began = Instant::now();
        }
    }

    /// Returns the name, exit status and log of a process that exited on its own.
    fn ended(&mut self) -> Option<(String, ExitStatus, String)> {
        if let Some(cluster) = &mut self.cluster {
            let (name, status) = cluster.ended()?;
            let log = cluster.process(&name).log();
            return Some((name, status, log));
        }
        let status = self.child.as_mut()?.try_wait();
        let status = status.expect("a child can be asked")?;
        Some(("serve".to_owned(), status, self.log()))
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        if let Some(cluster) = &mut self.cluster {
            cluster.kill();
        }
        if let Some(mut child) = self.child.take() {
            child.kill().expect("a child can be killed");
            child.wait().expect("a killed child ends");
        }
    }

    /// Stops the server gracefully and waits for it. Returns whether it exited successfully.
    pub fn stop(&mut self) -> bool {
        if let Some(cluster) = &mut self.cluster {
            return cluster.stop();
        }
        let mut child = self.child.take().expect("the server runs");
        let pid = child.id().to_string();
        // The shell's own `kill`, because a minimal system has no such program.
        let told = Command::new("sh")
            .args(["-c", "kill -TERM $0", &pid])
            .status();
        assert!(told.is_ok_and(|status| status.success()), "kill works");
        child.wait().expect("it ends").success()
    }

    /// Sends an unauthenticated GET to the admin listener. For a cluster, `/metrics` returns the
    /// concatenated metrics of its workers and gateways.
    pub fn admin_get(&self, path: &str) -> std::io::Result<Response> {
        if let Some(cluster) = self.cluster.as_ref().filter(|_| path == "/metrics") {
            return cluster.metrics();
        }
        http::get(self.admin, path)
    }

    /// Returns the process's peak resident memory in KiB.
    pub fn peak_memory_kib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()))
            .expect("the process can be looked at");
        status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .and_then(|line| line.trim().trim_end_matches("kB").trim().parse().ok())
            .expect("the kernel states VmHWM")
    }

    /// Returns the log across all restarts.
    pub fn log(&self) -> String {
        match &self.cluster {
            Some(cluster) => cluster.log(),
            None => fs::read_to_string(self.folder.join("log")).unwrap_or_default(),
        }
    }

    /// The last lines of the log.
    pub fn log_end(&self) -> String {
        if let Some(cluster) = &self.cluster {
            return cluster.log_ends();
        }
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    fn open_log(&self) -> File {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.folder.join("log"))
            .expect("a log can be opened")
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("the server's folder is kept: {}", self.folder.display());
            eprintln!("the end of its log:\n{}", self.log_end());
        } else {
            fs::remove_dir_all(&self.folder).ok();
        }
    }
}

/// The environment variable with the metadata database's URL.
pub(super) const METADATA_URL: &str = "HOLDFAST_METADATA_URL";

/// Returns the PostgreSQL server of this test process. With `HOLDFAST_TEST_METADATA=postgres`,
/// every test server keeps its metadata there. With `cluster`, each is also a cluster.
pub fn postgres() -> &'static postgres::Server {
    static POSTGRES: OnceLock<postgres::Server> = OnceLock::new();
    let start = || postgres::Server::start().expect("PostgreSQL is installed");
    POSTGRES.get_or_init(start)
}

/// Returns the binary under test: `HOLDFAST_BINARY`, or else the one built with the tests.
pub fn binary() -> PathBuf {
    match std::env::var_os("HOLDFAST_BINARY") {
        Some(path) => path.into(),
        None => profile_folder().join("holdfast"),
    }
}

/// Returns the profile's target folder, such as `target/debug`. Test programs are in
/// `build/PACKAGE/HASH/out` below it.
fn profile_folder() -> PathBuf {
    let program = std::env::current_exe().expect("a test program has a path");
    let folder = program.ancestors().nth(5);
    folder.expect("it is below Cargo's target folder").into()
}

/// Returns the parent of all test folders. `tests/run` sets a RAM disk for the parts that don't
/// test durability.
pub(super) fn root_folder() -> PathBuf {
    let on_disk = || profile_folder().with_file_name("tmp").join("e2e");
    std::env::var_os("HOLDFAST_TEST_FOLDER").map_or_else(on_disk, PathBuf::from)
}

/// Returns an unused address. While it is among this process's latest [`RESERVED_PORTS`], the UDP
/// port of the same number is held, so that no other test process takes it while its server is
/// down.
pub fn free_address() -> SocketAddr {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    static RESERVED: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let own = (std::process::id() as u16).wrapping_mul(37);
    for _ in 0..PORTS {
        let offset = own.wrapping_add(NEXT.fetch_add(1, Ordering::SeqCst)) % PORTS;
        let address = SocketAddr::from(([127, 0, 0, 1], FIRST_PORT + offset));
        if let Ok(reservation) = UdpSocket::bind(address)
            && TcpListener::bind(address).is_ok()
        {
            let mut reserved = RESERVED.lock().expect("nobody panics with it");
            reserved.push_front(reservation);
            reserved.truncate(RESERVED_PORTS);
            return address;
        }
    }
    panic!("no port is free");
}
