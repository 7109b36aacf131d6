//! Findings about snapshots and history windows: a full history, late snapshots and late copies. A
//! *finding* is one problem that `holdfast admin status` reports, with its cause, its risk and the
//! next step. *History* is the past states that a bucket keeps: its snapshots, and a window in
//! which every second can be read.
//!
//! The metadata does not record when a cut (a consistent state of a bucket) became due, or when a
//! copy was requested. This process therefore measures each delay from when it first noticed it.
//! The true delay may be longer, but never shorter: a restart or infrequent status requests can
//! only make a finding appear later.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding, Subject};
use holdfast_admin_api::units::duration;
use holdfast_metadata::snapshots::{History, KeptVersions, Snapshot};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::Region;
use parking_lot::Mutex;

use super::facts::Facts;
use super::maintenance::worker_subject;
use super::safe_points::{self, SafePointFacts};
use super::text::format_names;
use crate::snapshots;
use crate::status::sampled::{QUERY_TIMEOUT, Sampled};

/// Time after which a cut is late. A cut normally takes about a second, and a failover of the
/// worker's lease takes less than this limit.
const CUT_LATE_MS: u64 = 60_000;

const COPY_LATE_MS: u64 = 3_600_000;

/// Maximum number of buckets checked for pending copies, at one query each. In each bucket, only
/// the newest `NEWEST_SNAPSHOTS` snapshots are checked.
const MAX_BUCKETS: usize = 1000;
const NEWEST_SNAPSHOTS: usize = 100;

/// The state of history in all buckets.
#[derive(Debug, Clone, Default)]
pub(crate) struct HistoryFacts {
    /// The histories, ordered by bucket name.
    pub(crate) histories: Arc<Vec<History>>,
    /// The buckets that wait for a cut, each with a lower bound of the wait in milliseconds.
    pub(crate) due_cuts: Vec<(String, u64)>,
    pub(crate) pending_copies: Vec<PendingCopy>,
    pub(crate) points: SafePointFacts,
}

impl HistoryFacts {
    /// Returns the count and size of the object versions that exist only in history, or `None` if
    /// no bucket has history.
    pub(crate) fn kept(&self) -> Option<KeptVersions> {
        self.histories
            .iter()
            .map(|it| it.kept)
            .reduce(|a, b| KeptVersions {
                versions: a.versions + b.versions,
                bytes: a.bytes.saturating_add(b.bytes),
            })
    }
}

/// A bucket with snapshots that a region does not have yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingCopy {
    pub(crate) bucket: String,
    pub(crate) region: Region,
    /// A lower bound of the time that the copy has been pending.
    pub(crate) waited_ms: u64,
}

/// Reads [`HistoryFacts`].
#[derive(Default)]
pub(super) struct HistorySource {
    pub(super) histories: Sampled<HistoryFacts>,
    /// Cached separately, because these queries may be so slow that they can run only rarely.
    pub(super) copies: Sampled<Vec<PendingCopy>>,
    pub(super) points: Sampled<SafePointFacts>,
    /// Waits for cuts, keyed by the bucket and the time of its last cut.
    due_cuts: Arc<WaitTracker<(String, Option<u64>)>>,
    /// Waits for copies, keyed by the bucket, the region and the cut of the newest snapshot that is
    /// complete there.
    pending_copies: Arc<WaitTracker<(String, Region, Option<u64>)>>,
}

impl HistorySource {
    pub(super) async fn read(&self, metadata: &Metadata) -> HistoryFacts {
        let histories = read_histories(metadata.clone(), Arc::clone(&self.due_cuts));
        let copies = read_copies(metadata.clone(), Arc::clone(&self.pending_copies));
        let (facts, pending_copies, points) = tokio::join!(
            self.histories.get(QUERY_TIMEOUT, histories),
            self.copies.get(QUERY_TIMEOUT, copies),
            self.points
                .get(QUERY_TIMEOUT, safe_points::read(metadata.clone())),
        );
        HistoryFacts {
            pending_copies,
            points,
            ..facts
        }
    }
}

async fn read_histories(
    metadata: Metadata,
    waits: Arc<WaitTracker<(String, Option<u64>)>>,
) -> Result<HistoryFacts, MetadataError> {
    let now_ms = metadata.clock_status().shown_ms;
    let histories = snapshots::history::all(&metadata).await?;
    let due = histories.iter().filter(|it| is_cut_due(it, now_ms));
    let due = waits.observe(
        due.map(|it| ((it.bucket.clone(), it.last_cut_ms), now_ms)),
        now_ms,
    );
    Ok(HistoryFacts {
        due_cuts: due
            .into_iter()
            .map(|((bucket, _), waited_ms)| (bucket, waited_ms))
            .collect(),
        histories: Arc::new(histories),
        ..HistoryFacts::default()
    })
}

/// Returns whether the bucket has changed since its last cut, or a schedule's interval has begun
/// since.
fn is_cut_due(history: &History, now_ms: u64) -> bool {
    let intervals_ms = history
        .settings
        .schedules
        .iter()
        .map(|it| it.every_seconds * 1000);
    let newest_start_ms = intervals_ms
        .map(|every_ms| now_ms - now_ms % every_ms)
        .max();
    history.has_uncut_changes || history.last_cut_ms < newest_start_ms
}

async fn read_copies(
    metadata: Metadata,
    waits: Arc<WaitTracker<(String, Region, Option<u64>)>>,
) -> Result<Vec<PendingCopy>, MetadataError> {
    if metadata.regions().await?.is_empty() {
        return Ok(Vec::new());
    }
    let (now_ms, mut pending) = (metadata.clock_status().shown_ms, Vec::new());
    let histories = snapshots::history::all(&metadata).await?;
    for history in histories
        .iter()
        .filter(|it| it.snapshots > 0)
        .take(MAX_BUCKETS)
    {
        let bucket = match metadata.bucket(&history.bucket).await {
            Err(MetadataError::NoSuchBucket) => continue,
            found => found?,
        };
        let snapshots = metadata
            .snapshots(bucket.id, None, NEWEST_SNAPSHOTS)
            .await?;
        for (region, since_ms) in pending_since(history, &snapshots, now_ms) {
            let complete = metadata.newest_snapshot_in(bucket.id, &region).await?;
            pending.push((
                (bucket.name.clone(), region, complete.map(|it| it.cut)),
                since_ms,
            ));
        }
    }
    let copy = |((bucket, region, _), waited_ms)| PendingCopy {
        bucket,
        region,
        waited_ms,
    };
    Ok(waits
        .observe(pending, now_ms)
        .into_iter()
        .map(copy)
        .collect())
}

/// Returns, for each region with pending copies, the earliest time at which a copy is known to have
/// been pending. A schedule requests its copies when it takes a snapshot. Any other snapshot may be
/// much older than the request for its copy.
fn pending_since(history: &History, snapshots: &[Snapshot], now_ms: u64) -> BTreeMap<Region, u64> {
    let mut regions = BTreeMap::new();
    for snapshot in snapshots {
        let mut schedules = history.settings.schedules.iter();
        let schedule = schedules.find(|it| Some(it.every_seconds) == snapshot.every_seconds);
        for copy in snapshot.copies.iter().filter(|it| it.complete_ms.is_none()) {
            let since_ms = regions.entry(copy.region.clone()).or_insert(now_ms);
            if schedule.is_some_and(|it| it.regions.contains(&copy.region)) {
                *since_ms = snapshot.taken_ms.min(*since_ms);
            }
        }
    }
    regions
}

/// When each pending cut or copy was first seen. The key includes the last completed work, so any
/// progress gives a new key and restarts the measurement.
struct WaitTracker<K>(Mutex<BTreeMap<K, u64>>);

impl<K> Default for WaitTracker<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord + Clone> WaitTracker<K> {
    /// Records the current waits, each with the earliest start time known to the caller. Returns
    /// their durations.
    fn observe(&self, current: impl IntoIterator<Item = (K, u64)>, now_ms: u64) -> Vec<(K, u64)> {
        let mut known = self.0.lock();
        let earliest = |(key, since_ms): (K, u64)| {
            let since_ms = known.get(&key).map_or(since_ms, |it| since_ms.min(*it));
            (key, since_ms)
        };
        *known = current.into_iter().map(earliest).collect();
        let length = |(key, since_ms): (&K, &u64)| (key.clone(), now_ms.saturating_sub(*since_ms));
        known.iter().map(length).collect()
    }
}

/// Returns the history findings. Each finding covers all buckets, so that the number of findings
/// and metric series does not grow with the buckets.
pub(super) fn findings(facts: &Facts) -> Vec<Finding> {
    let Some(background) = &facts.background else {
        return Vec::new();
    };
    let history = &background.history;
    let mut findings = Vec::from_iter(full(history));
    findings.extend(late_cuts(history));
    findings.extend(safe_points::findings(&history.points, facts));
    // An offline region's own finding covers its pending copies.
    let online = facts
        .regions()
        .into_iter()
        .filter(|it| !facts.is_offline(it));
    findings.extend(online.filter_map(|region| late_copies(history, region)));
    findings
}

fn full(history: &HistoryFacts) -> Option<Finding> {
    let mut full = history.histories.iter().filter(|it| it.is_full);
    let names: Vec<&str> = full.clone().map(|it| it.bucket.as_str()).collect();
    let first = names.first()?;
    let cause = match full.any(|it| it.settings.max_bytes.is_none()) {
        true => " (by default, the byte quota of the bucket or its account)",
        false => "",
    };
    Some(Finding::new(
        Warning,
        Code::HistoryFull,
        format!(
            "history has reached its size limit in {}{cause}",
            buckets(&names)
        ),
        "New objects are refused there. Reads, deletes and restores work, and no history is dropped.",
        format!(
            "`holdfast admin history show {first}` shows the space. If the overwrites and deletes were intended, raise \
             the limit with `holdfast admin history set {first} --max-size SIZE`."
        ),
    ))
}

fn late_cuts(history: &HistoryFacts) -> Option<Finding> {
    let late = history.due_cuts.iter().filter(|it| it.1 >= CUT_LATE_MS);
    let waited = duration(late.clone().map(|it| it.1).max()? / 1000);
    let names: Vec<&str> = late.map(|it| it.0.as_str()).collect();
    let finding = Finding::new(
        Warning,
        Code::HistoryLate,
        format!(
            "worker history-cuts is at least {waited} late for {}",
            buckets(&names)
        ),
        "Scheduled snapshots are not taken, and a history window shows an older state for this period.",
        "`holdfast admin worker list` shows whether the worker is paused or failing.",
    );
    Some(finding.about(worker_subject("history-cuts")))
}

fn late_copies(history: &HistoryFacts, region: &Region) -> Option<Finding> {
    let pending = history.pending_copies.iter();
    let late = pending.filter(|it| it.region == *region && it.waited_ms >= COPY_LATE_MS);
    let waited = duration(late.clone().map(|it| it.waited_ms).max()? / 1000);
    let names: Vec<&str> = late.map(|it| it.bucket.as_str()).collect();
    let finding = Finding::new(
        Warning,
        Code::SnapshotCopyBehind,
        format!(
            "snapshots of {} have waited at least {waited} for their copy to region {region}",
            buckets(&names)
        ),
        format!(
            "If another region is lost, only snapshots that are complete in {region} are sure to be restorable there."
        ),
        format!(
            "`holdfast admin snapshot list {}` shows the pending snapshots, and `holdfast admin replication status` the \
             backlog.",
            names[0]
        ),
    );
    Some(finding.about(Subject::region(region)))
}

pub(super) fn buckets(names: &[&str]) -> String {
    match names {
        [name] => format!("bucket {name}"),
        _ => format!("buckets {}", format_names(names)),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_metadata::snapshots::Schedule;

    use super::*;

    #[test]
    fn a_wait_counts_from_its_first_observation_until_there_is_progress() {
        let waits = WaitTracker::default();
        assert_eq!(waits.observe([("cut 1", 100)], 100), [("cut 1", 0)]);
        assert_eq!(waits.observe([("cut 1", 170)], 170), [("cut 1", 70)]);
        assert_eq!(waits.observe([("cut 2", 200)], 200), [("cut 2", 0)]);
        assert_eq!(waits.observe([("cut 2", 150)], 210), [("cut 2", 60)]);
    }

    #[test]
    fn a_cut_is_due_after_a_change_or_in_a_new_interval() {
        let mut history = History {
            last_cut_ms: Some(61_000),
            ..History::default()
        };
        assert!(!is_cut_due(&history, 999_000), "an idle bucket");
        history.settings.schedules.push(Schedule {
            every_seconds: 60,
            keep: 1,
            lock_seconds: None,
            regions: Vec::new(),
        });
        assert!(!is_cut_due(&history, 119_999));
        assert!(is_cut_due(&history, 120_000));
        history.has_uncut_changes = true;
        assert!(is_cut_due(&history, 62_000));
    }
}
