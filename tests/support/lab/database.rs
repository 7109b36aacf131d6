//! One PostgreSQL server in each site, replicating over the lab's network. A commit waits for any one standby, which
//! is therefore outside the leader's site.
//!
//! The test takes Patroni's part in a failover, which saves waiting for a leader lease to expire.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use super::network::Network;
use super::{Site, wait_until};
use crate::postgres::{as_user, command, new_folder, programs};

/// The three PostgreSQL servers of a lab.
pub struct Database {
    folder: PathBuf,
    programs: PathBuf,
    as_user: Vec<String>,
    /// By the caller's site and the server's.
    routes: BTreeMap<(Site, Site), SocketAddr>,
    leader: Site,
    /// Stops the servers and removes their folder when its standard input closes, however the test ends.
    cleaner: Child,
}

impl Database {
    /// Starts a leader in the east and two standbys.
    pub(super) fn start(network: &Network) -> Self {
        let programs = programs().expect("PostgreSQL is installed");
        let folder = new_folder("lab");
        let mut routes = BTreeMap::new();
        for to in Site::ALL {
            let own = folder.join(to.name());
            fs::create_dir(&own).unwrap();
            as_user(&own);
            for from in Site::ALL {
                routes.insert(
                    (from, to),
                    network.route_to_database(from, to, own.join(".s.PGSQL.5432")),
                );
            }
        }
        let as_user = as_user(&folder);
        let script = r#"cat >/dev/null; for data in "$0"/*/data; do "$@" -D "$data" -m immediate stop; done; rm -rf "$0""#;
        let cleaner = Command::new("sh")
            .args(["-c", script])
            .arg(&folder)
            .args(&as_user)
            .arg(programs.join("pg_ctl"))
            // Use a separate process group, so that a Ctrl-C that ends the test does not kill it.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("a shell starts");
        let leader = Site::East;
        let database = Self {
            folder,
            programs,
            as_user,
            routes,
            leader,
            cleaner,
        };
        let data = database.data(leader);
        database.run(
            "initdb",
            &[
                "-Uholdfast",
                "-Atrust",
                "-EUTF8",
                "--locale=C",
                "-N",
                "-D",
                &data,
            ],
        );
        database.configure(leader, None);
        database.restart(leader);
        leader.others().for_each(|site| database.rebuild(site));
        database
    }

    /// The address of all three servers, for processes in `from`.
    pub(super) fn url(&self, from: Site) -> String {
        let hosts = Site::ALL.map(|to| self.routes[&(from, to)].to_string());
        format!("postgres://holdfast@{}/postgres", hosts.join(","))
    }

    /// The `[metadata]` section that tells processes in `from` where each server is.
    pub(super) fn config(&self, from: Site) -> String {
        let servers = Site::ALL.map(|to| {
            let (name, host) = (to.name(), self.routes[&(from, to)]);
            format!(r#"{{ name = "{name}", region = "{name}", host = "{host}" }}"#)
        });
        format!("[metadata]\nservers = [{}]\n", servers.join(", "))
    }

    pub fn leader(&self) -> Site {
        self.leader
    }

    /// Stops a server as a crash does.
    pub fn crash(&self, site: Site) {
        self.control(site, &["-m", "immediate", "stop"]);
    }

    /// Starts a server in its previous role, so a former leader starts as a leader.
    pub fn restart(&self, site: Site) {
        let home = self.home(site);
        self.control(
            site,
            &[
                "-l",
                &format!("{home}/log"),
                "-o",
                &format!("-k {home}"),
                "start",
            ],
        );
    }

    /// Promotes the standby that has received the most WAL, and makes the other follow it. The
    /// leader must be unreachable.
    pub fn fail_over(&mut self) {
        let standbys: Vec<Site> = self.leader.others().collect();
        for &site in &standbys {
            self.configure(site, None);
            self.control(site, &["reload"]);
            wait_until("a standby stops receiving", || {
                self.number(site, RECEIVERS) == 0
            });
        }
        // On a tie choose the first, so that a witness leads only if it must.
        let ahead = standbys
            .iter()
            .rev()
            .max_by_key(|&&site| self.number(site, RECEIVED));
        self.leader = *ahead.unwrap();
        self.control(self.leader, &["promote"]);
        for site in standbys.into_iter().filter(|&site| site != self.leader) {
            self.configure(site, Some(self.leader));
            self.control(site, &["reload"]);
        }
    }

    /// Replaces a stopped server with a new standby of the leader, and waits until it streams.
    pub fn rebuild(&self, site: Site) {
        let (data, leader) = (self.data(site), self.home(self.leader));
        fs::remove_dir_all(&data).ok();
        self.run(
            "pg_basebackup",
            &[
                "-Uholdfast",
                "-cfast",
                "--no-sync",
                "-h",
                &leader,
                "-D",
                &data,
            ],
        );
        fs::write(format!("{data}/standby.signal"), "").unwrap();
        self.configure(site, Some(self.leader));
        self.restart(site);
        let streaming = format!("{RECEIVERS} WHERE status = 'streaming'");
        wait_until("a new standby streams", || {
            self.number(site, &streaming) == 1
        });
    }

    fn configure(&self, site: Site, follows: Option<Site>) {
        let port = follows.map(|leader| self.routes[&(site, leader)].port());
        let source =
            port.map(|port| format!("host=127.0.0.1 port={port} user=holdfast sslmode=disable"));
        let text = format!(
            "{SETTINGS}primary_conninfo = '{}'\n",
            source.unwrap_or_default()
        );
        fs::write(self.data(site) + "/postgresql.auto.conf", text).unwrap();
    }

    /// The folder with a server's socket, log and data.
    pub(super) fn home(&self, site: Site) -> String {
        self.folder.join(site.name()).display().to_string()
    }

    fn data(&self, site: Site) -> String {
        self.home(site) + "/data"
    }

    fn number(&self, site: Site, query: &str) -> u64 {
        let answer = self.run(
            "psql",
            &[
                "-XAtq",
                "-Uholdfast",
                "-dpostgres",
                "-h",
                &self.home(site),
                "-c",
                query,
            ],
        );
        answer.trim().parse().expect("the query gives a number")
    }

    fn control(&self, site: Site, words: &[&str]) {
        self.run("pg_ctl", &[&["-w", "-D", &self.data(site)], words].concat());
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        let mut command = command(&self.as_user, &self.programs.join(program));
        let output = command.args(arguments).current_dir("/").output().unwrap();
        assert!(
            output.status.success(),
            "{program} {arguments:?}: {output:?}"
        );
        String::from_utf8(output.stdout).unwrap()
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // Waiting closes its standard input.
        self.cleaner.wait().ok();
    }
}

const SETTINGS: &str = "listen_addresses = ''\nmax_connections = 400\nautovacuum = off\nshared_buffers = 32MB\n\
    synchronous_standby_names = 'ANY 1 (*)'\nwal_retrieve_retry_interval = 500ms\nwal_keep_size = 256MB\n\
    dynamic_shared_memory_type = mmap\n";
const RECEIVERS: &str = "SELECT count(*) FROM pg_stat_wal_receiver";
const RECEIVED: &str =
    "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0'";
