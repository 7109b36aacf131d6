//! A private PostgreSQL server for one test run. It listens on a Unix socket, has its own folder,
//! and runs as a non-root user.
//!
//! A shell stops the server and removes the folder when its standard input closes, which happens
//! however the test process exits. A [`Pair`] adds a synchronous standby that can be promoted.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The server of this test process.
#[derive(Debug)]
pub struct Server {
    folder: PathBuf,
    programs: PathBuf,
    port: u16,
    _shell: Child,
}

impl Server {
    /// Starts a server. Returns `None` if PostgreSQL is not installed.
    pub fn start() -> Option<Self> {
        Self::start_in(new_folder("pg"), &[])
    }

    /// Like `start`, in this new folder and with these environment variables.
    pub fn start_in(folder: PathBuf, environment: &[(&str, String)]) -> Option<Self> {
        Self::start_with(folder, environment, 5432, "")
    }

    /// Like `start_in`, on this port and with further arguments for `postgres`.
    pub fn start_with(
        folder: PathBuf,
        environment: &[(&str, String)],
        port: u16,
        arguments: &str,
    ) -> Option<Self> {
        let programs = programs()?;
        let as_user = as_user(&folder);
        let made = command(&as_user, &programs.join("initdb"))
            .args(["-U", "holdfast", "-A", "trust", "-E", "UTF8", "-N"])
            // Use a locale that does not sort by bytes, so that queries that need byte order must
            // request it.
            .args(["--locale-provider=icu", "--icu-locale=en-US", "--locale=C"])
            .arg("-D")
            .arg(folder.join("data"))
            .output()
            .unwrap();
        assert!(
            made.status.success(),
            "initdb: {}",
            String::from_utf8_lossy(&made.stderr)
        );
        let variables = environment.iter();
        let variables = variables.map(|(name, value)| format!("{name}='{value}'"));
        // Autovacuum is off, so that the planner's statistics do not depend on timing.
        let start = format!(
            "{} env {} {}/postgres -D {dir}/data -k {dir} -c listen_addresses= -c max_connections=300 \
             -c autovacuum=off -c shared_buffers=64MB -c deadlock_timeout=100ms -c log_min_messages=fatal \
             -p {port} {arguments} & server=$!; cat >/dev/null; kill -INT $server; wait $server; rm -rf {dir}",
            as_user.join(" "),
            variables.collect::<Vec<_>>().join(" "),
            programs.display(),
            dir = folder.display(),
        );
        let shell = Command::new("sh")
            .args(["-c", &start])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let server = Self {
            folder,
            programs,
            port,
            _shell: shell,
        };
        server.wait_until_ready();
        Some(server)
    }

    fn wait_until_ready(&self) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !self.run("pg_isready", &["-q"]) {
            assert!(
                Instant::now() < deadline,
                "PostgreSQL did not start in a minute"
            );
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Runs a PostgreSQL client program against the server. Returns whether it succeeded.
    pub fn run(&self, program: &str, arguments: &[&str]) -> bool {
        let mut command = self.client(program);
        let status = command.args(arguments).stdout(Stdio::null()).status();
        status.unwrap().success()
    }

    /// Returns a command for a PostgreSQL client program that connects to the server.
    pub fn client(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command
            .arg("-h")
            .arg(&self.folder)
            .args(["-U", "holdfast", "-p", &self.port.to_string()])
            .env("PGOPTIONS", "--client-min-messages=warning");
        command
    }

    /// Its socket.
    pub fn socket(&self) -> PathBuf {
        self.folder.join(".s.PGSQL.5432")
    }

    /// Returns the URL of a database, with `application` as the application name.
    pub fn url(&self, database: &str, application: &str) -> String {
        format!(
            "postgres://holdfast@localhost/{database}?host={}&application_name={application}",
            self.folder.display()
        )
    }
}

/// Creates an empty folder for this process, in `/dev/shm` if it exists.
pub fn new_folder(what: &str) -> PathBuf {
    static FOLDER_COUNT: AtomicUsize = AtomicUsize::new(0);
    let number = FOLDER_COUNT.fetch_add(1, Ordering::SeqCst);
    let base = if Path::new("/dev/shm").is_dir() {
        "/dev/shm"
    } else {
        "/tmp"
    };
    let folder = PathBuf::from(format!(
        "{base}/holdfast-{what}-{}-{number}",
        std::process::id()
    ));
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir(&folder).unwrap();
    folder
}

/// The folder of PostgreSQL's programs: Debian's, newest version first, or one in PATH.
pub fn programs() -> Option<PathBuf> {
    let debian = std::fs::read_dir("/usr/lib/postgresql");
    let debian = debian.into_iter().flatten().flatten();
    let mut found: Vec<PathBuf> = debian.map(|entry| entry.path().join("bin")).collect();
    found.sort_by(|a, b| b.cmp(a));
    let path = std::env::var_os("PATH").unwrap_or_default();
    found.extend(std::env::split_paths(&path));
    found.into_iter().find(|bin| bin.join("initdb").exists())
}

/// Returns the command prefix that runs a program as `postgres` if the test runs as root, which
/// PostgreSQL refuses. Also gives `folder` to that user.
pub fn as_user(folder: &Path) -> Vec<String> {
    let uid = Command::new("id").arg("-u").output().unwrap();
    if String::from_utf8_lossy(&uid.stdout).trim() != "0" {
        return Vec::new();
    }
    let given = Command::new("chown")
        .arg("postgres")
        .arg(folder)
        .status()
        .unwrap();
    assert!(given.success());
    [
        "setpriv",
        "--reuid=postgres",
        "--regid=postgres",
        "--init-groups",
        "--",
    ]
    .map(str::to_owned)
    .to_vec()
}

pub fn command(as_user: &[String], program: &Path) -> Command {
    match as_user {
        [] => Command::new(program),
        [first, rest @ ..] => {
            let mut command = Command::new(first);
            command.args(rest).arg(program);
            command
        }
    }
}

/// A leader and its synchronous standby. Each has its own folder, `0` or `1`, with its socket next
/// to its data. A third server exists only after [`Pair::usurp`].
#[derive(Debug)]
pub struct Pair {
    folder: PathBuf,
    programs: PathBuf,
    as_user: Vec<String>,
    /// The index of the leader.
    leader: AtomicUsize,
    _shell: Child,
}

const THIRD: usize = 2;

/// The settings of both servers. Commits wait for any one standby.
const PAIR: &str = "listen_addresses = ''\nmax_connections = 200\nautovacuum = off\nshared_buffers = 32MB\n\
     deadlock_timeout = 100ms\nsynchronous_standby_names = '*'\nwal_retrieve_retry_interval = 100ms\n\
     dynamic_shared_memory_type = mmap\n";

impl Pair {
    /// Starts both servers. Returns `None` if PostgreSQL is not installed.
    pub fn start() -> Option<Self> {
        let programs = programs()?;
        let folder = new_folder("pair");
        for server in ["0", "1", "2"] {
            std::fs::create_dir(folder.join(server)).unwrap();
            as_user(&folder.join(server));
        }
        let as_user = as_user(&folder);
        let end = format!(
            "cat >/dev/null; for one in 0 1 2; do {} {}/pg_ctl -D {dir}/$one/data -m immediate stop; done; \
             rm -rf {dir}",
            as_user.join(" "),
            programs.display(),
            dir = folder.display(),
        );
        let shell = Command::new("sh")
            .args(["-c", &end])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let pair = Self {
            folder,
            programs,
            as_user,
            leader: AtomicUsize::new(0),
            _shell: shell,
        };
        let data = pair.data(0);
        let who = ["-U", "holdfast", "-A", "trust", "-E", "UTF8", "--locale=C"];
        pair.does("initdb", &[&who[..], &["-N", "-D", &data]].concat());
        std::fs::write(Path::new(&data).join("postgresql.auto.conf"), PAIR).unwrap();
        pair.begin(0);
        pair.copy_leader();
        Some(pair)
    }

    fn leader(&self) -> usize {
        self.leader.load(Ordering::SeqCst)
    }

    fn standby(&self) -> usize {
        1 - self.leader()
    }

    /// The folder of a server's socket.
    pub fn socket(&self, server: usize) -> String {
        self.folder.join(server.to_string()).display().to_string()
    }

    fn data(&self, server: usize) -> String {
        self.socket(server) + "/data"
    }

    /// Runs one of PostgreSQL's programs as the servers' user.
    fn runs(&self, program: &str, arguments: &[&str]) -> Result<(), String> {
        let done = command(&self.as_user, &self.programs.join(program))
            .args(arguments)
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        if done.status.success() {
            return Ok(());
        }
        Err(format!("{program} {arguments:?}: {said}"))
    }

    fn does(&self, program: &str, arguments: &[&str]) {
        self.runs(program, arguments).unwrap();
    }

    fn begin(&self, server: usize) {
        let (data, socket) = (self.data(server), self.socket(server));
        let (log, socket) = (format!("{socket}/log"), format!("-k {socket}"));
        let start = ["-D", &data, "-l", &log, "-o", &socket, "-w", "start"];
        self.does("pg_ctl", &start);
    }

    /// Stops a server as if it had crashed.
    fn end(&self, server: usize) -> Result<(), String> {
        self.runs(
            "pg_ctl",
            &["-D", &self.data(server), "-m", "immediate", "stop"],
        )
    }

    /// Stops the standby: commits wait from now on.
    pub fn stop_standby(&self) {
        self.end(self.standby()).unwrap();
    }

    /// Starts the standby again, which catches up and confirms the commits that wait.
    pub fn start_standby(&self) {
        self.begin(self.standby());
    }

    /// Kills the leader, as `kill -9` does.
    pub fn kill_leader(&self) {
        let pid = Path::new(&self.data(self.leader())).join("postmaster.pid");
        let pid = std::fs::read_to_string(pid).unwrap();
        let mut kill = Command::new("kill");
        let killed = kill.args(["-9", pid.lines().next().unwrap()]).status();
        assert!(killed.unwrap().success());
    }

    /// Promotes the standby, which then has no standby of its own. The former leader must be dead.
    pub fn promote(&self) {
        let standby = self.standby();
        self.does("pg_ctl", &["-D", &self.data(standby), "-w", "promote"]);
        self.leader.store(standby, Ordering::SeqCst);
    }

    /// Promotes the standby while the former leader keeps running, which causes a split brain. The
    /// new leader gets a standby that is in no URL.
    pub fn usurp(&self) {
        self.promote();
        self.copy_leader_to(THIRD);
    }

    /// Makes the other server a standby again, as a copy of the leader.
    pub fn copy_leader(&self) {
        self.copy_leader_to(self.standby());
    }

    fn copy_leader_to(&self, server: usize) {
        let (data, from) = (self.data(server), self.socket(self.leader()));
        let _ = self.end(server);
        let _ = std::fs::remove_dir_all(&data);
        let copy = ["-h", &from, "-U", "holdfast", "-D", &data];
        let fast = ["-R", "-X", "stream", "-c", "fast", "--no-sync"];
        self.does("pg_basebackup", &[&copy[..], &fast[..]].concat());
        self.begin(server);
    }

    /// Pauses replay on the standby. It still confirms commits, but they are not visible there.
    pub fn pause_standby(&self) {
        self.ask_standby("SELECT pg_wal_replay_pause()").unwrap();
        // Before PostgreSQL 14 there is no such state to wait for.
        while self
            .ask_standby("SELECT pg_get_wal_replay_pause_state()")
            .is_ok_and(|state| state != "paused")
        {}
    }

    /// Lets the standby replay again.
    pub fn resume_standby(&self) {
        self.ask_standby("SELECT pg_wal_replay_resume()").unwrap();
    }

    /// Sets the leader's `synchronous_standby_names`, and waits for the reload.
    pub fn set_standby_names(&self, names: &str) {
        let set = format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'");
        self.sql("postgres", &set);
        self.sql("postgres", "SELECT pg_reload_conf()");
        while self.sql("postgres", "SHOW synchronous_standby_names") != names {}
    }

    /// After [`Pair::usurp`]: makes the former leader a standby that is stuck on the old timeline, at a higher
    /// LSN than the new leader's.
    pub fn restart_diverged(&self) {
        let lsn = self.sql("postgres", "SELECT pg_current_wal_lsn()");
        let is_ahead = format!("SELECT pg_current_wal_lsn() - '{lsn}' > 1000000");
        while self.ask_standby(&is_ahead).unwrap() != "t" {
            self.ask_standby("SELECT pg_switch_wal(); CHECKPOINT")
                .unwrap();
        }
        self.stop_standby();
        std::fs::write(self.data(self.standby()) + "/standby.signal", "").unwrap();
        self.start_standby();
    }

    /// Restores a running leader and standby, whatever was done to them.
    pub fn heal(&self) {
        let _ = self.end(THIRD);
        let were_three = std::fs::remove_dir_all(self.data(THIRD)).is_ok();
        let _ = self.ask_standby("SELECT pg_wal_replay_resume()");
        let leads = ["-q", "-h", &self.socket(self.leader())];
        if self.runs("pg_isready", &leads).is_err() {
            self.begin(self.leader());
        }
        self.sql(
            "postgres",
            "ALTER SYSTEM SET synchronous_standby_names = '*'",
        );
        self.sql("postgres", "SELECT pg_reload_conf()");
        let standbys = self.sql("postgres", "SELECT count(*) FROM pg_stat_replication");
        if were_three || standbys != "1" {
            self.copy_leader();
        }
    }

    /// Runs a statement on the leader with psql, and returns its output.
    pub fn sql(&self, database: &str, statement: &str) -> String {
        self.ask(database, statement).unwrap()
    }

    /// Like `sql`, but returns an error if the statement fails or the leader is down.
    pub fn ask(&self, database: &str, statement: &str) -> Result<String, String> {
        self.query_server(self.leader(), database, statement)
    }

    /// Runs a statement on the standby, and returns its output.
    pub fn ask_standby(&self, statement: &str) -> Result<String, String> {
        self.query_server(self.standby(), "postgres", statement)
    }

    fn query_server(
        &self,
        server: usize,
        database: &str,
        statement: &str,
    ) -> Result<String, String> {
        let asked = Command::new(self.programs.join("psql"))
            .args(["-XAtq", "-v", "ON_ERROR_STOP=1", "-U", "holdfast"])
            .args(["-d", database, "-h", &self.socket(server)])
            .args(["-c", statement])
            .output()
            .unwrap();
        if !asked.status.success() {
            let said = String::from_utf8_lossy(&asked.stderr);
            return Err(format!("{statement}: {said}"));
        }
        Ok(String::from_utf8_lossy(&asked.stdout).trim().to_owned())
    }

    /// The address of a database, which names both servers.
    pub fn url(&self, database: &str) -> String {
        let (one, other) = (self.socket(0), self.socket(1));
        format!("postgres://holdfast@localhost/{database}?host={one},{other}")
    }

    /// Returns a database URL that names only the leader. Commits then wait for the standby to
    /// flush them but not to replay them, so it can lag.
    pub fn leader_url(&self, database: &str) -> String {
        let leader = self.socket(self.leader());
        format!("postgres://holdfast@localhost/{database}?host={leader}")
    }

    /// Returns a database URL with a single host, as behind a load balancer.
    /// [`Pair::lead_to_leader`] and [`Pair::lead_to_standby`] select the server behind it.
    pub fn balanced_url(&self, database: &str, application: &str) -> String {
        let place = self.folder.join("balanced").display().to_string();
        format!(
            "postgres://holdfast@localhost/{database}?host={place}&application_name={application}"
        )
    }

    /// See [`Pair::balanced_url`].
    pub fn lead_to_leader(&self) {
        self.lead_to(self.leader());
    }

    /// See [`Pair::balanced_url`].
    pub fn lead_to_standby(&self) {
        self.lead_to(self.standby());
    }

    fn lead_to(&self, server: usize) {
        let (place, socket) = (self.folder.join("balanced"), ".s.PGSQL.5432");
        std::fs::create_dir_all(&place).unwrap();
        let next = place.join("next");
        std::os::unix::fs::symlink(Path::new(&self.socket(server)).join(socket), &next).unwrap();
        std::fs::rename(next, place.join(socket)).unwrap();
    }
}
