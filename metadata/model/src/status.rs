//! The state of the clock, drives and webhooks, as the admin API reports it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Why a clock is not trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockDoubt {
    /// Nobody has said yet that it is right. Ends when the system reports a synchronised clock.
    Unsynchronised,
    /// It was synchronised and jumped. Ends when a person confirms it, or when it is back.
    Jumped,
}

/// What depends on a drive, as the admin API tells it too.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stake {
    /// Fragments that placements name it for.
    pub fragments: u64,
    /// Bytes of these.
    pub bytes: u64,
    /// Blobs with such a fragment, by how many of their fragments on other readable drives can be
    /// lost; negative: they can't be read without it.
    pub blobs_by_spares: BTreeMap<i16, u64>,
}

impl Stake {
    /// Blobs that can't be read without the drive.
    #[must_use]
    pub fn lost(&self) -> u64 {
        let lost = self.blobs_by_spares.range(..0);
        lost.map(|(_, blobs)| blobs).sum()
    }
}

/// How a webhook's delivery stands, as the admin API tells it too. Counts are since the process began,
/// unless said otherwise; times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WebhookStatus {
    /// The webhook's name.
    #[serde(skip)]
    pub name: String,
    /// Its address.
    #[serde(skip)]
    pub url: String,
    /// Events that were acknowledged.
    pub sent: u64,
    /// Attempts that were not.
    pub failed: u64,
    /// Events that were put aside.
    pub parked: u64,
    /// Events that are put aside, those of earlier processes too.
    pub dead_letters: u64,
    /// Of those: to be posted again.
    pub dead_letters_asked: u64,
    /// Of those that were put aside, how many were acknowledged when they were posted again.
    pub retried: u64,
    /// Whether an operator paused all deliveries.
    pub paused: bool,
    /// Changes that it never saw, because the change log was cut before it.
    pub skipped: u64,
    /// Events that wait, or (beyond what was read) changes that may be events.
    pub backlog: u64,
    /// Whether there are more than were counted.
    pub backlog_is_more: bool,
    /// When the oldest event that waits happened.
    pub oldest_unsent_ms: Option<u64>,
    /// Since when an open transaction in the metadata's database has kept changes from being read.
    #[serde(default)]
    pub blocked_since_ms: Option<u64>,
    /// When the last one was acknowledged.
    pub last_sent_ms: Option<u64>,
    /// Since when nothing is acknowledged, while something is tried.
    pub failing_since_ms: Option<u64>,
    /// Why the last attempt failed that did.
    pub last_error: Option<String>,
}
