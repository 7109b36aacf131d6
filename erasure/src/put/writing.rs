//! Tracks the fragments of one put, from the first block to the receipt.
//!
//! Each fragment is open, committing, durable or lost. The *write rule* (`quorum.rs`) says which
//! sets of durable fragments suffice. A lost fragment is restarted on a spare drive while its
//! blocks are still in memory (`replace`), or is recomputed at the end (`late_recovery`). Otherwise
//! the receipt lists it as a *debt*, which repair writes later. A *stray* is a leftover copy on a
//! drive that was given up. A *suspect* drive has recently failed and gets shorter timeouts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use holdfast_types::{Drive, DriveId, FragmentHeader, FragmentId, FragmentStore};
use tokio::time::{Instant, sleep, timeout_at};

use super::{
    Debt, PutSpec, QuorumLost, Receipt, STALL_TIMEOUT, STRIPES_IN_MEMORY, SUSPECT_STALL_TIMEOUT,
    SpareDrives, Stray, WRITE_DEADLINE,
};
use crate::blobs::Shared;
use crate::health::Access;
use crate::location::fragment_index;
use crate::placement::Plan;
use crate::put::quorum::{FragmentSet, WriteRule};
use crate::put::slow_drives::CommitTime;
use crate::put::writer::{Attempt, FragmentWrite, Message};

mod late_recovery;
mod outcome;
mod peers;
mod replace;

/// Number of initial stripes that are kept, so that they can be replayed on a spare drive. Keeping
/// them costs nothing, because they are in memory anyway. Two are enough to survive a failure to
/// create the fragment: the third block enters a fragment's queue only after the drive has created
/// the file. Drives write in batches, so a failed write may still be noticed too late for a replay.
const REPLAY_STRIPES: usize = 2;

/// A put waits for a slow drive while its total busy time is within this multiple of the median
/// drive's, plus [`STALL_TIMEOUT`]. Abandoning the drive costs a repair, which reads `k` times as much as
/// it writes.
const SLOW_FACTOR: u32 = 4;

/// How long to wait for commits that the write rule still needs, if other drives could take their
/// fragments. The rest of [`WRITE_DEADLINE`] is left for rebuilding the fragments there.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(WRITE_DEADLINE.as_secs() / 2);

/// The grace period for slow commits is this multiple of the time that the quorum took, within the
/// bounds below.
const GRACE_FACTOR: u32 = 4;
/// The shortest grace period. A healthy drive can pause this long to flush.
const GRACE_MIN: Duration = Duration::from_secs(1);
/// The longest grace period. A client should not wait longer than this for fragments beyond the
/// quorum.
const GRACE_MAX: Duration = Duration::from_secs(5);

/// The state of one fragment of the put.
enum Fragment {
    /// Accepting blocks.
    Open(FragmentWrite, DriveId),
    /// The commit was requested.
    Committing(DriveId),
    Durable(DriveId),
    Lost {
        drive: Option<DriveId>,
        reason: String,
        after_commit: bool,
    },
}

impl Fragment {
    /// Returns the drive assigned to the fragment.
    const fn drive(&self) -> Option<DriveId> {
        match self {
            Self::Open(_, drive) | Self::Committing(drive) | Self::Durable(drive) => Some(*drive),
            Self::Lost { drive, .. } => *drive,
        }
    }

    /// Returns the drive that was asked to commit the fragment, and so may hold it durably.
    const fn committed_on(&self) -> Option<DriveId> {
        match self {
            Self::Committing(drive)
            | Self::Durable(drive)
            | Self::Lost {
                drive: Some(drive),
                after_commit: true,
                ..
            } => Some(*drive),
            Self::Open(..) | Self::Lost { .. } => None,
        }
    }

    /// Returns the time that the fragment's drive has spent writing blocks so far.
    fn busy(&self) -> Option<Duration> {
        match self {
            Self::Open(write, _) => Some(write.busy()),
            Self::Committing(_) | Self::Durable(_) | Self::Lost { .. } => None,
        }
    }
}

pub(super) struct BlobWrite<'a> {
    shared: &'a Arc<Shared>,
    store: Arc<dyn FragmentStore>,
    spec: PutSpec,
    spare_policy: SpareDrives,
    rule: WriteRule,
    fragments: Vec<Fragment>,
    spares: Vec<Drive>,
    /// All stripes sent so far, for replay. `None` once they are no longer kept.
    replay: Option<Vec<Vec<Bytes>>>,
    strays: Vec<Stray>,
    /// Fragments whose drives are not retried, because they were retried already or timed out.
    no_retry: FragmentSet,
    /// The last set of fragments found sufficient to rebuild the others, and the time of that
    /// check.
    rebuildable: Option<(FragmentSet, Instant)>,
}

impl<'a> BlobWrite<'a> {
    pub(super) fn start(
        shared: &'a Arc<Shared>,
        store: Arc<dyn FragmentStore>,
        spec: PutSpec,
        plan: Plan,
        spare_policy: SpareDrives,
    ) -> Self {
        let rule = WriteRule::new(spec.layout, spec.protect, spec.quorum, &plan.chosen);
        let mut writing = Self {
            shared,
            store,
            spec,
            spare_policy,
            rule,
            fragments: Vec::with_capacity(plan.chosen.len()),
            spares: plan.spares,
            replay: Some(Vec::with_capacity(REPLAY_STRIPES)),
            strays: Vec::new(),
            no_retry: FragmentSet::default(),
            rebuildable: None,
        };
        for (index, drive) in plan.chosen.iter().enumerate() {
            let fragment = match drive {
                Some(drive) => {
                    let write = writing.begin(index, drive.id, Vec::new(), Attempt::First);
                    Fragment::Open(write, drive.id)
                }
                None => Fragment::Lost {
                    drive: None,
                    reason: "no drive was available for it".to_owned(),
                    after_commit: false,
                },
            };
            writing.fragments.push(fragment);
        }
        writing
    }

    /// Sends the blocks of the next stripe to the fragment writers.
    pub(super) async fn send(&mut self, blocks: Vec<Bytes>) -> Result<(), QuorumLost> {
        let data = blocks.iter().take(self.spec.layout.k().into());
        let counters = &self.shared.counters;
        counters.bytes_sent.add(data.map(Bytes::len).sum());
        self.deliver(|index| Message::Block(blocks[index].clone()))
            .await;
        let mut sent = self.replay.take();
        if let Some(stripes) = &mut sent {
            stripes.push(blocks);
            self.replace_lost(stripes);
        }
        // Keep all stripes of a short blob for replay. A drive holds so short a fragment in memory
        // and writes it only at the commit, so a failure may not show until then.
        let fits_in_memory = self.spec.layout.stripes(self.spec.len) <= STRIPES_IN_MEMORY;
        self.replay = sent.filter(|stripes| fits_in_memory || stripes.len() <= REPLAY_STRIPES);
        self.check_quorum_possible()
    }

    /// Waits until the drives have written all blocks sent so far, and discards the replay buffer.
    pub(super) async fn drain(&mut self) -> Result<(), QuorumLost> {
        let sent = self.replay.take();
        loop {
            // A fragment's queue accepts the second marker only after its last block is written.
            self.deliver(|_| Message::Marker).await;
            self.deliver(|_| Message::Marker).await;
            if sent
                .as_ref()
                .is_none_or(|sent| self.replace_lost(sent).is_empty())
            {
                return self.check_quorum_possible();
            }
        }
    }

    /// Commits the fragments and returns the receipt.
    pub(super) async fn commit(mut self) -> Result<Receipt, QuorumLost> {
        let deadline = Instant::now() + WRITE_DEADLINE;
        self.commit_open().await;
        if !self.rule.is_met_by(self.durable()) {
            self.rebuild_lost(deadline).await;
        }
        if !self.rule.is_met_by(self.durable()) {
            return Err(self.quorum_lost(self.durable()));
        }
        let receipt = self.receipt();
        let failed: Vec<&Debt> = receipt
            .debts
            .iter()
            .filter(|it| it.drive.is_some())
            .collect();
        if let Some(first) = failed.first() {
            let (missing, drive, reason) = (failed.len(), first.drive, &first.reason);
            tracing::warn!(blob = %receipt.blob, owed = missing, ?drive, reason, "some fragments were not written and are left to repair");
        }
        Ok(receipt)
    }

    async fn commit_open(&mut self) {
        self.deliver(|_| Message::Commit).await;
        self.wait_for_commits().await;
    }

    fn header(&self, index: usize) -> FragmentHeader {
        FragmentHeader {
            id: FragmentId {
                blob: self.spec.blob,
                region: self.spec.pool.region.clone(),
                generation: self.spec.generation,
                index: fragment_index(index),
            },
            layout: self.spec.layout,
            blob_len: self.spec.len,
        }
    }

    fn begin(
        &self,
        index: usize,
        drive: DriveId,
        backlog: Vec<Bytes>,
        attempt: Attempt,
    ) -> FragmentWrite {
        FragmentWrite::start(
            Arc::clone(&self.store),
            drive,
            self.header(index),
            backlog,
            attempt,
        )
    }

    /// Sends a message to every open fragment. A fragment is marked lost if its writer has ended,
    /// or if it stalls while the put can succeed without it.
    async fn deliver(&mut self, message: impl Fn(usize) -> Message) {
        let (mut accepted, mut waiting) = (FragmentSet::default(), FragmentSet::default());
        let mut refused = Vec::new();
        let mut signals = FuturesUnordered::new();
        for (index, fragment) in self.fragments.iter_mut().enumerate() {
            let Fragment::Open(write, _) = fragment else {
                continue;
            };
            if let Some(signal) = write.take_space_signal() {
                waiting.insert(index);
                signals.push(signal.map(move |signal| (index, signal.is_ok())));
            } else if write.send(message(index)) {
                accepted.insert(index);
            } else {
                refused.push(index);
            }
        }
        let mut deadline = Instant::now() + WRITE_DEADLINE;
        let mut has_quorum = false;
        while !signals.is_empty() {
            for fragment in &mut self.fragments {
                if let Fragment::Open(write, _) = fragment {
                    write.commit_in_background();
                }
            }
            if !has_quorum && self.rule.is_met_by(accepted.union(self.durable())) {
                has_quorum = true;
                deadline = Instant::now() + self.stall_timeout(waiting);
            }
            let Ok(Some((index, has_space))) = timeout_at(deadline, signals.next()).await else {
                break;
            };
            waiting.remove(index);
            if let Fragment::Open(write, _) = &mut self.fragments[index]
                && has_space
                && write.send(message(index))
            {
                accepted.insert(index);
            } else {
                refused.push(index);
            }
        }
        for index in refused {
            self.record_failure(index).await;
        }
        for index in waiting.iter() {
            self.abandon_fragment(index, "the write to the drive stalled");
        }
    }

    /// Returns how long to wait for these fragments when the put can succeed without them. Zero if
    /// their drives are many times slower than the median.
    fn stall_timeout(&self, fragments: FragmentSet) -> Duration {
        let mut busy: Vec<Duration> = self.fragments.iter().filter_map(Fragment::busy).collect();
        busy.sort_unstable();
        let median = busy.get(busy.len() / 2).copied().unwrap_or_default();
        let too_slow = |index: usize| {
            self.fragments[index]
                .busy()
                .is_some_and(|busy| busy > STALL_TIMEOUT + median * SLOW_FACTOR)
                && !self.keeps_up_with_far_zone(index)
        };
        if fragments.iter().all(too_slow) {
            Duration::ZERO
        } else if self.all_suspect(fragments.iter()) {
            SUSPECT_STALL_TIMEOUT
        } else {
            STALL_TIMEOUT
        }
    }

    /// Records why a fragment's writer ended before it was asked to commit.
    async fn record_failure(&mut self, index: usize) {
        if let Fragment::Open(write, drive) = self.take(index) {
            let reason = match write.outcome().await {
                Ok(()) => "its writer ended early".to_owned(),
                Err(reason) => reason,
            };
            self.mark_lost(index, drive, reason, false);
        }
    }

    fn abandon_fragment(&mut self, index: usize, reason: &str) {
        if let Fragment::Open(write, drive) = self.take(index) {
            self.no_retry.insert(index);
            self.mark_lost(index, drive, reason.to_owned(), write.is_committing());
        }
    }

    fn mark_lost(&mut self, index: usize, drive: DriveId, reason: String, after_commit: bool) {
        self.shared.health.failed(drive, Access::Write);
        // Only a debug message, because one warning is logged when the whole write ends.
        tracing::debug!(blob = %self.spec.blob, index, %drive, reason, "a fragment was not written");
        self.fragments[index] = Fragment::Lost {
            drive: Some(drive),
            reason,
            after_commit,
        };
    }

    fn take(&mut self, index: usize) -> Fragment {
        let placeholder = Fragment::Lost {
            drive: None,
            reason: String::new(),
            after_commit: false,
        };
        std::mem::replace(&mut self.fragments[index], placeholder)
    }

    async fn wait_for_commits(&mut self) {
        let mut commits = FuturesUnordered::new();
        let started = Instant::now();
        let mut timer = std::pin::pin!(sleep(COMMIT_TIMEOUT));
        let (mut has_quorum, mut is_last_wait) = (false, false);
        let replay = self.replay.take();
        let mut times = Vec::with_capacity(self.fragments.len());
        loop {
            if let Some(sent) = &replay {
                for index in self.replace_lost(sent) {
                    if let Fragment::Open(write, _) = &mut self.fragments[index] {
                        // If the writer has already failed, its outcome reports that.
                        write.send(Message::Commit);
                    }
                }
            }
            for index in 0..self.fragments.len() {
                if let Fragment::Open(_, drive) = self.fragments[index]
                    && let Fragment::Open(write, _) =
                        std::mem::replace(&mut self.fragments[index], Fragment::Committing(drive))
                {
                    let began = Instant::now();
                    commits.push(async move { (index, drive, began, write.outcome().await) });
                }
            }
            if !has_quorum && self.rule.is_met_by(self.durable()) {
                has_quorum = true;
                timer
                    .as_mut()
                    .reset(Instant::now() + self.grace(started.elapsed()));
            }
            tokio::select! {
                biased;
                outcome = commits.next() => match outcome {
                    Some((index, drive, began, Ok(()))) => {
                        times.push(CommitTime::since(drive, began));
                        self.shared.health.succeeded(drive, Access::Write);
                        self.fragments[index] = Fragment::Durable(drive);
                    }
                    Some((index, drive, _, Err(reason))) => self.mark_lost(index, drive, reason, true),
                    None => break,
                },
                () = &mut timer => {
                    if has_quorum || is_last_wait || self.targets(self.durable()).is_some() {
                        break;
                    }
                    is_last_wait = true;
                    timer.as_mut().reset(started + WRITE_DEADLINE);
                }
            }
        }
        for fragment in &self.fragments {
            if let Fragment::Committing(drive) = fragment {
                times.push(CommitTime::since(*drive, started));
            }
        }
        self.record_commits(times);
        self.mark_pending_commits_lost();
    }

    /// Turns unfinished commits into debts. They continue in the background.
    fn mark_pending_commits_lost(&mut self) {
        for index in 0..self.fragments.len() {
            if let Fragment::Committing(drive) = self.fragments[index] {
                self.mark_lost(index, drive, "its commit timed out".to_owned(), true);
            }
        }
    }

    /// Returns how long to wait for the remaining commits once the write rule is met.
    fn grace(&self, took: Duration) -> Duration {
        let rest = (0..self.fragments.len())
            .filter(|&index| matches!(self.fragments[index], Fragment::Committing(_)));
        if self.all_suspect(rest) {
            return SUSPECT_STALL_TIMEOUT;
        }
        (took * GRACE_FACTOR).clamp(GRACE_MIN, GRACE_MAX)
    }

    fn all_suspect(&self, mut fragments: impl Iterator<Item = usize>) -> bool {
        fragments.all(|index| match self.fragments[index] {
            Fragment::Open(_, drive) | Fragment::Committing(drive) => {
                self.shared.health.is_suspect(drive, Access::Write)
            }
            Fragment::Durable(_) | Fragment::Lost { .. } => true,
        })
    }

    fn durable(&self) -> FragmentSet {
        self.fragments_where(|fragment| matches!(fragment, Fragment::Durable(_)))
    }

    /// Returns the fragments that are durable or may still become durable.
    fn not_lost(&self) -> FragmentSet {
        self.fragments_where(|fragment| !matches!(fragment, Fragment::Lost { .. }))
    }

    fn fragments_where(&self, predicate: impl Fn(&Fragment) -> bool) -> FragmentSet {
        (0..self.fragments.len())
            .filter(|&index| predicate(&self.fragments[index]))
            .collect()
    }

    /// Fails early if the write rule can no longer be met.
    fn check_quorum_possible(&mut self) -> Result<(), QuorumLost> {
        let surviving = self.not_lost();
        if self.rule.is_met_by(surviving) || self.can_rebuild_from(surviving) {
            Ok(())
        } else {
            Err(self.quorum_lost(surviving))
        }
    }
}
