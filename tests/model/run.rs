//! One run of the model test: a real store and its reference model.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::coverage::Coverage;
use crate::faults::Faults;
use crate::features::sessions::Sessions;
use crate::outcome::Span;
use crate::plan::{Feature, Plan, setting};
use crate::reference::{Bucket, ObjectLock, Versioning};
use crate::requests::{Connections, Mode, on_bucket};
use crate::s3::lifecycle::Expiring;
use crate::s3::sharing::Sharing;
use crate::shrink::TakenStep;
use crate::support::client::Client;
use crate::support::drives;
use crate::support::random::Random;
use crate::support::server::Server;

/// The length of a lifecycle day in seconds.
pub(crate) const DAY_S: u64 = 1;

/// The header that requests encryption. Reads return it unchanged, like a content header, but a
/// copy does not inherit it.
pub(crate) const ENCRYPTION: &str = "x-amz-server-side-encryption";

/// A bucket whose versions can be locked, if the plan has locks.
pub(crate) const LOCKED: &str = "locked";

/// A bucket that has a quota most of the time, if the plan has quotas.
pub(crate) const LIMITED: &str = "limited";

/// A short grace period, so that data released by mistake is deleted soon and reads notice it.
const CONFIG: &str = "[storage_node]\nreserve_bytes = 0\n[worker]\ngarbage_grace_seconds = 2\n";

/// Also frees the fragments of interrupted writes.
const FINAL_CONFIG: &str = "[storage_node]\nreserve_bytes = 0\n[worker]\ngarbage_grace_seconds = 1\n\
    inventory_period_seconds = 2\nunknown_age_seconds = 5\nquarantine_seconds = 1\n";

pub(crate) struct Run {
    pub(crate) plan: Plan,
    /// Dropped before the server, whose folder contains its mounts.
    pub(crate) faults: Option<Faults>,
    pub(crate) server: Server,
    pub(crate) client: Client,
    pub(crate) connections: Connections,
    pub(crate) random: Random,
    /// Chooses the gateway and the credentials of a request, without changing a step's other draws.
    pub(crate) routing: Random,
    /// The reference. Snapshots are in it under their aliases.
    pub(crate) buckets: BTreeMap<String, Bucket>,
    /// Buckets that no step picks: destinations of links, and those that COMPLIANCE retention keeps.
    pub(crate) other_buckets: BTreeSet<String>,
    /// If set, the only bucket that steps pick.
    pub(crate) focus: Option<String>,
    /// The states through which [`Run::traffic`] has taken a bucket, while its safe point is being checked.
    pub(crate) trail: Option<crate::operators::safe_points::StateHistory>,
    pub(crate) mode: Mode,
    /// The bucket and key of this step's refused writes.
    pub(crate) refused: BTreeSet<(String, String)>,
    /// The time span of the last request.
    pub(crate) span: Span,
    /// The number of the current step.
    pub(crate) step: u64,
    /// The bucket whose lifecycle rules are running, if any.
    pub(crate) expiring: Option<Expiring>,
    /// The shared bucket, created by the first step that uses it.
    pub(crate) sharing: Option<Sharing>,
    pub(crate) sessions: Option<Sessions>,
    /// A second store with its own reference: the source of imports, and a destination of links.
    peer: Option<Box<Self>>,
    pub(crate) has_west: bool,
    pub(crate) coverage: Coverage,
    pub(crate) taken: Vec<TakenStep>,
    log: Vec<String>,
}

impl Run {
    pub(crate) fn prepare(plan: Plan, server: Server) -> Self {
        let mut server = server.with_config("");
        server.set_variable("HOLDFAST_LIFECYCLE_DAY_SECONDS", &DAY_S.to_string());
        server.set_variable("HOLDFAST_LOG", "warn");
        let has_west = plan.has(Feature::Regions);
        if has_west || plan.lost_zone.is_some() {
            server = server.in_cluster();
        }
        if has_west {
            server.cluster().in_two_regions();
        }
        let mut random = Random::new(plan.seed);
        let has_victims = plan.has(Feature::DriveFaults) && !server.is_cluster();
        let drives = plan.layout().0.parse().unwrap();
        Self {
            plan,
            faults: has_victims.then(|| Faults::prepare(&server, drives, &mut random)),
            client: server.client(),
            connections: Connections::new(&mut server),
            server,
            routing: random.clone(),
            random,
            buckets: BTreeMap::new(),
            other_buckets: BTreeSet::new(),
            focus: None,
            trail: None,
            mode: Mode::Direct,
            refused: BTreeSet::new(),
            span: Span::default(),
            step: 0,
            expiring: None,
            sharing: None,
            sessions: None,
            peer: None,
            has_west,
            coverage: Coverage::default(),
            taken: Vec::new(),
            log: Vec::new(),
        }
    }

    /// Starts the store, with empty buckets.
    pub(crate) fn start(&mut self) {
        self.add_kms_key_versions();
        self.write_config(if self.faults.is_some() {
            drives::CONFIG
        } else {
            CONFIG
        });
        self.server.restart();
        if let Some(zone) = self.plan.lost_zone {
            self.server.cluster().lose(zone);
            self.server.restart();
        }
        if self.has_west {
            self.add_west();
        }
        for name in ["plain", "versioned", "other.bucket", LIMITED, LOCKED] {
            self.create_bucket(name, name == LOCKED && self.plan.has(Feature::Locks));
        }
        self.create_webhook();
        if self.plan.has(Feature::Sessions) {
            self.sessions = Some(Sessions::with_new_role(&self.client));
        }
    }

    fn write_config(&self, settings: &str) {
        let (drives, layout) = self.plan.layout();
        let keys = self.kms_key_file();
        let mut text = format!(
            "{settings}[kms]\nkey_file = {keys:?}\ncache_seconds = 1\n[cluster]\nlayout = {layout:?}\n"
        );
        if !self.server.is_cluster() {
            text += &format!("drives = {drives}\n");
        }
        fs::write(self.server.config().unwrap(), text).unwrap();
    }

    pub(crate) fn create_bucket(&mut self, name: &str, has_lock: bool) {
        let call = on_bucket("PUT", name)
            .header("x-amz-bucket-object-lock-enabled", &has_lock.to_string());
        self.expect(200, &call);
        let mut bucket = Bucket::default();
        if has_lock {
            bucket.versioning = Versioning::Enabled;
            bucket.object_lock = Some(ObjectLock::default());
        }
        self.buckets.insert(name.to_owned(), bucket);
    }

    /// Compares everything after `kill -9`, verifies every byte, and deletes everything.
    pub(crate) fn finish(&mut self) {
        self.end_background_work();
        self.check_transfers();
        if let Some(peer) = self.peer.take() {
            peer.check_log();
        }
        self.server.kill();
        self.write_config(FINAL_CONFIG);
        self.server.restart();
        self.compare_everything();
        self.compare_shared();
        if self.plan.has(Feature::Snapshots) {
            self.check_readers();
        }
        self.verify_every_byte();
        self.delete_everything();
        let verified = self.server.kill_and_verify(&["--deep"]);
        assert!(verified.clean, "{:#}", verified.report);
    }

    /// Checks the server log for panics. A panic in a worker or a cancelled request shows in no
    /// response.
    pub(crate) fn check_log(&self) {
        for line in self.server.log().lines() {
            assert!(!line.contains("panicked"), "{line}");
        }
    }

    /// Completes and checks all background work that changes buckets.
    pub(crate) fn end_background_work(&mut self) {
        self.repair_drives();
        self.settle();
        self.end_import();
        self.end_link();
    }

    /// Runs `work` on the second store, which starts at its first use.
    pub(crate) fn at_peer<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        let peer = self.peer.get_or_insert_with(|| {
            let mut peer = Self::prepare(self.plan.of_peer(), Server::prepare("peer").on_sqlite());
            peer.start();
            Box::new(peer)
        });
        peer.random = Random::new(self.random.next());
        let outcome = work(peer);
        self.log
            .extend(peer.log.drain(..).map(|it| format!("peer: {it}")));
        outcome
    }

    /// A name that does not depend on earlier steps.
    pub(crate) fn new_name(&mut self, prefix: &str) -> String {
        format!("{prefix}-{}-{:x}", self.step, self.random.below(1 << 24))
    }

    /// Adds a line to the log that is printed on failure.
    pub(crate) fn note(&mut self, what: impl Into<String>) {
        self.log.push(what.into());
    }

    pub(crate) fn log_end(&self) -> String {
        let of_peer = self.peer.iter().flat_map(|it| &it.log);
        let log: Vec<&str> = self.log.iter().chain(of_peer).map(String::as_str).collect();
        let first = log.len().saturating_sub(setting("LOG_LINES").unwrap_or(60));
        let rights = self.sharing.as_ref().map(|it| &it.rights);
        format!(
            "{}\nthe shared bucket: {rights:?}\nthe server's log:\n{}",
            log[first..].join("\n"),
            self.server.log_end()
        )
    }
}
