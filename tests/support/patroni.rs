//! PostgreSQL as `docker/cluster` sets it up, on loopback: three servers under Patroni, and three
//! etcd members for leader election. `tests/run full cluster` installs both programs.
//!
//! A shell kills them all and removes their folder when its standard input closes, which happens
//! however the test process exits.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::http::{self, Response};
use super::postgres::{as_user, command, new_folder, programs};
use super::server::free_address;

const PASSWORD: &str = "of-a-test";
const DEADLINE: Duration = Duration::from_secs(90);

/// A Patroni cluster with its etcd members.
#[derive(Debug)]
pub struct Patroni {
    folder: PathBuf,
    etcds: Vec<Program>,
    servers: Vec<Server>,
    _shell: Child,
}

/// A PostgreSQL server and the Patroni that manages it.
#[derive(Debug)]
struct Server {
    patroni: Program,
    /// Runs only after [`Patroni::start_monitors`].
    monitor: Program,
    api: SocketAddr,
    listen: SocketAddr,
}

/// A program that can be started again.
#[derive(Debug)]
struct Program {
    words: Vec<String>,
    environment: Vec<(String, String)>,
    /// The base path of its log and pid files, which differ in their extension.
    file: PathBuf,
    child: Option<Child>,
}

impl Patroni {
    /// Starts the cluster and waits until two standbys follow a leader. Prints a message and
    /// returns `None` if the programs are not installed.
    pub fn start() -> Option<Self> {
        let (Some(etcd), Some(packages), Some(programs)) = (etcd(), packages(), programs()) else {
            println!(
                "skipped: it needs PostgreSQL, Patroni and etcd, which `tests/run full cluster` installs"
            );
            return None;
        };
        let folder = new_folder("patroni");
        let as_user = as_user(&folder);
        let shown = folder.display().to_string();
        // Copy the packages, because the servers' user may be unable to read their folder.
        let mut copy = Command::new("cp");
        let copied = copy
            .arg("-r")
            .args([packages, folder.join("packages")])
            .status();
        assert!(copied.is_ok_and(|status| status.success()), "cp works");
        let ours = crate::root().join("packaging/database/holdfast_database");
        let mut copy = Command::new("cp");
        let copied = copy
            .arg("-r")
            .args([ours, folder.join("packages")])
            .status();
        assert!(copied.is_ok_and(|status| status.success()), "cp works");
        write_config(&folder);

        let etcds = etcds(&etcd, &folder);
        let clients: Vec<String> = etcds
            .iter()
            .map(|(_, client)| format!("'{client}'"))
            .collect();
        let python = python().display().to_string();
        let config = format!("{shown}/patroni.yaml");
        let words = |module: &str| {
            let run = [python.as_str(), "-m", module, config.as_str()].map(str::to_owned);
            [&as_user[..], &run[..]].concat()
        };
        let servers = (1..=3).map(|number| {
            let (api, listen) = (free_address(), free_address());
            let name = format!("db{number}");
            let own = folder.join(&name);
            fs::create_dir(&own).expect("a folder can be made");
            super::postgres::as_user(&own);
            let data = own.join("data").display().to_string();
            let variables = [
                ("PATRONI_NAME", name.clone()),
                ("PATRONI_ETCD3_HOSTS", clients.join(",")),
                ("PATRONI_RESTAPI_LISTEN", api.to_string()),
                ("PATRONI_RESTAPI_CONNECT_ADDRESS", api.to_string()),
                ("PATRONI_POSTGRESQL_LISTEN", listen.to_string()),
                ("PATRONI_POSTGRESQL_CONNECT_ADDRESS", listen.to_string()),
                ("PATRONI_POSTGRESQL_DATA_DIR", data),
                ("PATRONI_POSTGRESQL_BIN_DIR", programs.display().to_string()),
                (
                    "PATRONI_POSTGRESQL_PGPASS",
                    format!("{}/pgpass", own.display()),
                ),
                ("PATRONI_SUPERUSER_PASSWORD", PASSWORD.to_owned()),
                ("PATRONI_REPLICATION_PASSWORD", PASSWORD.to_owned()),
                ("HOLDFAST_DATABASE_PASSWORD", PASSWORD.to_owned()),
                ("PYTHONPATH", format!("{shown}/packages")),
                ("HOME", shown.clone()),
            ];
            let variables = variables.map(|(name, value)| (name.to_owned(), value));
            Server {
                monitor: Program::new(
                    words("holdfast_database.monitor"),
                    variables.to_vec(),
                    folder.join(format!("{name}-monitor")),
                ),
                patroni: Program::new(words("patroni"), variables.to_vec(), folder.join(name)),
                api,
                listen,
            }
        });
        let mut all = Self {
            servers: servers.collect(),
            etcds: etcds.into_iter().map(|(etcd, _)| etcd).collect(),
            _shell: ending(&as_user, &programs, &folder),
            folder,
        };
        all.start_again();
        all.await_standbys();
        Some(all)
    }

    /// Starts every stopped etcd and Patroni.
    pub fn start_again(&mut self) {
        self.etcds.iter_mut().for_each(Program::start);
        self.servers.iter_mut().for_each(|it| it.patroni.start());
    }

    /// Starts the monitors, and waits until they have seen both standbys catch up.
    pub fn start_monitors(&mut self) {
        self.servers.iter_mut().for_each(|it| it.monitor.start());
        self.wait_until("the standbys have caught up", || {
            let has_noted = |it: &usize| self.data(*it).join("holdfast.caught-up").exists();
            (0..self.servers.len()).filter(has_noted).count() == 2
        });
    }

    fn data(&self, server: usize) -> PathBuf {
        self.folder.join(format!("db{}/data", server + 1))
    }

    /// Freezes the leader's WAL sender for this standby, which still counts as connected.
    pub fn hold_back(&self, leader: usize, standby: usize) {
        let name = format!("db{}", standby + 1);
        let query =
            format!("SELECT pid FROM pg_stat_replication WHERE application_name = '{name}'");
        let pid = self.sql(leader, &query);
        let frozen = Command::new("kill").args(["-STOP", &pid]).status();
        assert!(frozen.is_ok_and(|it| it.success()), "{pid}");
    }

    /// Stops a standby gracefully, and waits until Patroni has dropped it from the voters.
    pub fn stop_standby(&mut self, leader: usize, standby: usize) {
        self.signal(standby, "TERM");
        self.servers[standby].patroni.wait();
        let log = self.servers[leader].patroni.file.with_extension("log");
        self.wait_until("one voter is left", || {
            let log = fs::read_to_string(&log).expect("it has a log");
            let is_dropped = !self
                .sql(leader, "SHOW synchronous_standby_names")
                .contains(&format!("db{}", standby + 1));
            let last = log.rsplit_once("quorum to ").map(|it| it.1);
            is_dropped && last.is_some_and(|it| it.starts_with("0 of 1"))
        });
    }

    /// Kills a server and deletes its data.
    pub fn destroy(&mut self, server: usize) {
        self.servers[server].patroni.kill();
        let pg_ctl = programs().expect("PostgreSQL is installed").join("pg_ctl");
        let mut stop = command(&as_user(&self.folder), &pg_ctl);
        let stopped = stop
            .args(["-m", "immediate", "stop", "-D"])
            .arg(self.data(server))
            .status();
        assert!(stopped.is_ok_and(|it| it.success()), "it stops");
        fs::remove_dir_all(self.data(server)).expect("a folder can be removed");
    }

    /// Starts one server again.
    pub fn start_server(&mut self, server: usize) {
        self.servers[server].patroni.start();
    }

    /// Waits until this server has won an election and refused its promotion, or any server is promoted.
    pub fn await_election(&self, server: usize) {
        let log = self.servers[server].patroni.file.with_extension("log");
        self.wait_until("the election has ended", || {
            let leads = |it| self.sql(it, "SELECT pg_is_in_recovery()") == "f";
            fs::read_to_string(&log).is_ok_and(|it| it.contains("is not promoted"))
                || (0..self.servers.len()).any(leads)
        });
    }

    /// Kills `count` etcd members.
    pub fn kill_etcds(&mut self, count: usize) {
        self.etcds.iter_mut().take(count).for_each(Program::kill);
    }

    /// The address of the database, which names all servers.
    pub fn url(&self) -> String {
        let hosts: Vec<String> = self
            .servers
            .iter()
            .map(|it| it.listen.to_string())
            .collect();
        format!(
            "postgres://holdfast:{PASSWORD}@{}/holdfast",
            hosts.join(",")
        )
    }

    /// Returns the cluster members according to the Patronis that respond.
    fn members(&self) -> Vec<Value> {
        let views = self.servers.iter().filter_map(|it| {
            let answer = http::get_within(Duration::from_secs(2), it.api, "/cluster").ok()?;
            let mut view: Value = serde_json::from_slice(&answer.body).ok()?;
            view["members"].as_array_mut().map(std::mem::take)
        });
        views.max_by_key(Vec::len).unwrap_or_default()
    }

    /// Returns the index of the leader according to Patroni.
    pub fn leader(&self) -> Option<usize> {
        let members = self.members();
        let leads = members.iter().find(|it| it["role"] == "leader")?;
        let port = leads["port"].as_u64()?;
        let mut ports = self.servers.iter().map(|it| u64::from(it.listen.port()));
        ports.position(|it| it == port)
    }

    fn wait_until(&self, what: &str, holds: impl Fn() -> bool) {
        let began = Instant::now();
        while !holds() {
            assert!(
                began.elapsed() < DEADLINE,
                "not: {what}\n{}",
                self.log_ends()
            );
            thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits until two servers follow the third, and its commits wait for one of them.
    pub fn await_standbys(&self) {
        self.wait_until("two standbys follow a leader", || {
            let members = self.members();
            let follow = members.iter().filter(|it| it["role"] == "quorum_standby");
            follow.count() == 2 && self.leader().is_some()
        });
    }

    /// Waits until a server other than `former` is the leader, and returns its index.
    pub fn await_leader_after(&self, former: usize) -> usize {
        let leads = || self.leader().filter(|&it| it != former);
        self.wait_until("another server leads", || leads().is_some());
        leads().expect("it was there just now")
    }

    /// Performs a planned switchover to another server.
    pub fn switch_over(&self) {
        let leader = self.leader().expect("there is a leader");
        let answer = self.request_switchover(leader);
        let answer = answer.as_ref().map(Response::shown);
        assert!(
            answer.as_ref().is_ok_and(|it| it.starts_with("200")),
            "{answer:?}"
        );
        self.await_leader_after(leader);
    }

    /// Like `switch_over`, but the leader's shutdown hangs on a frozen process.
    pub fn switch_over_with_hanging_shutdown(&self) {
        let leader = self.leader().expect("there is a leader");
        let query = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'background writer'";
        let pid = self.sql(leader, query);
        let frozen = Command::new("kill").args(["-STOP", pid.trim()]).status();
        assert!(frozen.is_ok_and(|it| it.success()), "{pid}");
        let _patroni_responds_before_the_end = self.request_switchover(leader);
        self.await_leader_after(leader);
    }

    fn request_switchover(&self, leader: usize) -> io::Result<Response> {
        let body = format!("{{\"leader\": \"db{}\"}}", leader + 1);
        let request = format!(
            "POST /switchover HTTP/1.1\r\nhost: patroni\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        http::exchange(self.servers[leader].api, "POST", request.as_bytes())
    }

    /// Sends a signal to a server's Patroni, but not to PostgreSQL itself.
    pub fn signal(&self, server: usize, signal: &str) {
        self.servers[server].patroni.signal(signal);
    }

    /// Stops the standbys, and waits until the leader accepts any standby as synchronous.
    pub fn stop_standbys(&mut self) {
        let leader = self.leader().expect("there is a leader");
        let standbys = (0..self.servers.len()).filter(|&it| it != leader);
        for standby in standbys {
            self.signal(standby, "TERM");
            self.servers[standby].patroni.wait();
        }
        self.wait_until("any standby will do", || {
            self.sql(leader, "SHOW synchronous_standby_names")
                .contains('*')
        });
    }

    /// Streams the leader's WAL, as a backup tool does, until the result is dropped. The stream
    /// counts as a standby.
    pub fn copy_log(&self) -> LogCopy {
        let leader = self.leader().expect("there is a leader");
        let folder = self.folder.join("log-copy");
        fs::create_dir(&folder).expect("a folder can be made");
        let port = self.servers[leader].listen.port().to_string();
        let programs = programs().expect("PostgreSQL is installed");
        let child = Command::new(programs.join("pg_receivewal"))
            .args([
                "-h",
                "127.0.0.1",
                "-p",
                &port,
                "-U",
                "replicator",
                "--synchronous",
                "-D",
            ])
            .arg(folder)
            .env("PGPASSWORD", PASSWORD)
            .stdin(Stdio::null())
            .spawn();
        let copy = LogCopy(child.expect("it starts"));
        let counts = "SELECT count(*) FROM pg_stat_replication \
             WHERE application_name = 'pg_receivewal' AND sync_state IN ('sync', 'quorum')";
        self.wait_until("it counts as a standby", || self.sql(leader, counts) == "1");
        copy
    }

    /// Runs a statement on a server as the superuser, and returns its output.
    fn sql(&self, server: usize, statement: &str) -> String {
        let port = self.servers[server].listen.port().to_string();
        let programs = programs().expect("PostgreSQL is installed");
        let asked = Command::new(programs.join("psql"))
            .args([
                "-XAtq", "-U", "postgres", "-p", &port, "-c", statement, "-h",
            ])
            .arg(&self.folder)
            .output();
        let asked = asked.expect("psql runs");
        String::from_utf8_lossy(&asked.stdout).trim().to_owned()
    }

    /// The last lines of each program.
    fn log_ends(&self) -> String {
        let programs = self.servers.iter().map(|it| &it.patroni).chain(&self.etcds);
        let ends = programs.map(|it| {
            let log = fs::read_to_string(it.file.with_extension("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let end = lines[lines.len().saturating_sub(15)..].join("\n");
            format!("--- {}\n{end}\n", it.file.display())
        });
        ends.collect()
    }
}

/// A running `pg_receivewal`.
#[derive(Debug)]
pub struct LogCopy(Child);

impl Drop for LogCopy {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

impl Program {
    fn new(words: Vec<String>, environment: Vec<(String, String)>, file: PathBuf) -> Self {
        Self {
            words,
            environment,
            file,
            child: None,
        }
    }

    fn start(&mut self) {
        if self.child.is_some() {
            return;
        }
        let mut log = File::options();
        let log = log
            .create(true)
            .append(true)
            .open(self.file.with_extension("log"));
        let log = log.expect("a log can be opened");
        let child = Command::new(&self.words[0])
            .args(&self.words[1..])
            .envs(self.environment.iter().cloned())
            .current_dir("/")
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log can be shared"))
            .stderr(log)
            .spawn()
            .expect("it starts");
        let pid = self.file.with_extension("pid");
        fs::write(pid, format!("{}\n", child.id())).expect("a file can be written");
        self.child = Some(child);
    }

    fn signal(&self, signal: &str) {
        let pid = self.child.as_ref().expect("it runs").id().to_string();
        let told = Command::new("kill")
            .args([&format!("-{signal}"), &pid])
            .status();
        assert!(told.is_ok_and(|status| status.success()), "kill works");
    }

    fn kill(&mut self) {
        if self.child.is_some() {
            self.signal("KILL");
            self.wait();
        }
    }

    fn wait(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.wait().expect("it ends");
            fs::remove_file(self.file.with_extension("pid")).ok();
        }
    }
}

/// Returns three etcd members with their client addresses.
fn etcds(program: &Path, folder: &Path) -> Vec<(Program, SocketAddr)> {
    let places: Vec<(String, SocketAddr)> = (1..=3)
        .map(|number| (format!("etcd{number}"), free_address()))
        .collect();
    let all = places.iter();
    let all: Vec<String> = all
        .map(|(name, peer)| format!("{name}=http://{peer}"))
        .collect();
    let all = all.join(",");
    let etcd = |(name, peer): &(String, SocketAddr)| {
        let client = free_address();
        let flags = format!(
            "--name {name} --data-dir {}/{name}/data --initial-cluster {all} \
             --listen-peer-urls http://{peer} --initial-advertise-peer-urls http://{peer} \
             --listen-client-urls http://{client} --advertise-client-urls http://{client}",
            folder.display()
        );
        let mut words = vec![program.display().to_string()];
        words.extend(flags.split(' ').map(str::to_owned));
        (Program::new(words, Vec::new(), folder.join(name)), client)
    };
    places.iter().map(etcd).collect()
}

/// Writes the configuration of `docker/cluster` with the test's paths.
fn write_config(folder: &Path) {
    let given = crate::root().join("docker/cluster");
    let script = folder.join("make-database.sh");
    fs::copy(given.join("make-database.sh"), &script).expect("a file can be copied");
    let text = fs::read_to_string(given.join("patroni.yaml")).expect("it can be read");
    let places = [
        ("/cluster/make-database.sh", script.display().to_string()),
        (
            "env PYTHONPATH=/database python3",
            python().display().to_string(),
        ),
        (
            "/cluster/patroni.yaml",
            folder.join("patroni.yaml").display().to_string(),
        ),
        (r#"holdfast.monitored: "on""#, String::new()),
        (
            "unix_socket_directories: /tmp",
            format!("unix_socket_directories: {}", folder.display()),
        ),
    ];
    let text = places.into_iter().fold(text, |text, (theirs, ours)| {
        assert!(text.contains(theirs), "it says {theirs}");
        text.replace(theirs, &ours)
    });
    fs::write(folder.join("patroni.yaml"), text).expect("a file can be written");
}

/// Starts the shell that cleans up when the test exits.
fn ending(as_user: &[String], programs: &Path, folder: &Path) -> Child {
    let stop = command(as_user, &programs.join("pg_ctl"));
    let words = std::iter::once(stop.get_program()).chain(stop.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    let end = format!(
        "cat >/dev/null; kill -9 $(cat {dir}/*.pid); \
         for one in 1 2 3; do {} -D {dir}/db$one/data -m immediate stop; done; rm -rf {dir}",
        words.join(" "),
        dir = folder.display(),
    );
    Command::new("sh")
        .args(["-c", &end])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("a shell starts")
}

/// The Python interpreter that `tests/run` installed for Patroni.
fn python() -> PathBuf {
    let python = crate::root().join("target/venv-patroni/bin/python");
    fs::canonicalize(&python).unwrap_or(python)
}

fn packages() -> Option<PathBuf> {
    let versions = fs::read_dir(crate::root().join("target/venv-patroni/lib")).ok()?;
    let mut packages = versions.flatten().map(|it| it.path().join("site-packages"));
    packages.find(|it| it.join("patroni").exists())
}

fn etcd() -> Option<PathBuf> {
    let own = crate::root().join("target/etcd/usr/bin/etcd");
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut all = std::env::split_paths(&path).map(|it| it.join("etcd"));
    own.exists()
        .then_some(own)
        .or_else(|| all.find(|it| it.exists()))
}
