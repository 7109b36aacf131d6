//! The record of alerts that all processes share. It is one setting in the metadata, changed by
//! compare-and-swap.
//!
//! An alert is open while it has a *witness*: a process for which the finding has begun and not
//! ended. The messages to post are derived from the record, so no queue grows while the webhook is
//! down.
//!
//! A *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and
//! the next step. A [`Problem`] is the findings that make up one alert.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_api::findings::Code;
use holdfast_metadata::{Metadata, MetadataError};
use serde::{Deserialize, Serialize};

use super::tracker::{Level, Problem, State, Tracker};

pub(super) const SETTING: &str = "alerts";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ledger {
    /// Time of the last registration, by the name of each reporting process.
    pub(super) reporters: BTreeMap<String, u64>,
    /// The process that has claimed the right to post, and the time of its claim.
    pub(super) sender: Option<(String, u64)>,
    pub(super) failure: Option<Failure>,
    alerts: BTreeMap<String, Alert>,
}

/// The failure of the most recent post.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Failure {
    pub(crate) at_ms: u64,
    pub(crate) cause: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Alert {
    problem: Problem,
    witnesses: BTreeSet<String>,
    /// The highest level that the webhook has accepted.
    sent: Option<Level>,
    /// Whether a witness saw the finding end. If not, an alert without witnesses has an unknown
    /// state, because its witnesses may merely have stopped running.
    has_ended: bool,
}

/// A change of an alert that must be posted to the webhook.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Event {
    pub(super) id: String,
    pub(super) change: Change,
    pub(super) problem: Problem,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Change {
    Began,
    Worsened,
    Unknown,
    Ended,
}

impl Ledger {
    /// Parses the record. An unreadable record counts as empty, so that open alerts are posted
    /// again.
    pub(super) fn parse(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }

    fn entry(&mut self, id: &str, problem: &Problem) -> &mut Alert {
        self.alerts.entry(id.to_owned()).or_insert_with(|| Alert {
            problem: problem.clone(),
            witnesses: BTreeSet::new(),
            sent: None,
            has_ended: false,
        })
    }

    /// Merges the findings of the process `name` into the record.
    pub(super) fn update(&mut self, name: &str, tracker: &mut Tracker) {
        for (id, alert) in &mut self.alerts {
            if !alert.witnesses.contains(name) {
                continue;
            }
            match tracker.all.get(id).map(|it| it.state) {
                Some(state @ (State::Ended | State::Forgotten)) => {
                    alert.witnesses.remove(name);
                    alert.has_ended |= state == State::Ended;
                }
                _ => tracker.resume(id, &alert.problem),
            }
        }
        for (id, tracked) in tracker.all.iter().filter(|it| it.1.state == State::Present) {
            let alert = self.entry(id, &tracked.problem);
            alert.witnesses.insert(name.to_owned());
            alert.has_ended = false;
            if tracked.problem.level() > alert.problem.level() {
                alert.problem = tracked.problem.clone();
            }
        }
    }

    /// Removes the processes that have not registered since `oldest_ms`.
    pub(super) fn expire(&mut self, oldest_ms: u64) {
        self.reporters.retain(|_, at_ms| *at_ms >= oldest_ms);
        for alert in self.alerts.values_mut() {
            alert.witnesses.retain(|it| self.reporters.contains_key(it));
        }
    }

    /// Returns the events that have not been posted yet, the most urgent first.
    pub(super) fn unsent(&self) -> Vec<Event> {
        let event = |(id, alert): (&String, &Alert)| {
            let change = match (alert.witnesses.is_empty(), alert.sent) {
                (true, _) if alert.has_ended => Change::Ended,
                (true, _) => Change::Unknown,
                (false, None) => Change::Began,
                (false, Some(level)) if level < alert.problem.level() => Change::Worsened,
                (false, Some(_)) => return None,
            };
            Some(Event {
                id: id.clone(),
                change,
                problem: alert.problem.clone(),
            })
        };
        let mut events: Vec<Event> = self.alerts.iter().filter_map(event).collect();
        events.sort_by_key(|it| {
            let finding = &it.problem.finding;
            (
                it.change,
                Reverse(finding.severity),
                finding.code != Code::ObjectsUnreadable,
            )
        });
        events
    }

    /// Records that the process `name` has delivered an event. The call is idempotent.
    pub(super) fn mark_sent(&mut self, name: &str, event: &Event) {
        let is_new = !self.alerts.contains_key(&event.id);
        let alert = self.entry(&event.id, &event.problem);
        if event.change.is_open() {
            alert.sent = alert.sent.max(Some(event.problem.level()));
            // The record lacks this alert if it began and was posted while the database was down.
            // This process is then its witness.
            alert.witnesses.extend(is_new.then(|| name.to_owned()));
        } else if alert.witnesses.is_empty() {
            self.alerts.remove(&event.id);
        } else {
            alert.sent = None;
        }
    }
}

impl Change {
    pub(super) const fn is_open(self) -> bool {
        matches!(self, Self::Began | Self::Worsened)
    }
}

pub(crate) async fn recorded_failure(
    metadata: &Metadata,
) -> Result<Option<Failure>, MetadataError> {
    let text = metadata.setting(SETTING).await?;
    Ok(text.and_then(|it| Ledger::parse(&it).failure))
}
