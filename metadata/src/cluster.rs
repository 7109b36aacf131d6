//! The members of a cluster other than its drives: storage nodes, and the processes that share the
//! metadata.

pub mod clock_guard;
pub(crate) mod commands;
pub mod drives;
pub mod lease;
pub mod marks;
pub(crate) mod master_keys;
pub mod membership;
mod methods;
pub(crate) mod queries;
pub mod queues;
pub(crate) mod settings;
pub(crate) mod statistics;
pub(crate) mod upgrade;
pub mod vitals;

use std::collections::BTreeMap;

use holdfast_types::{DriveId, Region};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A storage node, which hosts some of the store's drives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageNode {
    /// The node's name, which is also stored in its drives' rows.
    pub name: String,
    /// The node's address, such as `n1:9100`.
    pub address: String,
    /// The node's zone.
    pub zone: String,
    /// When the node was added.
    pub added_ms: u64,
}

/// The role of a process in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProcessRole {
    /// Serves S3 requests.
    Gateway,
    /// Runs background tasks and serves the admin API.
    Worker,
}

/// A running gateway or worker, as it describes itself in its heartbeats.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterProcess {
    /// The process's id, which changes with each start.
    pub id: Uuid,
    /// The process's role.
    pub role: ProcessRole,
    /// A display name for operators.
    pub name: String,
    /// The program's version.
    pub version: String,
    /// The address at which other processes reach its admin listener.
    pub admin_address: String,
    /// Whether that listener accepts TLS with peer certificates, even if the address says `http`.
    #[serde(default)]
    pub accepts_peer_tls: bool,
    /// The process's region. `None` means the first region, or a release that supports only one.
    #[serde(default)]
    pub region: Option<Region>,
    /// The storage nodes that the process can reach. As long as one process reaches a node, the
    /// node's drives do not count as lost.
    #[serde(default)]
    pub reaches: Vec<String>,
    /// The master keys that the process has now and will have after a restart, newest first. `None`
    /// if its release does not report them.
    #[serde(default)]
    pub master_keys: Option<Vec<String>>,
    /// Set while the process can't write its audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit_failure: Option<AuditFailure>,
    /// The cause of a recent failure to get an SSE-KMS key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms_failure: Option<String>,
    /// The OpenID Connect providers that the process can't use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub provider_failures: Vec<ProviderFailure>,
    /// Problems with drives and nodes. Empty before 0.12.0.
    #[serde(default)]
    pub storage: StorageReport,
    /// Set while the process's commits are slow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_database: Option<SlowDatabase>,
    /// The HTTPS certificate. `None` with plain HTTP, and before 0.14.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub https: Option<HttpsReport>,
    /// The health of its request handling. Empty from a release that does not report it.
    #[serde(default)]
    pub service: ServiceReport,
}

/// The health of a process's request handling.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceReport {
    /// The machine's clock at the time of the report. The process validates signatures by that
    /// clock.
    pub clock_ms: Option<u64>,
    /// Set while reads keep failing.
    pub reads: Option<RequestFailure>,
    /// Set while writes keep failing.
    pub writes: Option<RequestFailure>,
    /// Set while the process's probes of the address that clients use for its region (such as a
    /// load balancer) keep failing.
    pub address: Option<RequestFailure>,
    /// Whether those probes succeed.
    pub reaches_address: bool,
    /// Whether the process fails its load balancer's health check, so that clients use other
    /// gateways.
    pub has_left_balancer: bool,
    /// Number of restarts after a crash in the hour before this process started. Reset to 0 once
    /// the process has run for a while.
    pub unclean_restarts: u64,
    /// Whether the process lacks a master key that is in use. Only heartbeats report this.
    pub lacks_master_key: bool,
    /// Whether its configuration has trusted proxies.
    pub trusts_proxies: bool,
}

/// Requests of one kind that keep failing at a gateway.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestFailure {
    /// Whether they are the gateway's own probes, rather than requests of clients.
    pub is_probe: bool,
    /// Time from the first failure to the latest.
    pub seconds: u64,
    /// The percentage of requests that failed.
    pub percent: u64,
    /// The most frequent error, in the form that any client may see.
    pub error: String,
    /// The error's cause, for operators only. May be empty.
    pub cause: String,
}

/// The HTTPS certificate that a process serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpsReport {
    /// The certificate's SHA-256 fingerprint.
    pub fingerprint: String,
    /// The certificate's DNS names.
    pub names: Vec<String>,
    /// When it becomes valid.
    pub begins_ms: u64,
    /// When it expires.
    pub ends_ms: u64,
    /// The time and fingerprint of the latest certificate from `admin https set` that has reached
    /// the process. Processes compare these pairs, and the greatest identifies the certificate that
    /// all should serve.
    pub replacement: Option<(u64, String)>,
    /// Why the process can't fetch a newer replacement certificate.
    pub failure: Option<String>,
}

/// An OpenID Connect provider or a directory that a process can't use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderFailure {
    /// The account that registered the provider.
    pub account: holdfast_identity::AccountId,
    /// The provider's name.
    pub name: String,
    /// The error of the latest attempt, which begins with the name, or with a directory's server.
    pub cause: String,
    /// Whether the provider is an LDAP directory.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_directory: bool,
}

/// A PostgreSQL leader whose commits are persistently slow, as one process sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowDatabase {
    /// The server's host and port.
    pub server: String,
    /// The median duration of recent commits.
    pub commit_ms: u64,
}

/// Problems with drives and nodes, as one process sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageReport {
    /// The drives that are persistently slow to commit the process's writes, with their delay.
    pub slow_drives_ms: BTreeMap<DriveId, u64>,
    /// The nodes that the process has not reached for some time, although other processes did.
    pub cut_off_from: Vec<String>,
    /// The certificate that the process presents to nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateReport>,
    /// The process's data folder. Earlier releases do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_folder: Option<FolderReport>,
    /// The storage node in the same process. Earlier releases do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_node: Option<String>,
}

/// Identifies a process's data folder, to distinguish a restarted process from a new one regardless
/// of its address. The durations are measured up to the heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderReport {
    /// The folder's id, which stays the same across restarts.
    pub id: String,
    /// Time since this process began using the folder.
    pub held_ms: u64,
    /// Time since the first process began using the folder.
    pub age_ms: u64,
}

/// The peer certificate of a gateway or worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateReport {
    /// The certificate's holder, such as `gateway/g1`.
    pub peer: String,
    /// The remaining validity at the time of the report.
    pub seconds_left: u64,
    /// The total validity period.
    pub lifetime_seconds: u64,
    /// Whether the process renews certificates.
    pub has_renewer: bool,
    /// The certificate chain as PEM, while it waits for a worker to renew it.
    pub renewal_request: Option<String>,
}

/// Why a process can't write its audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditFailure {
    /// The cause, for an operator.
    pub cause: String,
    /// Whether the process rejects requests meanwhile.
    pub is_strict: bool,
}

impl ClusterProcess {
    /// Returns the URL for requests from other gateways and workers.
    pub fn peer_url(&self) -> String {
        match self.admin_address.strip_prefix("http:") {
            Some(rest) if self.accepts_peer_tls => format!("https:{rest}"),
            _ => self.admin_address.clone(),
        }
    }

    /// Whether the process has reported that it has this master key.
    pub fn has_master_key(&self, key: &str) -> bool {
        let mut keys = self.master_keys.iter().flatten();
        keys.any(|own| own == key)
    }
}

/// A process and the age of its last heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProcessHeartbeat {
    /// The process.
    pub process: ClusterProcess,
    /// The age of the last heartbeat, by the database's clock.
    pub seen_ms_ago: u64,
}

impl ProcessHeartbeat {
    /// Whether the process may still be serving requests. Being listed does not prove that, because
    /// a crashed process's row stays for a day. A process that has missed only a few heartbeats
    /// still counts, because it may be paused and resume.
    pub const fn may_serve(&self) -> bool {
        self.seen_ms_ago < HEARTBEAT_TIMEOUT_MS
    }
}

/// A gateway's report of which deleted data its reads may still need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadsReport {
    /// The uids of the versions that long-running reads are using.
    pub versions: Vec<Uuid>,
    /// Apart from `versions`, no running or future read of this gateway needs a version that was
    /// removed before this time. The time is by the database's clock.
    pub others_since_ms: u64,
    /// The grace period that the gateway applies to data deleted by its own requests.
    pub grace_ms: u64,
    /// Whether the gateway has almost no client traffic. Releases before 0.23.0 omit this.
    #[serde(default)]
    pub is_idle: bool,
}

/// A gateway's last report of its reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayReads {
    /// The report, or `None` if there is none. Gateways before 0.5.0 never send one.
    pub report: Option<ReadsReport>,
    /// The age of the gateway's last heartbeat.
    pub seen_ms_ago: u64,
}

/// The cluster's master keys, as reported to one process.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MasterKeysInUse {
    /// The key that wraps new data keys, whether or not this process has it. `None` if no key is
    /// shared by all processes.
    pub wraps: Option<String>,
    /// The keys in use that this process does not have.
    pub missing: Vec<String>,
}

/// How long a process counts as serving after its last heartbeat. It is longer than a failover, and
/// than the database takes to abort a frozen process's work.
const HEARTBEAT_TIMEOUT_MS: u64 = 60_000;
