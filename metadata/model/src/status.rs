//! The state of the clock, drives and webhooks, as the admin API reports it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Why a clock is not trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClockDoubt {
    /// The clock has not been confirmed yet. This ends when the system reports a synchronised
    /// clock.
    Unsynchronised,
    /// The clock was synchronised and then jumped. This ends when an operator confirms it or it
    /// jumps back.
    Jumped,
}

/// The data that depends on a drive. The admin API reports this type.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DriveDependents {
    /// Number of fragments that are placed on the drive.
    pub fragments: u64,
    /// Total size of those fragments.
    pub bytes: u64,
    /// Counts the blobs that have a fragment on the drive. The key is the number of further
    /// fragments that a blob could lose once this drive is gone. A negative key means that the blob
    /// would be unreadable. Only fragments on readable drives count.
    pub blobs_by_spares: BTreeMap<i16, u64>,
}

impl DriveDependents {
    /// Returns the number of blobs that can't be read without the drive.
    pub fn lost(&self) -> u64 {
        let lost = self.blobs_by_spares.range(..0);
        lost.map(|(_, blobs)| blobs).sum()
    }
}

/// A webhook's delivery status, as the admin API reports it. Counts are since the process started
/// unless stated otherwise. Times are in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WebhookStatus {
    /// The webhook's name.
    #[serde(skip)]
    pub name: String,
    /// The webhook's URL.
    #[serde(skip)]
    pub url: String,
    /// Number of events that were acknowledged.
    pub sent: u64,
    /// Number of failed delivery attempts.
    pub failed: u64,
    /// Number of events that were set aside as *dead letters*, because the webhook kept refusing
    /// them.
    pub parked: u64,
    /// Current number of dead letters, including those from earlier processes.
    pub dead_letters: u64,
    /// Number of dead letters that are queued for another attempt.
    pub dead_letters_asked: u64,
    /// Number of dead letters that were acknowledged on a later attempt.
    pub retried: u64,
    /// Whether an operator paused all deliveries.
    pub paused: bool,
    /// Number of changes that were missed because the change log was trimmed before they were read.
    pub skipped: u64,
    /// Number of waiting events, plus unread changes that may produce events.
    pub backlog: u64,
    /// Whether the real backlog is larger than `backlog`.
    pub backlog_is_more: bool,
    /// The time of the oldest waiting event.
    pub oldest_unsent_ms: Option<u64>,
    /// Since when an open transaction in the metadata database has blocked reading the change log.
    #[serde(default)]
    pub blocked_since_ms: Option<u64>,
    /// When the last event was acknowledged.
    pub last_sent_ms: Option<u64>,
    /// Since when all delivery attempts have failed.
    pub failing_since_ms: Option<u64>,
    /// The error of the most recent failed attempt.
    pub last_error: Option<String>,
}
