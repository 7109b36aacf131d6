//! The processes of a test cluster: six storage nodes in three zones, two workers and two gateways.
//!
//! They form one process group. Its leader is a shell that kills the group when its standard input
//! closes, which happens however the test process exits.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::admin;
use super::clock::{ClockLibrary, FakeClock};
use super::http::{self, Response};
use super::links::{Cut, End, Link};
use super::server::{ACCESS_KEY, METADATA_URL, SECRET_KEY, binary, free_address};

/// The zones, with two nodes each.
pub const ZONES: [&str; 3] = ["a", "b", "c"];
const NODES_IN_ZONE: usize = 2;
const DRIVES: usize = 2;

/// The region that every second process is in, if there are two.
pub const WEST: &str = "west";

/// The timeout for a process to start.
const DEADLINE: Duration = Duration::from_secs(60);

/// The role of a process in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A storage node, which serves drives.
    Node,
    /// Runs background tasks and serves the admin API.
    Worker,
    /// Serves S3.
    Gateway,
}

/// One process of the cluster.
#[derive(Debug)]
pub struct Process {
    pub role: Role,
    pub name: String,
    /// The S3 address of a gateway, or the storage address of a node.
    pub listen: SocketAddr,
    /// The address for health checks and metrics. A node uses its only listener.
    pub admin: SocketAddr,
    /// The zone of a node.
    zone: &'static str,
    /// Whether it is in the second region.
    is_west: bool,
    /// The folders of its drives.
    pub(super) drives: Vec<PathBuf>,
    /// Whether a node has joined the cluster, or will join at the first start.
    is_member: bool,
    /// The folder of all its files.
    folder: PathBuf,
    environment: Vec<(String, String)>,
    /// The process group that it is in.
    group: i32,
    child: Option<Child>,
    /// The binary of an earlier release, if the process runs one.
    other_binary: Option<PathBuf>,
    /// The proxy through which others reach a node, if connections can be cut.
    link: Option<Link>,
    /// The file with its peer secret, if it authenticates with one.
    secret: Option<PathBuf>,
    /// Its own clock, if it has one.
    clock: Option<FakeClock>,
}

/// All processes of a test cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes first, then the workers, then the gateways: the order in which they start.
    pub processes: Vec<Process>,
    /// Whether the nodes have joined.
    is_whole: bool,
    /// Whether the second region was added.
    has_west: bool,
    /// The zone that is permanently lost.
    lost: Option<&'static str>,
    /// The proxy through which all processes reach the database, if connections can be cut.
    database: Option<Link>,
    leader: Child,
}

impl Cluster {
    /// Chooses ports and folders below `folder`. Nothing is started.
    pub fn prepare(folder: &Path) -> Self {
        let nodes = (0..ZONES.len() * NODES_IN_ZONE).map(|at| {
            (
                Role::Node,
                format!("n{}", at + 1),
                ZONES[at / NODES_IN_ZONE],
            )
        });
        let others = [
            (Role::Worker, "w1"),
            (Role::Worker, "w2"),
            (Role::Gateway, "g1"),
            (Role::Gateway, "g2"),
        ]
        .map(|(role, name)| (role, name.to_owned(), ""));
        Self::of(folder, nodes.chain(others))
    }

    /// Like `prepare`, for any processes, each given by role, name and zone.
    pub(super) fn of(
        folder: &Path,
        members: impl Iterator<Item = (Role, String, &'static str)>,
    ) -> Self {
        let leader = Command::new("sh")
            .args(["-c", "cat >/dev/null; kill -9 0"])
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .expect("a shell starts");
        let group = i32::try_from(leader.id()).expect("a process id is small");
        let process = |role, name: String, zone| {
            let listen = free_address();
            let own = folder.join(&name);
            let drives = 1..=if role == Role::Node { DRIVES } else { 0 };
            Process {
                role,
                drives: drives
                    .map(|number| own.join(format!("drive{number}")))
                    .collect(),
                is_member: true,
                folder: own,
                name,
                listen,
                admin: match role {
                    Role::Node => listen,
                    Role::Worker | Role::Gateway => free_address(),
                },
                zone,
                is_west: false,
                environment: Vec::new(),
                group,
                child: None,
                other_binary: None,
                link: None,
                secret: None,
                clock: None,
            }
        };
        Self {
            processes: members
                .map(|(role, name, zone)| process(role, name, zone))
                .collect(),
            is_whole: false,
            has_west: false,
            lost: None,
            database: None,
            leader,
        }
    }

    /// Prepares two nodes, a worker and a gateway around an existing single-machine store. The
    /// first node gets that store's `drives`, and `keys` are its master keys. The second node can
    /// join later.
    pub fn around(folder: &Path, drives: Vec<PathBuf>, keys: &Path) -> Self {
        let mut cluster = Self::prepare(folder);
        let is_kept = |it: &Process| ["n1", "n3", "w1", "g1"].contains(&&*it.name);
        cluster.processes.retain(is_kept);
        cluster.process("n1").drives = drives;
        cluster.process("n3").is_member = false;
        cluster.process("w1").take_keys(keys);
        cluster.is_whole = true;
        cluster
    }

    /// Puts every second node, worker and gateway into a second region, whose processes
    /// [`Cluster::add_region`] starts. Call it before the first start.
    pub fn in_two_regions(&mut self) {
        for process in &mut self.processes {
            process.is_west = ["n2", "n4", "n6", "w2", "g2"].contains(&&*process.name);
            process.is_member = !process.is_west;
        }
    }

    /// Adds the second region, whose processes start now.
    pub fn add_region(&mut self) {
        let front = self.process("g1").admin;
        let said = admin::run(front, &["region", "add", WEST]);
        assert!(said.status.success(), "{said:?}");
        self.start_west();
        let front = self.process("g2").admin;
        for name in ["n2", "n4", "n6"] {
            let address = self.process(name).address().to_string();
            let said = admin::run(front, &["node", "add", name, "--address", &address]);
            assert!(said.status.success(), "{name}: {said:?}");
            self.process(name).is_member = true;
        }
    }

    /// Starts the processes of the second region, which must have been added.
    pub fn start_west(&mut self) {
        self.has_west = true;
        let keys = self.process("w1").folder.join("data/master-keys");
        for process in self.west() {
            if process.role != Role::Node {
                process.take_keys(&keys);
            }
            process.restart();
        }
    }

    /// Marks a two-region cluster as joined, because its database and drives come from a fixture.
    pub fn assume_joined(&mut self) {
        (self.is_whole, self.has_west) = (true, true);
        self.west().for_each(|process| process.is_member = true);
    }

    /// Starts none of the second region's processes from now on, and expects none of its drives.
    pub fn leave_west_stopped(&mut self) {
        self.has_west = false;
    }

    /// The processes of the second region.
    pub fn west(&mut self) -> impl Iterator<Item = &mut Process> {
        self.processes.iter_mut().filter(|it| it.is_west)
    }

    /// Adds a running node to the cluster.
    pub fn add_node(&mut self, name: &str) {
        let front = self.process("g1").admin;
        let node = self.process(name);
        node.is_member = true;
        let address = node.address().to_string();
        let said = admin::run(front, &["node", "add", name, "--address", &address]);
        assert!(said.status.success(), "{name}: {said:?}");
    }

    /// Routes all connections to the nodes and to the database at `socket` through proxies that can
    /// be cut. Returns the database proxy's address.
    pub fn link(&mut self, socket: PathBuf) -> SocketAddr {
        for node in &mut self.processes {
            if node.role == Role::Node {
                node.link = Some(Link::to(End::Tcp(node.listen)));
            }
        }
        self.database.insert(Link::to(End::Unix(socket))).listen
    }

    /// Gives each process its own clock. Call it before the first start.
    pub fn give_clocks(&mut self, library: &ClockLibrary) {
        for process in &mut self.processes {
            fs::create_dir_all(&process.folder).expect("a folder can be made");
            let link = process.folder.join("clock");
            process.clock = Some(FakeClock::new(library, link));
        }
    }

    /// Makes the processes authenticate with a shared secret. Call it before the first start.
    pub fn share_a_secret(&mut self) {
        let folder = self.processes[0].folder.with_file_name("certs");
        let make = |words: &[&str]| {
            let mut command = Command::new(binary());
            command.args(["admin", "certs"]).args(words);
            let made = command.arg("--dir").arg(&folder).output();
            let made = made.expect("the binary runs");
            assert!(made.status.success(), "{words:?}: {made:?}");
        };
        make(&["secret"]);
        for process in &mut self.processes {
            let role = match process.role {
                Role::Node => "node",
                Role::Worker => "worker",
                Role::Gateway => "gateway",
            };
            make(&[role, &process.name]);
            let own = folder.join(format!("{role}-{}", process.name));
            process.secret = Some(own.join("secret"));
        }
    }

    /// Cuts a process off from the nodes of a zone.
    pub fn cut_from_zone(&self, name: &str, zone: &str, cut: Cut) {
        let pid = self.pid(name);
        let nodes = self.processes.iter().filter(|it| it.zone == zone);
        for link in nodes.filter_map(|node| node.link.as_ref()) {
            link.cut(pid, cut);
        }
    }

    /// The link to the database, in a cluster that has links.
    pub fn database_link(&self) -> &Link {
        self.database.as_ref().expect("it is reached by a link")
    }

    /// Cuts a process off from the database.
    pub fn cut_from_database(&self, name: &str, cut: Cut) {
        self.database_link().cut(self.pid(name), cut);
    }

    /// Restores all links.
    pub fn heal(&self) {
        let links = self.processes.iter().filter_map(|it| it.link.as_ref());
        links.chain(&self.database).for_each(Link::heal);
    }

    /// Returns the process id of the running process `name`.
    pub fn pid(&self, name: &str) -> u32 {
        let process = self.processes.iter().find(|it| it.name == name);
        let child = process.and_then(|it| it.child.as_ref());
        child.expect("it runs").id()
    }

    /// Returns the processes with this role.
    pub fn all(&self, role: Role) -> impl Iterator<Item = &Process> {
        self.processes.iter().filter(move |it| it.role == role)
    }

    /// The nodes of a zone.
    pub fn zone(&mut self, zone: &str) -> impl Iterator<Item = &mut Process> {
        self.processes.iter_mut().filter(move |it| it.zone == zone)
    }

    /// Returns the process `name`.
    pub fn process(&mut self, name: &str) -> &mut Process {
        let mut all = self.processes.iter_mut();
        all.find(|it| it.name == name).expect("there is one")
    }

    /// Starts all stopped processes with this configuration and environment, and waits until each
    /// is up. At the first start, the nodes join the cluster.
    ///
    /// With `HOLDFAST_OTHER_BINARY`, that release forms the cluster, and then every second process
    /// is upgraded. The others are upgraded whenever a story restarts them.
    pub fn start(&mut self, config: &str, environment: &[(String, String)]) {
        let keys = self.process("w1").folder.join("data/master-keys");
        let lost = self.lost;
        let has_west = self.has_west;
        let other = std::env::var_os("HOLDFAST_OTHER_BINARY").filter(|_| !self.is_whole);
        for process in self.processes.iter_mut().filter(|it| lost != Some(it.zone)) {
            process.configure(config, environment);
            if process.is_west && !has_west {
                continue;
            }
            // The first worker creates the master keys, which the others need.
            if process.role != Role::Node && process.name != "w1" {
                process.take_keys(&keys);
            }
            process.start_release(other.clone().map(PathBuf::from));
            if process.role != Role::Node {
                process.wait_until_up();
            }
        }
        if !self.is_whole {
            self.join();
            self.is_whole = true;
            self.upgrade(|it| ["n1", "n3", "n5", "w1", "g1"].contains(&&*it.name));
        }
    }

    /// Adds one node with `node add`, and the others from a cluster file.
    fn join(&mut self) {
        self.add_node("n1");
        let front = self.process("g1").admin;
        let file = self.describe("");
        let said = admin::run(front, &["apply", file.to_str().expect("the path is text")]);
        assert!(said.status.success(), "{said:?}");
    }

    /// Writes a file for `admin apply`, with all nodes and `rest`.
    pub fn describe(&self, rest: &str) -> PathBuf {
        let entry = |node: &Process| {
            let (Process { name, zone, .. }, address) = (node, node.address());
            format!("[[node]]\nname = \"{name}\"\naddress = \"{address}\"\nzone = \"{zone}\"\n")
        };
        let members = self.all(Role::Node).filter(|node| node.is_member);
        let text: String = members.map(entry).collect();
        let file = self.processes[0].folder.with_file_name("cluster.toml");
        fs::write(&file, text + rest).expect("a file can be written");
        file
    }

    /// Kills the nodes of a zone, and excludes them from later starts.
    pub fn lose(&mut self, zone: &'static str) {
        self.lost = Some(zone);
        self.zone(zone).for_each(Process::kill);
    }

    /// Returns whether each gateway serves reads and writes, and sees all drives. Earlier writes
    /// could be placed in too few zones.
    pub fn is_ready(&self) -> bool {
        let members = self.all(Role::Node).filter(|node| node.is_member);
        let there = members.filter(|node| self.lost != Some(node.zone));
        let there: Vec<&Process> = there.collect();
        let gateways = self
            .all(Role::Gateway)
            .filter(|it| !it.is_west || self.has_west);
        gateways.into_iter().all(|gateway| {
            let own = there.iter().filter(|node| node.is_west == gateway.is_west);
            let drives: usize = own.map(|node| node.drives.len()).sum();
            let ready = http::get(gateway.admin, "/readyz?writes");
            let counts = http::get(gateway.admin, "/metrics").unwrap_or_default();
            let counts = String::from_utf8_lossy(&counts.body).into_owned();
            let is_online = |line: &&str| {
                line.starts_with("holdfast_drive_state{") && line.ends_with("state=\"online\"} 1")
            };
            let online = counts.lines().filter(is_online).count();
            ready.is_ok_and(|answer| answer.status == 200) && online == drives
        })
    }

    /// Returns the concatenated metrics of the workers and gateways.
    pub fn metrics(&self) -> io::Result<Response> {
        let mut all = Response::default();
        for process in self.processes.iter().filter(|it| it.role != Role::Node) {
            let page = http::get(process.admin, "/metrics")?;
            all.body.extend(&page.body);
            all.status = page.status;
        }
        Ok(all)
    }

    /// In a run with two releases, restarts the gateways and workers that run the other one.
    pub fn upgrade_gateways_and_workers(&mut self) {
        self.upgrade(|it| it.role != Role::Node);
    }

    fn upgrade(&mut self, is_chosen: impl Fn(&Process) -> bool) {
        for process in &mut self.processes {
            if process.child.is_some() && process.other_binary.is_some() && is_chosen(process) {
                assert!(process.stop(), "{} stops cleanly", process.name);
                process.restart();
            }
        }
    }

    /// Kills all running processes with `kill -9`.
    pub fn kill(&mut self) {
        // Signal all processes before waiting for any, so that no gateway sees a node die.
        for process in &mut self.processes {
            if let Some(child) = &mut process.child {
                child.kill().expect("a child can be killed");
            }
        }
        for process in &mut self.processes {
            process.kill();
        }
    }

    /// Stops all processes gracefully, in reverse start order. Returns whether all exited
    /// successfully.
    pub fn stop(&mut self) -> bool {
        let stopped = self.processes.iter_mut().rev().map(Process::stop);
        stopped.filter(|went_well| !went_well).count() == 0
    }

    /// Returns the name and exit status of the first process that exited on its own.
    pub fn ended(&mut self) -> Option<(String, ExitStatus)> {
        let mut all = self.processes.iter_mut();
        all.find_map(|it| Some((it.name.clone(), it.ended()?)))
    }

    /// Returns the concatenated logs of all processes.
    pub fn log(&self) -> String {
        let logs = self.processes.iter().map(|it| (&it.name, it.log()));
        logs.map(|(name, log)| format!("--- {name}\n{log}"))
            .collect()
    }

    /// Returns the last lines of each log, without the request log lines.
    pub fn log_ends(&self) -> String {
        let ends = self.processes.iter().map(|it| (&it.name, it.log()));
        ends.map(|(name, log)| {
            let lines = log.lines().filter(|line| !line.ends_with(": answered"));
            let lines: Vec<&str> = lines.collect();
            let end = lines[lines.len().saturating_sub(12)..].join("\n");
            format!("--- {name}\n{end}\n")
        })
        .collect()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.kill();
        drop(self.leader.stdin.take());
        self.leader.wait().ok();
    }
}

impl Process {
    pub fn is_west(&self) -> bool {
        self.is_west
    }

    /// The link to a node, in a cluster that has links.
    pub fn link(&self) -> &Link {
        self.link.as_ref().expect("it is reached by a link")
    }

    /// Where others reach a node.
    fn address(&self) -> SocketAddr {
        self.link.as_ref().map_or(self.listen, |link| link.listen)
    }

    /// Returns the process's own clock.
    pub fn clock(&self) -> &FakeClock {
        self.clock.as_ref().expect("it was given one")
    }

    /// The folder of drive `number` of a node, counted from 1.
    pub fn drive(&self, number: usize) -> PathBuf {
        self.drives[number - 1].clone()
    }

    /// The folders of a node's drives.
    pub fn drives(&self) -> &[PathBuf] {
        &self.drives
    }

    /// Whether `bytes` are in any of its files, those on its drives included.
    pub fn has_bytes(&self, bytes: &[u8]) -> bool {
        let mut folders = self.drives.clone();
        folders.push(self.folder.clone());
        while let Some(folder) = folders.pop() {
            // The folder may have been removed meanwhile.
            for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
                let path = entry.path();
                if path.is_dir() {
                    folders.push(path);
                } else if let Ok(file) = fs::read(&path)
                    && file.windows(bytes.len()).any(|window| window == bytes)
                {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the zone that a gateway is configured to be in. Workers have none.
    fn reads_first(&self) -> Option<&'static str> {
        match &*self.name {
            "g1" => Some(ZONES[0]),
            "g2" => Some(ZONES[1]),
            _ => None,
        }
    }

    /// Returns the path of its configuration file.
    pub fn config(&self) -> PathBuf {
        self.folder.join("holdfast.toml")
    }

    /// Writes its configuration file: the common `config`, plus a node's own settings.
    pub(super) fn configure(&mut self, config: &str, environment: &[(String, String)]) {
        fs::create_dir_all(&self.folder).expect("a folder can be made");
        self.environment = environment.to_vec();
        let mut text = config.to_owned();
        if self.role == Role::Node {
            let drives = &self.drives;
            for drive in drives {
                fs::create_dir_all(drive).expect("a folder can be made");
            }
            let mut own = format!(
                "[storage_node]\nnode = \"{}\"\nzone = \"{}\"\nshared_disk = true\ndrives = {drives:?}\n",
                self.name, self.zone
            );
            // Half of the nodes write segments of version 2.
            if self.name.ends_with(['2', '4', '6']) && !text.contains("packed_bytes") {
                own += "packed_bytes = 393216\n";
            }
            text = match text.contains("[storage_node]\n") {
                true => text.replace("[storage_node]\n", &own),
                false => text + &own,
            };
        }
        if let Some(zone) = self.reads_first() {
            let own = format!("[cluster]\nzone = \"{zone}\"\n");
            text = match text.contains("[cluster]\n") {
                true => text.replace("[cluster]\n", &own),
                false => text + &own,
            };
        }
        if self.is_west {
            let own = format!("[cluster]\nregion = \"{WEST}\"\n");
            text = match text.contains("[cluster]\n") {
                true => text.replace("[cluster]\n", &own),
                false => text + &own,
            };
        }
        // Every new connection costs PostgreSQL a process and a plan for each statement. With standbys the pool keeps
        // its default size, because a commit that waits for one holds its connection. Soak runs keep it too.
        let has_one_server =
            |(name, url): &(String, String)| name == METADATA_URL && !url.contains(',');
        if self.role != Role::Node
            && environment.iter().any(has_one_server)
            && std::env::var_os("HOLDFAST_CLUSTER_SEEDS").is_none()
            && !text.contains("[metadata]")
        {
            text += "[metadata]\nconnections = 6\n";
        }
        if let Some(secret) = &self.secret {
            text += &format!("[peers]\nsecret = {secret:?}\n");
        }
        fs::write(self.config(), text).expect("a configuration can be written");
    }

    /// Copies the master keys to this process, as an operator would. All processes need the same
    /// keys.
    pub(super) fn take_keys(&self, keys: &Path) {
        let own = self.folder.join("data");
        if own.join("master-keys").exists() {
            return;
        }
        fs::create_dir_all(&own).expect("a folder can be made");
        let copied = Command::new("cp").arg("-a").arg(keys).arg(own).status();
        assert!(copied.is_ok_and(|status| status.success()), "cp works");
    }

    /// Starts the process, unless it is running.
    pub fn start(&mut self) {
        self.start_release(None);
    }

    fn start_release(&mut self, other_binary: Option<PathBuf>) {
        if self.child.is_some() {
            return;
        }
        let log = self.open_log();
        let role = match self.role {
            Role::Node => "storage-node",
            Role::Worker => "worker",
            Role::Gateway => "gateway",
        };
        self.other_binary.clone_from(&other_binary);
        let child = Command::new(other_binary.unwrap_or_else(binary))
            .arg(role)
            .arg("--config")
            .arg(self.config())
            .args(["--listen", &self.listen.to_string()])
            .args(["--admin-listen", &self.admin.to_string()])
            .arg("--data")
            .arg(self.folder.join("data"))
            .env("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
            .env("HOLDFAST_SECRET_KEY", SECRET_KEY)
            .envs(self.environment.iter().cloned())
            .envs(self.clock.iter().flat_map(FakeClock::environment))
            .process_group(self.group)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a log can be shared"))
            .stderr(log)
            .spawn()
            .expect("the binary starts");
        self.child = Some(child);
    }

    /// Sets an environment variable for this process, from its next start on.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.environment.retain(|(known, _)| known != name);
        self.environment.push((name.to_owned(), value.to_owned()));
    }

    /// Starts the process and waits until it responds.
    pub fn restart(&mut self) {
        self.start();
        self.wait_until_up();
    }

    fn is_up(&self) -> bool {
        let path = match self.role {
            Role::Node => "/health",
            Role::Worker | Role::Gateway => "/healthz",
        };
        http::get(self.admin, path).is_ok_and(|answer| answer.status == 200)
    }

    pub(super) fn wait_until_up(&mut self) {
        let began = Instant::now();
        while !self.is_up() {
            let ended = self.ended();
            let is_late = began.elapsed() > DEADLINE;
            assert!(
                ended.is_none() && !is_late,
                "{} is not up ({ended:?}):\n{}",
                self.name,
                self.log()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn ended(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut()?;
        child.try_wait().expect("a child can be asked")
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("a child can be killed");
            child.wait().expect("a killed child ends");
        }
    }

    /// Stops the process gracefully and waits for it. Returns whether it exited successfully.
    pub fn stop(&mut self) -> bool {
        if self.child.is_some() {
            self.signal("TERM");
        }
        let child = self.child.take();
        child.is_none_or(|mut child| child.wait().expect("it ends").success())
    }

    /// Sends a signal to the process. `STOP` freezes it, and `CONT` resumes it.
    pub fn signal(&self, signal: &str) {
        let pid = self.child.as_ref().expect("it runs").id().to_string();
        let told = Command::new("kill")
            .args([&format!("-{signal}"), &pid])
            .status();
        assert!(told.is_ok_and(|status| status.success()), "kill works");
    }

    fn log_file(&self) -> PathBuf {
        self.folder.join("log")
    }

    /// Returns its log across all restarts.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_file()).unwrap_or_default()
    }

    fn open_log(&self) -> File {
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log_file())
            .expect("a log can be opened")
    }
}
