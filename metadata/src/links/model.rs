//! Links, routes and their state.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::model::{BucketId, Encryption, LockState, Retention, Version, VersionLock};

/// Another S3 service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// Its name in replication rules.
    pub name: String,
    /// The service's address, key and limits.
    pub settings: LinkSettings,
    pub(crate) sealed_secret: String,
}

/// How a service is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSettings {
    /// Its address.
    pub url: String,
    /// The region of signatures.
    pub region: String,
    /// The public half of the key.
    pub access_key: String,
    /// Certificates to trust instead of the machine's.
    pub ca_pem: Option<String>,
    /// Whether the address may be in a private network.
    pub allow_private: bool,
    /// Whether the address may be a loopback address.
    pub allow_loopback: bool,
    /// The limit for all background transfers.
    pub bytes_per_second: Option<u64>,
    /// Keys that are transferred at once.
    pub parallel: usize,
}

/// A bucket that receives replicas.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// `None` for this store.
    pub link: Option<String>,
    /// Its name there.
    pub bucket: String,
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.link {
            Some(link) => write!(f, "{link}/{}", self.bucket),
            None => f.write_str(&self.bucket),
        }
    }
}

/// A replication rule that names another bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkRule {
    /// Keys that begin with this.
    pub prefix: String,
    /// Objects that have all these tags.
    pub tags: BTreeMap<String, String>,
    /// Delete markers from this time on follow; `None`: none do. The time is set as for `from_ms`.
    pub deletes_from_ms: Option<u64>,
    /// The storage class of replicas.
    pub class: Option<String>,
    /// `ReplicationTime`.
    pub objective_seconds: Option<u64>,
    /// Only versions from this time on. Any value stands for the time at which the rule is first stored.
    pub from_ms: Option<u64>,
    /// Objects with SSE-KMS are left out.
    pub skips_kms: bool,
    /// It sends nothing, but keeps its start and the route's receipts.
    pub is_disabled: bool,
}

impl LinkRule {
    pub(super) fn selects(&self, key: &[u8], tags: &BTreeMap<String, String>) -> bool {
        key.starts_with(self.prefix.as_bytes())
            && self
                .tags
                .iter()
                .all(|(name, value)| tags.get(name) == Some(value))
    }
}

/// A bucket's rules for one destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutePlan {
    /// The destination.
    pub destination: Destination,
    /// The highest priority first. None for the mirror of an import.
    pub rules: Vec<LinkRule>,
    /// For a mirror: changes up to this sequence are older than the import, and are not sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after_sequence: Option<u64>,
}

impl RoutePlan {
    /// Whether the route keeps the current objects of an import's source up to date.
    #[must_use]
    pub const fn is_mirror(&self) -> bool {
        self.rules.is_empty()
    }

    /// Whether all its rules are disabled.
    #[must_use]
    pub fn is_disabled(&self) -> bool {
        !self.is_mirror() && self.enabled_rules().next().is_none()
    }

    fn enabled_rules(&self) -> impl Iterator<Item = &LinkRule> {
        self.rules.iter().filter(|it| !it.is_disabled)
    }

    /// The enabled rules whose filters match, whatever the version's date and origin.
    pub fn matching(&self, version: &Version) -> impl Iterator<Item = &LinkRule> {
        let has_kms = matches!(version.attributes.encryption, Some(Encryption::Kms(_)));
        self.enabled_rules().filter(move |it| {
            it.selects(&version.key, &version.attributes.tags) && !(has_kms && it.skips_kms)
        })
    }

    /// The rule by which a version is sent. A replica is not sent on, so routes can form a cycle.
    #[must_use]
    pub fn rule_for(&self, version: &Version) -> Option<&LinkRule> {
        if version.replica_origin().is_some() || version.is_expiry() {
            return None;
        }
        let at_ms = version.last_modified_ms;
        let rule = self.matching(version).find(|it| it.from_ms <= Some(at_ms));
        rule.filter(|it| {
            !version.is_delete_marker || it.deletes_from_ms.is_some_and(|ms| ms <= at_ms)
        })
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.is_mirror()
            || self
                .enabled_rules()
                .any(|rule| key.starts_with(rule.prefix.as_bytes()))
    }
}

/// The versions that a comparison sends if the destination lacks them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// Versions that were written here.
    Own = 1,
    /// Replicas too, for a Holdfast that has lost its own writes. The numbers are stored, and combined with `|`.
    WithReplicas = 3,
}

/// A key for which the mirror of an import has nothing to send.
#[derive(Debug, PartialEq, Eq)]
pub struct MirroredKey {
    /// The ETag that the source should have; `None` if the key is deleted.
    pub etag: Option<String>,
    /// The problem to report if the source has another object.
    pub problem: &'static str,
    /// Changes with every write to the key.
    pub(crate) sequence: Option<u64>,
}

impl MirroredKey {
    /// The error of a key that needs an operator's decision. It is stored in `link_queue`.
    pub const CONFLICT: &str = "it was changed both here and directly at the source: write or delete the key here again to decide";
    /// The error of a key that `replication restore` has set back.
    pub const RESTORED: &str = "an older version was restored here after the loss of a region, and the source may have the \
                                only copy of a newer one: compare them, then upload the right one to this key here";
}

/// A row of `link_routes`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// Its id.
    pub id: Uuid,
    /// The source bucket.
    pub bucket: BucketId,
    /// Its name.
    pub name: String,
    /// Its destination and rules.
    pub plan: RoutePlan,
    /// Whether a comparison still has keys to queue.
    pub is_comparing: bool,
    /// When the last comparison began.
    pub compared_ms: u64,
    /// When its next key is due.
    pub due_ms: Option<u64>,
    /// Why the destination takes nothing.
    pub error: Option<String>,
}

/// A route's backlog. Counts stop at [`crate::model::MOST_COUNTED`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteStatus {
    /// The route.
    pub route: Route,
    /// Keys that wait, failed ones included.
    pub pending: u64,
    /// Keys that are set aside.
    pub failed: u64,
    /// The age of the oldest change that has not been sent.
    pub lag_ms: u64,
}

/// A row of `link_queue`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueuedKey {
    /// The route.
    pub route: Uuid,
    /// The key.
    pub key: Vec<u8>,
    /// Whether the change log named it.
    pub is_changed: bool,
    /// Whether its receipts are to be checked at the destination.
    pub is_compared: bool,
    /// Whether its replicas are to be sent too.
    pub sends_replicas: bool,
    pub(crate) stamp: u64,
    pub(crate) attempts: u32,
}

/// The state of a version that a destination has acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipt {
    /// Its version id there.
    pub id: Option<String>,
    /// Its ETag there.
    pub etag: String,
    /// Its tags.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Its lock.
    #[serde(skip_serializing_if = "LockState::is_empty")]
    pub lock: LockState,
    /// Its retention there, if that is stronger than in `lock`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_retention: Option<Retention>,
    /// It is not there and can't be sent, because it would hide a newer version.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_skipped: bool,
    /// Other tags or another legal hold may have arrived without a response.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_uncertain: bool,
}

impl Receipt {
    /// The uid of a mirror's receipt that records an expiry or a transition, with the ETag of the affected version.
    /// The change log can't serve for that, because it is trimmed before a failed key is retried.
    pub const LIFECYCLE: Uuid = Uuid::from_u128(u128::MAX - 1);

    /// Whether the version's tags and lock are as they were sent.
    #[must_use]
    pub fn is_up_to_date(&self, version: &Version) -> bool {
        !self.is_uncertain
            && self.tags == version.attributes.tags
            && VersionLock::Known(self.lock) == version.lock
    }
}

/// Two concurrent writes to a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// Its place in the list, which is by time.
    pub id: Uuid,
    /// The key.
    pub key: Vec<u8>,
    /// The replica that arrived as a noncurrent version.
    pub loser: String,
    /// The version above it.
    pub winner: String,
    /// When the replica arrived.
    pub at_ms: u64,
}
