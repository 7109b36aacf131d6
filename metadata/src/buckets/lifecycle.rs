//! Lifecycle rules, and their evaluation for one version at one time.
//!
//! Everything here is a pure function of the rules, a version and a time. The same code therefore
//! serves three purposes. It computes a version's *due time* (when the lifecycle worker next
//! examines it), decides what to do at that time, and produces the expiry date that clients see.
//!
//! Rules act at midnight. As at AWS, the days are added to the version's time and the sum is
//! rounded up to the next midnight UTC. The length of a day is a parameter, so that a test need not
//! wait for one.
//!
//! A version's tags may be unknown when only its due time is computed. A rule that filters on tags
//! is then assumed to match, and the later examination of the version decides.

mod commands;
mod methods;
mod queries;
pub(crate) mod rule_cache;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::mutant::{self, Mutant};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::model::BucketId;
use crate::storage_class;

#[cfg(test)]
mod tests;

/// The rules of a bucket that are enabled.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct LifecycleRules(pub Vec<LifecycleRule>);

/// One rule: a filter, and the actions for the versions that match it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LifecycleRule {
    /// Its name within the bucket.
    pub id: String,
    /// The keys and versions to which the rule applies.
    pub filter: LifecycleFilter,
    /// The expiration of current versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiration: Option<Expiration>,
    /// The expiration of noncurrent versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub noncurrent: Option<NoncurrentExpiration>,
    /// Number of days after which an open upload is aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub abort_upload_days: Option<u32>,
    /// When versions get another storage class.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transitions: Vec<Transition>,
}

/// Gives versions another storage class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transition {
    /// The class, as the client spelled it.
    pub storage_class: String,
    /// Which versions, and when.
    pub time: TransitionTime,
    /// Smaller versions keep their class.
    pub at_least_bytes: u64,
}

/// When a transition is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TransitionTime {
    /// For a current version, this many days after it was written.
    Days(u32),
    /// For a current version, from this moment on (milliseconds since 1970).
    AtMs(u64),
    /// For a noncurrent version.
    Noncurrent {
        /// Days after its successor was written.
        days: u32,
        /// How many noncurrent versions of its key must be newer.
        keep_newer: u32,
    },
}

/// The conditions under which a rule applies to a version. All of them must hold.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LifecycleFilter {
    /// The prefix that the key must have.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub prefix: String,
    /// The tags that the version must have. A delete marker has none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
    /// The version must have more bytes than this. A delete marker has 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub larger_than: Option<u64>,
    /// The version must have fewer bytes than this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub smaller_than: Option<u64>,
}

/// When a current version expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Expiration {
    /// This many days after it was written. Also applies to a delete marker that is its key's only
    /// version.
    Days(u32),
    /// From this moment on (milliseconds since 1970), whenever it was written.
    AtMs(u64),
    /// Expires only delete markers that are their key's only version.
    LoneMarker,
}

/// When a noncurrent version is permanently removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoncurrentExpiration {
    /// Number of days after its successor was written.
    pub days: u32,
    /// Number of newer noncurrent versions, including delete markers, that its key must have.
    #[serde(default)]
    pub keep_newer: u32,
}

/// The length of a day. Midnights are the multiples of this length since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LifecycleDay {
    ms: u64,
}

impl LifecycleDay {
    /// A day of 24 hours.
    pub const REAL: Self = Self { ms: 24 * 3_600_000 };

    /// Returns a day of `seconds`, but at least 1 second, for tests and for trying out rules.
    pub const fn of_seconds(seconds: u64) -> Self {
        let ms = seconds.saturating_mul(1000);
        Self {
            ms: if ms == 0 { 1000 } else { ms },
        }
    }

    /// Returns the length in milliseconds.
    pub const fn as_ms(self) -> u64 {
        self.ms
    }

    /// The midnight after `days` have passed since `since_ms`.
    pub const fn midnight_after(self, since_ms: u64, days: u32) -> u64 {
        // This `as` only widens. `From` is not available in a const fn.
        let midnights = (since_ms / self.ms).saturating_add(days as u64 + 1);
        midnights.saturating_mul(self.ms)
    }
}

/// A version's state among the versions of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifecycleState {
    /// The current object.
    Current {
        /// Its Last-Modified.
        written_ms: u64,
    },
    /// A delete marker that is its key's only version.
    LoneMarker {
        /// Its Last-Modified.
        written_ms: u64,
    },
    /// A current delete marker above other versions. No rule acts on it.
    MarkerOverVersions,
    /// A noncurrent version.
    Noncurrent {
        /// When its successor was written.
        since_ms: u64,
    },
}

/// The properties of a version that rules evaluate.
#[derive(Debug, Clone, Copy)]
pub struct Subject<'s> {
    /// Its key.
    pub key: &'s [u8],
    /// Its size in bytes.
    pub size: u64,
    /// Its tags, or `None` if they are unknown, in which case any tag filter matches.
    pub tags: Option<&'s BTreeMap<String, String>>,
    /// Its state among the versions of its key.
    pub state: LifecycleState,
}

/// The rules' current decision for a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision<'r> {
    /// The version expires now, by this rule.
    Now(&'r LifecycleRule),
    /// No action is due before this time.
    NotBefore(u64),
    /// No action will be due unless something changes. The command that makes such a change sets a
    /// new due time.
    Never,
}

impl LifecycleRule {
    /// Returns when this rule expires a version, ignoring the required number of newer versions.
    fn due_ms(&self, subject: &Subject<'_>, day: LifecycleDay) -> Option<u64> {
        let due_ms = match (subject.state, self.expiration, self.noncurrent) {
            (LifecycleState::Current { written_ms }, Some(Expiration::Days(days)), _)
            | (LifecycleState::LoneMarker { written_ms }, Some(Expiration::Days(days)), _) => {
                day.midnight_after(written_ms, days)
            }
            (LifecycleState::Current { .. }, Some(Expiration::AtMs(at_ms)), _)
            | (LifecycleState::LoneMarker { .. }, Some(Expiration::AtMs(at_ms)), _) => at_ms,
            (LifecycleState::LoneMarker { written_ms }, Some(Expiration::LoneMarker), _) => {
                day.midnight_after(written_ms, 0)
            }
            (LifecycleState::Noncurrent { since_ms }, _, Some(noncurrent)) => {
                day.midnight_after(since_ms, noncurrent.days)
            }
            _ => return None,
        };
        let due_ms = if mutant::active(Mutant::ExpireEarly) {
            due_ms.saturating_sub(day.as_ms())
        } else {
            due_ms
        };
        self.filter.matches_version(subject).then_some(due_ms)
    }

    const fn applies_to_versions(&self) -> bool {
        self.expiration.is_some() || self.noncurrent.is_some() || !self.transitions.is_empty()
    }

    fn keep_newer(&self) -> u32 {
        self.noncurrent
            .map_or(0, |noncurrent| noncurrent.keep_newer)
    }
}

impl Transition {
    /// Returns when the transition is due for a version that passes its rule's filter, ignoring the
    /// required number of newer versions.
    fn due_ms(&self, subject: &Subject<'_>, day: LifecycleDay) -> Option<u64> {
        let due_ms = match (subject.state, self.time) {
            (LifecycleState::Current { written_ms }, TransitionTime::Days(days)) => {
                day.midnight_after(written_ms, days)
            }
            (LifecycleState::Current { .. }, TransitionTime::AtMs(at_ms)) => at_ms,
            (LifecycleState::Noncurrent { since_ms }, TransitionTime::Noncurrent { days, .. }) => {
                day.midnight_after(since_ms, days)
            }
            _ => return None,
        };
        (subject.size >= self.at_least_bytes).then_some(due_ms)
    }

    const fn keep_newer(&self) -> u32 {
        match self.time {
            TransitionTime::Noncurrent { keep_newer, .. } => keep_newer,
            TransitionTime::Days(_) | TransitionTime::AtMs(_) => 0,
        }
    }
}

impl LifecycleFilter {
    fn matches_version(&self, subject: &Subject<'_>) -> bool {
        self.matches_key(subject.key)
            && self.larger_than.is_none_or(|size| subject.size > size)
            && self.smaller_than.is_none_or(|size| subject.size < size)
            && subject.tags.is_none_or(|tags| self.matches_tags(tags))
    }

    fn matches_key(&self, key: &[u8]) -> bool {
        key.starts_with(self.prefix.as_bytes())
    }

    fn matches_tags(&self, tags: &BTreeMap<String, String>) -> bool {
        self.tags
            .iter()
            .all(|(key, value)| tags.get(key) == Some(value))
    }
}

impl LifecycleRules {
    /// Returns a version's due time: the earliest time at which a rule may act on it.
    pub fn next_check_ms(&self, subject: &Subject<'_>, day: LifecycleDay) -> Option<u64> {
        let expirations = self.0.iter().filter_map(|rule| rule.due_ms(subject, day));
        let transitions = self.transitions(subject, day);
        expirations
            .chain(transitions.into_iter().map(|(due_ms, _)| due_ms))
            .min()
    }

    /// Decides whether a version expires now, or else when its next expiration or transition is
    /// due. `newer` is the number of newer noncurrent versions of its key.
    pub fn decide(
        &self,
        subject: &Subject<'_>,
        newer: u32,
        day: LifecycleDay,
        now_ms: u64,
    ) -> Decision<'_> {
        let is_noncurrent = matches!(subject.state, LifecycleState::Noncurrent { .. });
        let transitions = self.transitions(subject, day).into_iter();
        let mut not_before = transitions.map(|due| due.0).find(|due_ms| *due_ms > now_ms);
        for rule in &self.0 {
            match rule.due_ms(subject, day) {
                Some(due_ms) if due_ms > now_ms => {
                    not_before = Some(not_before.map_or(due_ms, |earliest| earliest.min(due_ms)));
                }
                Some(_) if !is_noncurrent || newer >= rule.keep_newer() => {
                    return Decision::Now(rule);
                }
                // The rule does not apply, or the key has too few newer versions. In the second
                // case, the write that adds the last missing version sets a new due time.
                Some(_) | None => {}
            }
        }
        not_before.map_or(Decision::Never, Decision::NotBefore)
    }

    /// Returns the storage class that a version of `class` should have by now, if it differs from
    /// `class`.
    ///
    /// The transitions that are due apply in the order of their dates, and none leads to a hotter
    /// class. The result is therefore the same whether the worker saw each of them on time or all
    /// at once.
    pub fn next_class<'r>(
        &'r self,
        subject: &Subject<'_>,
        class: Option<&'r str>,
        newer: u32,
        day: LifecycleDay,
        now_ms: u64,
    ) -> Option<&'r str> {
        let mut next = class;
        for (due_ms, transition) in self.transitions(subject, day) {
            let to = Some(transition.storage_class.as_str());
            let is_due = due_ms <= now_ms && newer >= transition.keep_newer();
            if is_due && !storage_class::is_hotter(to, next) {
                next = to;
            }
        }
        next.filter(|_| !storage_class::is_same(next, class))
    }

    /// The transitions that apply to a version, with their dates, the earliest first.
    fn transitions(&self, subject: &Subject<'_>, day: LifecycleDay) -> Vec<(u64, &Transition)> {
        let mut dated: Vec<_> = self
            .0
            .iter()
            .filter(|rule| !rule.transitions.is_empty() && rule.filter.matches_version(subject))
            .flat_map(|rule| &rule.transitions)
            .filter_map(|transition| Some((transition.due_ms(subject, day)?, transition)))
            .collect();
        dated.sort_by_key(|due| due.0);
        dated
    }

    /// Returns when an object expires if it stays current, and by which rule.
    pub fn expiry_time(
        &self,
        subject: &Subject<'_>,
        day: LifecycleDay,
    ) -> Option<(u64, &LifecycleRule)> {
        let due = |rule| LifecycleRule::due_ms(rule, subject, day).map(|due_ms| (due_ms, rule));
        self.0.iter().filter_map(due).min_by_key(|due| due.0)
    }

    /// Returns when an upload is aborted if it stays open, and by which rule.
    pub fn upload_abort_time(
        &self,
        key: &[u8],
        begun_ms: u64,
        day: LifecycleDay,
    ) -> Option<(u64, &LifecycleRule)> {
        let due =
            |rule: &'_ LifecycleRule| Some(day.midnight_after(begun_ms, rule.abort_upload_days?));
        self.0
            .iter()
            .filter(|rule| rule.filter.matches_key(key))
            .filter_map(|rule| Some((due(rule)?, rule)))
            .min_by_key(|due| due.0)
    }

    /// Returns the distinct numbers of newer noncurrent versions that the rules for this key
    /// require.
    pub fn keep_newer_counts(&self, key: &[u8]) -> BTreeSet<u32> {
        self.0
            .iter()
            .filter(|rule| rule.filter.matches_key(key))
            .flat_map(|rule| {
                let transitions = rule.transitions.iter().map(Transition::keep_newer);
                transitions.chain([rule.keep_newer()])
            })
            .filter(|keep| *keep > 0)
            .collect()
    }

    /// Returns whether any rule applies to versions, and not only to uploads.
    pub fn apply_to_versions(&self) -> bool {
        self.0.iter().any(LifecycleRule::applies_to_versions)
    }

    /// Whether any rule aborts uploads.
    pub fn abort_uploads(&self) -> bool {
        self.0.iter().any(|rule| rule.abort_upload_days.is_some())
    }

    /// Returns the common prefix of all keys to whose versions a rule may apply.
    pub fn common_prefix(&self) -> &str {
        let version_rules = self.0.iter().filter(|rule| rule.applies_to_versions());
        let mut prefixes = version_rules.map(|rule| rule.filter.prefix.as_str());
        let first = prefixes.next().unwrap_or_default();
        prefixes.fold(first, |common, prefix| {
            let common_len = common
                .char_indices()
                .zip(prefix.chars())
                .find(|((_, ours), theirs)| ours != theirs)
                .map_or(common.len().min(prefix.len()), |((at, _), _)| at);
            &common[..common_len]
        })
    }

    /// Returns whether any rule filters on tags.
    pub fn filter_on_tags(&self) -> bool {
        self.0.iter().any(|rule| !rule.filter.tags.is_empty())
    }
}

/// A bucket's new rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleChange {
    /// The enabled rules.
    pub rules: LifecycleRules,
    /// All rules, in the form in which the S3 layer reads them back.
    pub document: String,
}

/// A version or upload that is due for a lifecycle check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueLifecycle {
    /// Its due time.
    pub due_ms: u64,
    /// Its bucket.
    pub bucket: BucketId,
    /// Its key.
    pub key: Vec<u8>,
    /// The version's `uid` or the upload's id.
    pub id: Uuid,
    /// Whether it is a version or an upload.
    pub subject: LifecycleSubject,
}

/// The kinds of entries that can be due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifecycleSubject {
    /// A version or delete marker.
    Version,
    /// An open upload.
    Upload,
}

/// The result of a lifecycle check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LifecycleOutcome {
    /// Nothing was done: the entry was deleted, is not due yet, or no rule applies to it any more.
    Nothing,
    /// The object was removed from an unversioned bucket.
    Expired,
    /// A delete marker was placed on top of the version.
    MarkerPut,
    /// A noncurrent version or marker was removed.
    NoncurrentRemoved,
    /// A delete marker that was its key's only version was removed.
    MarkerRemoved,
    /// A version got another storage class.
    Transitioned,
    /// An upload was aborted.
    UploadAborted,
    /// Object lock or pending replication protects the version. It is checked again the next day.
    Locked,
}

/// The result of one page of the walk that sets the due times of existing versions and uploads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LifecycleWalk {
    /// The bucket that was walked.
    pub bucket: BucketId,
    /// Versions and uploads on this page.
    pub walked: u64,
}

/// The amount of pending lifecycle work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LifecycleBacklog {
    /// Number of versions and uploads that are due, counted up to a limit.
    pub overdue: u64,
    /// The earliest due time among them.
    pub oldest_due_ms: Option<u64>,
    /// Number of buckets in which older versions still need due times.
    pub buckets_to_walk: u64,
    /// Number of versions and uploads already walked in those buckets.
    pub walked: u64,
}
