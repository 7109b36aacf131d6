//! Regions of real processes with a simulated wide-area [`network`] between them.
//!
//! There are three sites, each with a PostgreSQL server. Two or three of them are regions, with three storage nodes
//! of two drives, a worker and a gateway. With two regions, the north is the witness.

pub mod database;
pub mod network;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::{Resource, getrlimit, setrlimit};
use serde_json::Value;

use self::database::Database;
use self::network::Network;
use super::client::Client;
use super::cluster::{Cluster, Process, Role, ZONES};
use super::server::{ACCESS_KEY, SECRET_KEY, root_folder};
use super::{admin, http};

/// A data centre.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Site {
    East,
    West,
    North,
}

pub const TWO_REGIONS: &[Site] = &[Site::East, Site::West];
pub const THREE_REGIONS: &[Site] = &Site::ALL;
pub const ALL_ROLES: &[Role] = &[Role::Node, Role::Worker, Role::Gateway];

impl Site {
    const ALL: [Self; 3] = [Self::East, Self::West, Self::North];

    /// The name of its region.
    pub const fn name(self) -> &'static str {
        match self {
            Self::East => "us-east-1",
            Self::West => "west",
            Self::North => "north",
        }
    }

    pub fn others(self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |&it| it != self)
    }
}

/// A multi-region test cluster. Dropping it kills all processes, and removes their folder unless
/// the test failed.
pub struct Lab {
    pub regions: &'static [Site],
    pub database: Database,
    pub network: Network,
    cluster: Cluster,
    folder: PathBuf,
}

impl Lab {
    /// Starts the regions. To keep the setup short, the network has no delay until [`Network::heal`] is called.
    pub fn start(name: &str, regions: &'static [Site], seed: u64) -> Self {
        raise_file_limit();
        let folder = root_folder().join(format!("{name}-{seed}-{}", std::process::id()));
        fs::remove_dir_all(&folder).ok();
        let members = regions.iter().flat_map(|site| {
            let name = |it: &str| format!("{}-{it}", site.name());
            let nodes = ZONES.map(|zone| (Role::Node, name(zone), zone));
            nodes.into_iter().chain([
                (Role::Worker, name("worker"), ""),
                (Role::Gateway, name("gateway"), ""),
            ])
        });
        let network = Network::new(seed);
        let mut lab = Self {
            regions,
            database: Database::start(&network),
            network,
            cluster: Cluster::of(&folder, members),
            folder,
        };
        for process in &mut lab.cluster.processes {
            process.listen.set_ip(own_loopback());
            process.admin.set_ip(own_loopback());
        }
        // The simulated network identifies callers by their request signatures.
        lab.cluster.share_a_secret();
        regions.iter().for_each(|&site| lab.add_region(site));
        lab.await_ready();
        lab
    }

    fn add_region(&mut self, site: Site) {
        let servers = self.database.config(site);
        let config = format!("{CONFIG}{servers}[cluster]\nregion = \"{}\"\n", site.name());
        let environment = [("HOLDFAST_METADATA_URL".to_owned(), self.database.url(site))];
        self.each(site, ALL_ROLES, |it| it.configure(&config, &environment));
        match site {
            // The first worker creates the master keys.
            Site::East => self.restart(site, &[Role::Worker]),
            _ => drop(self.admin(Site::East, &["region", "add", site.name()])),
        }
        let first = &self.process(Site::East, Role::Worker).name;
        let keys = self.folder.join(first).join("data/master-keys");
        self.each(site, &[Role::Worker, Role::Gateway], |it| {
            it.take_keys(&keys)
        });
        self.restart(site, ALL_ROLES);
        for node in self.processes(site, Role::Node) {
            let address = self.network.route_to_node(site, node.listen).to_string();
            self.admin(site, &["node", "add", &node.name, "--address", &address]);
        }
    }

    fn processes(&self, site: Site, role: Role) -> impl Iterator<Item = &Process> {
        self.cluster
            .all(role)
            .filter(move |it| it.name.starts_with(site.name()))
    }

    fn process(&self, site: Site, role: Role) -> &Process {
        self.processes(site, role)
            .next()
            .expect("the site is a region")
    }

    /// Calls `act` on each process of a region that has one of `roles`.
    pub fn each(&mut self, site: Site, roles: &[Role], act: impl FnMut(&mut Process)) {
        let all = self.cluster.processes.iter_mut();
        all.filter(|it| it.name.starts_with(site.name()) && roles.contains(&it.role))
            .for_each(act);
    }

    pub fn pids(&self, site: Site, role: Role) -> impl Iterator<Item = u32> {
        self.processes(site, role)
            .map(|it| self.cluster.pid(&it.name))
    }

    /// `kill -9`.
    pub fn kill(&mut self, site: Site, roles: &[Role]) {
        self.each(site, roles, Process::kill);
    }

    /// Starts a region's stopped processes with these roles, and waits until they respond.
    pub fn restart(&mut self, site: Site, roles: &[Role]) {
        self.each(site, roles, Process::start);
        for &role in roles.iter().filter(|&&role| role != Role::Node) {
            self.pids(site, role)
                .for_each(|pid| self.network.register(pid, site));
        }
        self.each(site, roles, Process::wait_until_up);
    }

    /// Waits until each gateway accepts writes and sees all drives of its region.
    pub fn await_ready(&self) {
        for &site in self.regions {
            let get =
                |path| http::get(self.process(site, Role::Gateway).admin, path).unwrap_or_default();
            let is_online = |line: &&str| {
                line.starts_with("holdfast_drive_state{") && line.ends_with("state=\"online\"} 1")
            };
            wait_until(&format!("{site:?} is ready"), || {
                let metrics = String::from_utf8(get("/metrics").body).unwrap();
                metrics.lines().filter(is_online).count() == self.drives(site).len()
                    && get("/readyz?writes").status == 200
            });
        }
    }

    /// A client in a region.
    pub fn client(&self, site: Site) -> Client {
        Client::new(
            self.process(site, Role::Gateway).listen,
            ACCESS_KEY,
            SECRET_KEY,
        )
    }

    /// The folders of a region's drives.
    pub fn drives(&self, site: Site) -> Vec<PathBuf> {
        self.processes(site, Role::Node)
            .flat_map(|node| node.drives.clone())
            .collect()
    }

    /// Returns all of a region's folders: drives, logs and its database server.
    pub fn folders(&self, site: Site) -> Vec<PathBuf> {
        let processes = ALL_ROLES.iter().flat_map(|&it| self.processes(site, it));
        let own = processes.map(|it| self.folder.join(&it.name));
        own.chain([self.database.home(site).into()]).collect()
    }

    /// Where a region's worker has its admin API.
    pub fn admin_address(&self, site: Site) -> SocketAddr {
        self.process(site, Role::Worker).admin
    }

    /// Runs `holdfast admin` in a region. It must succeed.
    pub fn admin(&self, site: Site, words: &[&str]) -> Value {
        try_admin(self.admin_address(site), words)
            .unwrap_or_else(|error| panic!("{words:?}: {error}"))
    }

    /// Like `admin`, but retries until it succeeds. For use after a fault.
    pub fn admin_eventually(&self, site: Site, words: &[&str]) -> Value {
        eventually(&words.join(" "), || {
            try_admin(self.admin_address(site), words)
        })
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        self.cluster.kill();
        if thread::panicking() {
            eprintln!(
                "{}\nthe lab's folder is kept: {}",
                self.cluster.log_ends(),
                self.folder.display()
            );
        } else {
            fs::remove_dir_all(&self.folder).ok();
        }
    }
}

/// What `holdfast admin WORDS... --json` prints, or why it failed.
pub fn try_admin(address: SocketAddr, words: &[&str]) -> Result<Value, String> {
    let output = admin::run(address, &[words, &["--json"]].concat());
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).expect("it prints JSON")),
        false => {
            Err(String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned())
        }
    }
}

/// Repeats an attempt, with growing pauses, until it succeeds. At the deadline the test fails with the last error.
pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    let began = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => assert!(began.elapsed() < DEADLINE, "timed out: {what}: {error}"),
        }
        thread::sleep(
            (began.elapsed() / 5).clamp(Duration::from_millis(20), Duration::from_secs(1)),
        );
    }
}

/// Waits until `holds` returns true, like `eventually`.
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || holds().then_some(()).ok_or_else(String::new));
}

/// Returns a loopback address unique to this test process, so that no other test takes the ports of
/// a region while it is down.
fn own_loopback() -> IpAddr {
    let [_, high, middle, low] = std::process::id().to_be_bytes();
    IpAddr::from([127, high + 1, middle, low])
}

/// The proxies take two descriptors for each connection, which is more than the usual soft limit of 1,024.
fn raise_file_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).ok();
}

const CONFIG: &str = "[storage_node]\nreserve_bytes = 0\n[worker]\ngarbage_grace_seconds = 30\n";
/// Only a test that fails waits this long.
const DEADLINE: Duration = Duration::from_secs(360);
