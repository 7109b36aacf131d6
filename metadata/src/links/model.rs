//! Links, routes and their state.
//!
//! A *route* replicates one bucket to one other bucket, and a *link* is a registered S3 service at
//! which that bucket may be. A *receipt* records the state of a version that the destination has
//! acknowledged. A *comparison* checks all keys of a route against the destination. A key that
//! keeps failing, or that differs from the destination, is *set aside*: it is reported with its
//! error and retried rarely.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{LinkRule, Pair, RoutePlan};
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

impl Link {
    /// Returns the link without its temporary key, for comparisons that ignore the renewal of such
    /// a key.
    #[must_use]
    pub fn without_temporary_key(&self) -> Self {
        let mut link = self.clone();
        if link.settings.is_temporary {
            link.settings.access_key.clear();
            link.sealed_secret.clear();
        }
        link
    }
}

/// How a service is reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkSettings {
    /// Its address.
    pub url: String,
    /// The region used to sign requests.
    pub region: String,
    /// The access key id.
    pub access_key: String,
    /// Certificates to trust instead of the machine's.
    pub ca_pem: Option<String>,
    /// Whether the address may be in a private network.
    pub allow_private: bool,
    /// Whether the address may be a loopback address.
    pub allow_loopback: bool,
    /// The limit for all background transfers.
    pub bytes_per_second: Option<u64>,
    /// Number of keys that are transferred concurrently.
    pub parallel: usize,
    /// Whether requests go to `BUCKET.HOST`.
    #[serde(default)]
    pub is_virtual_hosted: bool,
    /// Whether the link's secret has a session token as its last line.
    #[serde(default)]
    pub is_temporary: bool,
}

impl LinkSettings {
    /// The secret key and the session token in the link's secret.
    pub fn split_secret<'s>(&self, secret: &'s str) -> (&'s str, Option<&'s str>) {
        match secret.rsplit_once('\n').filter(|_| self.is_temporary) {
            Some((key, token)) => (key, Some(token)),
            None => (secret, None),
        }
    }
}

impl Version {
    /// The enabled rules whose filters match, whatever the version's date and origin.
    pub fn matching_rules<'p>(&self, plan: &'p RoutePlan) -> impl Iterator<Item = &'p LinkRule> {
        let has_kms = matches!(self.attributes.encryption, Some(Encryption::Kms(_)));
        let rules = plan.rules_matching(&self.key, &self.attributes.tags);
        rules.filter(move |it| !(has_kms && it.skips_kms))
    }

    /// Returns the rule by which a version is sent. A replica is not forwarded, so routes can
    /// safely form a cycle.
    pub fn link_rule<'p>(&self, plan: &'p RoutePlan) -> Option<&'p LinkRule> {
        if self.replica_origin().is_some() || self.is_expiry() {
            return None;
        }
        let at_ms = self.last_modified_ms;
        let rule = self
            .matching_rules(plan)
            .find(|it| it.from_ms <= Some(at_ms));
        rule.filter(|it| !self.is_delete_marker || it.deletes_from_ms.is_some_and(|ms| ms <= at_ms))
    }
}

/// The versions that a comparison sends if the destination lacks them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// Versions that were written here.
    Own = 1,
    /// Also versions that arrived here as replicas. This refills a destination that has lost the
    /// objects which were first written there. The numbers are stored, and combined with `|`.
    WithReplicas = 3,
}

/// A row of `link_routes`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// Its id.
    pub id: Uuid,
    /// The source bucket.
    pub bucket: BucketId,
    /// The source bucket's name.
    pub name: String,
    /// Its destination and rules.
    pub plan: RoutePlan,
    /// Whether a comparison still has keys to queue.
    pub is_comparing: bool,
    /// When the last comparison began.
    pub compared_ms: u64,
    /// When the first comparison that records differences began.
    pub first_compared_ms: Option<u64>,
    /// When the route's next queued key is due to be sent.
    pub due_ms: Option<u64>,
    /// The error with which the destination refuses all writes.
    pub error: Option<String>,
}

impl Route {
    /// Returns the route's bucket and destination, as the record of differences identifies them.
    pub const fn pair(&self) -> Pair {
        Pair {
            bucket: self.bucket,
            route: Some(self.id),
        }
    }
}

/// A route's backlog. Counts stop at [`crate::model::MAX_COUNTED_ROWS`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteStatus {
    /// The route.
    pub route: Route,
    /// Number of queued keys, including failed ones.
    pub pending: u64,
    /// Number of keys that are set aside.
    pub failed: u64,
    /// Number of keys that differ from the destination, where no operator has accepted the
    /// difference. They are set aside, and checked again from time to time.
    pub differences: u64,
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
    /// The time of its oldest unsent change. `None` if it was queued only by a comparison.
    pub changed_ms: Option<u64>,
    /// Whether its receipts are to be checked at the destination.
    pub is_compared: bool,
    /// Whether its replicas are to be sent too.
    pub sends_replicas: bool,
    /// Rises each time the key is queued. It shows whether the key was queued again while it was
    /// being sent.
    pub(crate) stamp: u64,
    pub(crate) attempts: u32,
}

impl QueuedKey {
    /// Creates an entry for a key that is not queued, and whose receipts are only read.
    pub const fn unqueued(route: Uuid, key: Vec<u8>) -> Self {
        Self {
            route,
            key,
            changed_ms: None,
            is_compared: false,
            sends_replicas: false,
            stamp: 0,
            attempts: 0,
        }
    }

    /// Returns whether the key was queued from the change log.
    pub const fn is_changed(&self) -> bool {
        self.changed_ms.is_some()
    }
}

/// The state of a version that a destination has acknowledged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Receipt {
    /// The version's id at the destination.
    pub id: Option<String>,
    /// The version's ETag at the destination.
    pub etag: String,
    /// Its tags.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// Its lock.
    #[serde(skip_serializing_if = "LockState::is_empty")]
    pub lock: LockState,
    /// The retention at the destination, if that is stronger than the one in `lock`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kept_retention: Option<Retention>,
    /// The version was not sent, because it would hide a newer version or an operator has accepted
    /// its omission.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_skipped: bool,
    /// The version was skipped because an operator chose the destination's object.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_waived: bool,
    /// Whether the destination may have other tags or another lock than `tags` and `lock`. The
    /// destination may then have the values in `attempted`, or any values if `attempted` is `None`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_uncertain: bool,
    /// Tags and a lock that were sent without a response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempted: Option<(BTreeMap<String, String>, LockState)>,
    /// The `Last-Modified` at the destination. Without a version id, this distinguishes two writes
    /// of the same bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub modified_seconds: Option<u64>,
    /// A digest of its metadata as the destination returns it, for the same purpose.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata_digest: Option<String>,
}

impl Receipt {
    /// Receipts are stored under the uid of their version, and the following reserved uids identify
    /// special receipts. This one is for a write that was sent but got no response, and so may have
    /// arrived.
    pub const IN_FLIGHT: Uuid = Uuid::max();
    /// The uid of the receipt for the destination's current object, as this store last saw or wrote
    /// it. That receipt outlives the local versions.
    pub const SEEN: Uuid = Uuid::from_u128(u128::MAX - 2);
    /// The uid of the receipt with the ETag of an object that a client has read from an import's
    /// source. Only a *mirror*, the route that sends changes back to that source, has such
    /// receipts.
    pub const READ: Uuid = Uuid::from_u128(u128::MAX - 3);

    /// The receipt for a version that must not be sent.
    pub fn skipped() -> Self {
        Self {
            is_skipped: true,
            ..Self::default()
        }
    }

    /// Marks the tags and the lock as uncertain, so that the next update reads them at the
    /// destination.
    #[must_use]
    pub fn unconfirmed(mut self) -> Self {
        if !self.is_uncertain {
            (self.is_uncertain, self.attempted) = (true, Some((self.tags.clone(), self.lock)));
        }
        self
    }

    /// Whether nothing is known about the destination's tags and lock. If they differ from the
    /// local ones, they may be newer, and must not simply be overwritten.
    pub const fn is_unknown(&self) -> bool {
        self.is_uncertain && self.attempted.is_none()
    }

    /// The lock that the destination should have.
    pub fn destination_lock(&self) -> LockState {
        LockState {
            retention: self.kept_retention.or(self.lock.retention),
            ..self.lock
        }
    }

    /// Whether the version's tags and lock are as they were sent.
    pub fn is_up_to_date(&self, version: &Version) -> bool {
        !self.is_uncertain
            && self.tags == version.attributes.tags
            && VersionLock::Known(self.lock) == version.lock
    }
}

/// Two concurrent writes to a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// An id that orders the conflicts by time.
    pub id: Uuid,
    /// The key.
    pub key: Vec<u8>,
    /// The version id of the replica that arrived as a noncurrent version.
    pub loser: String,
    /// The version id of the next newer version.
    pub winner: String,
    /// When the replica arrived.
    pub at_ms: u64,
}
