//! The real binary on free ports over a folder of its own: started, waited for, killed, started
//! again.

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
/// Its secret half.
pub const SECRET_KEY: &str = "a-secret-that-only-the-tests-know";

/// A server that did not come up by now is broken.
const START_DEADLINE: Duration = Duration::from_secs(60);

/// Test ports lie below the range from which the kernel gives out ports by itself.
const FIRST_PORT: u16 = 21_000;
const PORTS: u16 = 11_000;
/// How many of its latest ports a test process keeps for itself. Each costs a file descriptor.
const RESERVED_PORTS: usize = 200;

/// A server and its folder. Dropped, it is killed, and its folder removed unless the test failed. It may
/// be a whole cluster: then what is asked of it goes to the gateways, and what is done to it is done to
/// all processes.
#[derive(Debug)]
pub struct Server {
    /// Everything of this test: data, log.
    folder: PathBuf,
    /// Where S3 is served.
    pub s3: SocketAddr,
    /// Where the admin API is.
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

    /// As `start`, but does not start it yet.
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

    /// With its metadata in a PostgreSQL database of its own, from the next start on.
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

    /// With its metadata in its data folder, whatever the other test servers have.
    pub fn on_sqlite(mut self) -> Self {
        self.environment.retain(|(name, _)| name != METADATA_URL);
        self.cluster = None;
        self
    }

    /// As a cluster of several processes, from the first start on.
    pub fn in_cluster(self) -> Self {
        let mut server = self.on_postgres();
        let cluster = Cluster::prepare(&server.folder);
        let front = cluster.all(Role::Gateway).next().expect("there is one");
        (server.s3, server.admin) = (front.listen, front.admin);
        server.cluster = Some(cluster);
        server
    }

    /// As a cluster around drives that this store has had alone: its metadata is to be moved there before the
    /// first start.
    pub fn around_its_drives(mut self, count: usize) -> Self {
        let drives = (1..=count).map(|number| self.drive(number)).collect();
        let keys = self.data().join("master-keys");
        let cluster = Cluster::around(&self.folder, drives, &keys);
        let front = cluster.all(Role::Gateway).next().expect("there is one");
        (self.s3, self.admin) = (front.listen, front.admin);
        self.cluster = Some(cluster);
        self
    }

    /// Lets what its processes send to nodes and to the database be cut off. To be said of a cluster that
    /// was never started.
    pub fn with_links(mut self) -> Self {
        let listen = self.cluster().link(postgres().socket());
        let url = self.variable(METADATA_URL);
        let database = url.split(['/', '?']).nth(3).expect("a URL names one");
        let url = format!("postgres://holdfast@{listen}/{database}");
        self.on_database(&url)
    }

    /// With its metadata in a database of these two servers, which names it.
    pub fn on_pair(self, pair: &Pair) -> Self {
        let database = self.database();
        pair.sql("postgres", &format!("CREATE DATABASE {database}"));
        self.on_database(&pair.url(&database))
    }

    /// With its metadata in the database of this address, from the next start on.
    pub fn on_database(mut self, url: &str) -> Self {
        self.environment.retain(|(name, _)| name != METADATA_URL);
        self.with_environment(METADATA_URL, url)
    }

    /// Whether it is a cluster.
    pub fn is_cluster(&self) -> bool {
        self.cluster.is_some()
    }

    /// By how much its time may differ from this machine's: over PostgreSQL it is the database's, which is
    /// known to half of a round trip (`metadata/src/engine/database_clock.rs`).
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

    /// The same processes, for reading.
    pub fn processes(&self) -> impl Iterator<Item = &crate::cluster::Process> {
        self.cluster.iter().flat_map(|it| &it.processes)
    }

    /// The name of its PostgreSQL database.
    pub fn database(&self) -> String {
        format!("test_{}", self.s3.port())
    }

    /// A variable that it is started with.
    pub fn variable(&self, name: &str) -> String {
        let found = self.environment.iter().find(|(set, _)| set == name);
        found.expect("it is set").1.clone()
    }

    /// The variables that it is started with, beside its root key.
    pub fn environment(&self) -> impl Iterator<Item = (String, String)> {
        self.environment.clone().into_iter()
    }

    /// With further command line arguments, from the next start on.
    pub fn with_arguments(mut self, arguments: &[&str]) -> Self {
        self.arguments
            .extend(arguments.iter().map(|&argument| argument.to_owned()));
        self
    }

    /// With this layout from its first start on, and with so many drives unless it is a cluster, which has
    /// those of its nodes.
    pub fn with_layout(self, drives: &str, layout: &str) -> Self {
        if self.is_cluster() {
            return self.with_config(&format!("[cluster]\nlayout = \"{layout}\"\n"));
        }
        self.with_arguments(&["--drives", drives, "--layout", layout])
    }

    /// With a variable in its environment, from the next start on.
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

    /// With a configuration file of this text, from the next start on.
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

    /// A client that asks one gateway of a cluster alone.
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

    /// Whether it serves, with all drives that it should have.
    pub fn is_ready(&self) -> bool {
        match &self.cluster {
            Some(cluster) => cluster.is_ready(),
            None => self.admin_get("/readyz").is_ok_and(|r| r.status == 200),
        }
    }

    /// Starts it (again) and waits until `is_ready` says so.
    pub fn restart_until(&mut self, is_ready: impl FnMut(&Self) -> bool) {
        self.spawn();
        self.wait_until("it is ready", START_DEADLINE, is_ready);
    }

    /// Starts it and waits until it answers at all: with drives away it may not be ready.
    pub fn restart_degraded(&mut self) {
        self.spawn();
        self.wait_until("it is alive", START_DEADLINE, |server| {
            server.admin_get("/healthz").is_ok_and(|r| r.status == 200)
                && http::connect(server.s3).is_ok()
        });
    }

    /// Starts it where it must refuse to; what it said.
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

    /// Waits until `holds`, or fails with the end of the log. The deadline is for a machine with
    /// nothing else to do; a slow one that runs other tests beside this may take thrice as long.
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
            // Its last line comes first: the summary of a run shows two lines of a failure.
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
            // Many checks start a process. In a long wait they must leave the cores to the other tests.
            let rest = (check_began.elapsed() * 4).min(started.elapsed() / 10);
            std::thread::sleep(rest.clamp(Duration::from_millis(20), Duration::from_secs(1)));
            check_began = Instant::now();
        }
    }

    /// A process that has ended by itself: its name, its status and its log.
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

    /// Asks it to stop, and waits for it to do so; true if it says that all went well.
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

    /// A GET of the admin listener, without credentials. The metrics of a cluster are those of its workers
    /// and gateways, one page after the other.
    pub fn admin_get(&self, path: &str) -> std::io::Result<Response> {
        if let Some(cluster) = self.cluster.as_ref().filter(|_| path == "/metrics") {
            return cluster.metrics();
        }
        http::get(self.admin, path)
    }

    /// The most memory that the process ever held, in KiB.
    pub fn peak_memory_kib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid()))
            .expect("the process can be looked at");
        status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .and_then(|line| line.trim().trim_end_matches("kB").trim().parse().ok())
            .expect("the kernel states VmHWM")
    }

    /// All that it ever said.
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

/// Says to `serve` where its metadata is.
pub(super) const METADATA_URL: &str = "HOLDFAST_METADATA_URL";

/// The PostgreSQL server of this test process. With `HOLDFAST_TEST_METADATA=postgres` every test server
/// has its metadata there; with `cluster` each is a cluster besides.
pub fn postgres() -> &'static postgres::Server {
    static POSTGRES: OnceLock<postgres::Server> = OnceLock::new();
    let start = || postgres::Server::start().expect("PostgreSQL is installed");
    POSTGRES.get_or_init(start)
}

/// The binary that was built with the tests, or another one that is to be put to the same test.
pub fn binary() -> PathBuf {
    match std::env::var_os("HOLDFAST_BINARY") {
        Some(path) => path.into(),
        None => profile_folder().join("holdfast"),
    }
}

/// `target/debug` or its like. Test programs are in `build/PACKAGE/HASH/out` below it.
fn profile_folder() -> PathBuf {
    let program = std::env::current_exe().expect("a test program has a path");
    let folder = program.ancestors().nth(5);
    folder.expect("it is below Cargo's target folder").into()
}

/// Where test folders are. `tests/run` names a RAM disk for the parts that don't test durability.
pub(super) fn root_folder() -> PathBuf {
    let on_disk = || profile_folder().with_file_name("tmp").join("e2e");
    std::env::var_os("HOLDFAST_TEST_FOLDER").map_or_else(on_disk, PathBuf::from)
}

/// An address that nobody listens on. While it is among this process's latest [`RESERVED_PORTS`], the UDP port
/// of the same number is held, so that no other test process hands it out when its server is down.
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
