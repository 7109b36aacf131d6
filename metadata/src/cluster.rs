//! What a cluster consists of beside its drives: storage nodes, and the processes that share the
//! metadata.

use std::collections::BTreeMap;

use holdfast_types::{DriveId, Region};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// A storage node that drives of the store are on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageNode {
    /// Its name, which is also in its drives' rows.
    pub name: String,
    /// Where it is reached, such as `n1:9100`.
    pub address: String,
    /// The zone that it is in.
    pub zone: String,
    /// When it was added.
    pub added_ms: u64,
}

/// What a process of a cluster does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProcessRole {
    /// It answers S3.
    Gateway,
    /// It does background work, and has the admin API.
    Worker,
}

/// A gateway or worker that runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterProcess {
    /// Its own id, new with each start.
    pub id: Uuid,
    /// What it does.
    pub role: ProcessRole,
    /// Who it is, in words for an operator.
    pub name: String,
    /// The program's version.
    pub version: String,
    /// Where other processes reach its admin listener.
    pub admin_address: String,
    /// Whether that listener accepts TLS with peer certificates, even if the address says `http`.
    #[serde(default)]
    pub accepts_peer_tls: bool,
    /// The region that it is in. `None`: the first, or it is of a release that knows no other.
    #[serde(default)]
    pub region: Option<Region>,
    /// The storage nodes that answer it: nothing that they have is lost, whatever others see.
    #[serde(default)]
    pub reaches: Vec<String>,
    /// The master keys that it has now and after a restart, newest first. `None`: it is of a release that
    /// does not say.
    #[serde(default)]
    pub master_keys: Option<Vec<String>>,
    /// Set while it can't write its audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit_failure: Option<AuditFailure>,
    /// Why it recently could not get a key of SSE-KMS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kms_failure: Option<String>,
    /// The OpenID Connect providers that it can't use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub provider_failures: Vec<ProviderFailure>,
    /// Empty before 0.12.0.
    #[serde(default)]
    pub storage: StorageReport,
    /// Set while its commits are slow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow_database: Option<SlowDatabase>,
    /// `None` with plain HTTP, and before 0.14.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub https: Option<HttpsReport>,
    /// Empty from a release that does not report it.
    #[serde(default)]
    pub service: ServiceReport,
}

/// How a process serves its requests.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceReport {
    /// Its machine's clock at the time of the report. It validates signatures by that clock.
    pub clock_ms: Option<u64>,
    /// Set while reads keep failing.
    pub reads: Option<RequestFailure>,
    /// Set while writes keep failing.
    pub writes: Option<RequestFailure>,
    /// Set while probes of its region's shared address keep failing.
    pub address: Option<RequestFailure>,
    /// Whether those probes succeed.
    pub reaches_address: bool,
    /// Whether it fails its load balancer's check, so that clients use other gateways.
    pub has_left_balancer: bool,
    /// Its starts after a crash in the hour up to this start. 0 once it has run for a while.
    pub unclean_restarts: u64,
    /// Whether it lacks a master key that is in use. Only heartbeats report this.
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
    /// From the first failure to the latest.
    pub seconds: u64,
    /// The share that failed.
    pub percent: u64,
    /// The commonest error, as any client may see it.
    pub error: String,
    /// Its cause, for operators only. May be empty.
    pub cause: String,
}

/// The HTTPS certificate that a process serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HttpsReport {
    /// Its SHA-256.
    pub fingerprint: String,
    /// Its DNS names.
    pub names: Vec<String>,
    /// When it becomes valid.
    pub begins_ms: u64,
    /// When it expires.
    pub ends_ms: u64,
    /// The time and fingerprint of the latest `admin https set` that has reached the process. The greatest wins.
    pub replacement: Option<(u64, String)>,
    /// Why the process can't get a later replacement.
    pub failure: Option<String>,
}

/// An OpenID Connect provider that a process can't use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderFailure {
    /// The account that registered it.
    pub account: holdfast_identity::AccountId,
    /// Its name.
    pub name: String,
    /// The error of the latest attempt, which begins with the name.
    pub cause: String,
}

/// A PostgreSQL leader whose commits keep taking long, as one process sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowDatabase {
    /// Its host and port.
    pub server: String,
    /// The median of recent commits.
    pub commit_ms: u64,
}

/// Problems with drives and nodes, as one process sees them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageReport {
    /// The drives that keep committing its writes late, and by how much.
    pub slow_drives_ms: BTreeMap<DriveId, u64>,
    /// The nodes that it has not reached for some time, while other processes did.
    pub cut_off_from: Vec<String>,
    /// The certificate that it shows to nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<CertificateReport>,
    /// Its data folder. Earlier releases do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_folder: Option<FolderReport>,
    /// The storage node in the same process. Earlier releases do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_node: Option<String>,
}

/// Tells a restarted process from a new one, whatever its address. The durations end at the heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderReport {
    /// The same after a restart.
    pub id: String,
    /// Since this process took the folder.
    pub held_ms: u64,
    /// Since the first process took it.
    pub age_ms: u64,
}

/// The peer certificate of a gateway or worker.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateReport {
    /// Its holder, such as `gateway/g1`.
    pub peer: String,
    /// At the time of the report.
    pub seconds_left: u64,
    /// Its whole lifetime.
    pub lifetime_seconds: u64,
    /// Whether the process renews certificates.
    pub has_renewer: bool,
    /// Its chain as PEM, while it waits for a worker to renew it.
    pub renewal_request: Option<String>,
}

/// Why a process can't write its audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditFailure {
    /// For an operator.
    pub cause: String,
    /// Whether it refuses requests meanwhile.
    pub is_strict: bool,
}

impl ClusterProcess {
    /// The URL for requests from other gateways and workers.
    #[must_use]
    pub fn peer_url(&self) -> String {
        match self.admin_address.strip_prefix("http:") {
            Some(rest) if self.accepts_peer_tls => format!("https:{rest}"),
            _ => self.admin_address.clone(),
        }
    }

    /// Whether it has said that it has a master key.
    #[must_use]
    pub fn has_master_key(&self, key: &str) -> bool {
        let mut keys = self.master_keys.iter().flatten();
        keys.any(|own| own == key)
    }
}

/// A process, and how long ago it said that it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SeenProcess {
    /// The process.
    pub process: ClusterProcess,
    /// By the database's clock.
    pub seen_ms_ago: u64,
}

impl SeenProcess {
    /// Whether it may still serve: after a crash its row stays for a day, and one that stands still may go
    /// on.
    #[must_use]
    pub const fn may_serve(&self) -> bool {
        self.seen_ms_ago < SERVES_MS
    }
}

/// The deleted bytes that the reads of a gateway may still need.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadsReport {
    /// The uids of the versions that its long reads are reading.
    pub versions: Vec<Uuid>,
    /// Its other reads, and those that begin later, need no version that was removed before this time. By the
    /// database's clock.
    pub others_since_ms: u64,
    /// The grace period that it gives the garbage of its own requests.
    pub grace_ms: u64,
    /// Whether its clients read and write next to nothing. Releases before 0.23.0 omit it.
    #[serde(default)]
    pub is_idle: bool,
}

/// A gateway's last report of its reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayReads {
    /// `None`: it has made none, as gateways before 0.5.0 never do.
    pub report: Option<ReadsReport>,
    /// How long ago the gateway said that it runs.
    pub seen_ms_ago: u64,
}

/// What a process is told of the master keys of its cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MasterKeysInUse {
    /// The one that wraps new data keys, whether this process has it or not. `None`: there is none that all
    /// processes have.
    pub wraps: Option<String>,
    /// Those in use that this process does not have.
    pub missing: Vec<String>,
}

/// Longer than the database takes to end what a frozen process does, and than a failover takes.
const SERVES_MS: u64 = 60_000;
