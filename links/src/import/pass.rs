//! Runs the background work of an import, which copies a bucket from another S3 service (the
//! *source*).
//!
//! Each phase (counting, copying, verifying, finishing) is one *pass*: a walk over the source's
//! listing, whose totals are the *tally*. Keys are worked on in parallel and counted in order. The
//! cursor is saved at the ends of pages, so a pass that resumes compares some keys again and copies
//! none twice.
//!
//! The *switch* is the moment from which, according to the operator, no client writes to the
//! source. The source can also be the drive folders of a stopped MinIO (its *volume*), whose files
//! a *release* deletes once they are copied.

pub(crate) mod page;
mod progress;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use holdfast_metadata::imports::{
    Import, ImportPhase, ImportProblem, KeyState, Pass, PassCursor, Tally,
};
use holdfast_metadata::links::DifferenceRecord;
use holdfast_metadata::model::Version;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::task::AbortOnDropHandle;

use super::choices::Outcome;
use super::emptied::WipeCheck;
use super::source::{PAGE_LEN, Source};
use super::sync_key::{Depth, KeySync, Mode};
use super::volume::pass::{Admission, VolumePass};
use super::volume::returned::AfterReturn;
use crate::Engine;
use crate::remote::{Result, TransferError, retrying};
use page::Page;
use progress::{Forecast, KeysInFlight, cost};

/// Maximum number of keys by which the pass runs ahead of a slow key.
const KEYS_AHEAD: usize = 3 * PAGE_LEN;
const SAVE_EVERY: Duration = Duration::from_secs(1);
/// The pauses, in seconds, between a verification's attempts to read a key while this store
/// responds with status 503. The attempts are limited, because a copy that is lost for good gets
/// the same status until its loss is recorded.
const OUTAGE_RETRY_SECONDS: [u64; 5] = [2, 4, 8, 16, 32];
const MAX_LISTED_PROBLEMS: usize = 50;
const MAX_AWAITED_KEYS: usize = 50;

/// A finished piece of a pass.
enum Step {
    Key {
        key: String,
        versions: u64,
        bytes: u64,
        newest_ms: Option<u64>,
        outcome: Outcome,
    },
    PageEnd(PassCursor),
}

type Work = BoxFuture<'static, Result<Step>>;

struct Walk {
    engine: Engine,
    source: Source,
    /// `None` if the walk only counts keys.
    mode: Option<Mode>,
    /// Limits the number of keys that wait for the connection's transfer slots, so that replication
    /// over the same connection does not queue behind [`KEYS_AHEAD`] keys.
    waiting_keys: Semaphore,
    /// Set once a key was still unreadable after all of [`OUTAGE_RETRY_SECONDS`]. Later keys are
    /// then not retried.
    retries_exhausted: AtomicBool,
    keys_in_flight: Mutex<KeysInFlight>,
    /// Set during a copy pass whose source is MinIO's volume.
    volume: Option<VolumePass>,
}

impl Engine {
    /// Runs the import's phase to its end, and begins the next. Can be cancelled at any time.
    pub fn run_import(self, mut import: Import) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let error = match self.run_phase(&mut import).await {
                Ok(()) | Err(TransferError::Changed) => return Ok(()),
                Err(error) => error,
            };
            import.job.pass.error = Some(error.to_string());
            let _save_error_is_ignored = self.metadata.save_import(&import).await;
            Err(error)
        })
    }

    async fn run_phase(&self, import: &mut Import) -> Result<()> {
        let phase = import.job.phase;
        if phase == ImportPhase::Copying || phase.is_detached() && !import.name.is_empty() {
            self.abort_import_uploads(import.bucket).await?;
        }
        if phase.is_detached() {
            while self.metadata.clean_up_import(import).await? {}
            return Ok(());
        }
        if phase != ImportPhase::Counting {
            self.check_source(import).await?;
            self.follow_settings(import).boxed().await?;
        }
        let is_copying = phase == ImportPhase::Copying && !import.job.source.is_switched;
        if is_copying {
            self.follow_quota(import, true).boxed().await?;
        }
        self.walk(import).await?;
        let awaited_keys = import
            .job
            .pass
            .tally
            .first_problems
            .iter()
            .map(|it| it.key.clone())
            .collect();
        if phase != ImportPhase::Counting {
            self.count_mirrored_differences(import).boxed().await?;
            // Merge the settings again, because the walk may have taken days. The lifecycle rules
            // take effect after the last pass, so they must be up to date.
            for (name, reason) in self.follow_settings(import).boxed().await? {
                add_problem(
                    &mut import.job.pass.tally,
                    &import.name,
                    format!("setting {name}"),
                    reason,
                );
            }
        }
        let (pass, tally) = (&import.job.pass, &import.job.pass.tally);
        let needs_second_round = phase == ImportPhase::Copying
            && pass.releases
            && !pass.is_second_round
            && tally.unfit_bytes + tally.problems > 0;
        if phase == ImportPhase::Copying && !needs_second_round {
            self.record_release_space(import).boxed().await?;
        }
        let mut next = import.clone();
        let (job, tally) = (&mut next.job, &import.job.pass.tally);
        (job.total_versions, job.total_bytes, job.pass.error) = (tally.versions, tally.bytes, None);
        job.newest_listed_ms = job.newest_listed_ms.max(tally.newest_ms);
        if tally.problems == 0 || tally.deleted_at_source == 0 {
            job.source.intact_until_ms = tally.newest_ms.min(Some(job.pass.began_ms));
        }
        if phase != ImportPhase::Counting {
            job.awaited_keys = awaited_keys;
            if job.allows_empty {
                let mut source = self.source_of(import).await?;
                source.newest_listed_ms = job.newest_listed_ms;
                job.allows_empty = WipeCheck::new(&source, &self.metadata, job)
                    .looks_wiped()
                    .await?;
            }
        }
        job.phase = match (phase, tally.problems) {
            (ImportPhase::Counting, _) => {
                job.pass = Pass {
                    is_after_switch: job.pass.is_after_switch,
                    began_ms: self.metadata.now_ms(),
                    ..Pass::default()
                };
                ImportPhase::Copying
            }
            _ if needs_second_round => {
                job.pass = Pass {
                    is_after_switch: true,
                    releases: true,
                    is_second_round: true,
                    began_ms: job.pass.began_ms,
                    ..Pass::default()
                };
                ImportPhase::Copying
            }
            _ if tally.unfit_bytes > 0 => ImportPhase::Copied,
            (ImportPhase::Copying, 0) if job.pass.releases => ImportPhase::Locking,
            (ImportPhase::Verifying, 0) => ImportPhase::Verified,
            (ImportPhase::Finishing, 0) => {
                let began_ms = job.source.source_time_ms(job.pass.began_ms);
                job.source.switched_ms.get_or_insert(began_ms);
                ImportPhase::Locking
            }
            (ImportPhase::Verifying | ImportPhase::Finishing, _) => ImportPhase::Differs,
            _ => {
                if job.pass.is_after_switch && tally.problems == 0 && !job.source.is_switched {
                    job.source.is_switched = true;
                    job.source.switched_ms = Some(job.source.source_time_ms(job.pass.began_ms));
                }
                job.was_copied |= tally.problems == 0;
                ImportPhase::Copied
            }
        };
        if is_copying && tally.unfit_bytes == 0 {
            self.follow_quota(import, false).boxed().await?;
        }
        tracing::info!(bucket = import.name, phase = ?job.phase, problems = tally.problems, "an import has entered its next phase");
        Ok(self.metadata.begin_import_phase(&next).await?)
    }

    /// Fails if the source was wiped or replaced. Otherwise records the creation date of its bucket
    /// and the offset of its clock.
    async fn check_source(&self, import: &mut Import) -> Result<()> {
        let source = self.source_of(import).await?;
        let created = retrying(TransferError::is_brief, |_| source.read_created()).await?;
        let clock = |_| source.read_clock(&self.metadata);
        let clock = retrying(TransferError::is_brief, clock).await?;
        let mut check = WipeCheck::new(&source, &self.metadata, &import.job);
        let looks_wiped =
            !import.job.allows_empty && !was_released(import) && check.looks_wiped().await?;
        let facts = &mut import.job.source;
        facts.may_be_emptied = looks_wiped;
        if looks_wiped {
            return Err(check.wiped_error());
        }
        facts.created = created.or(facts.created.take());
        (facts.clock_ahead_ms, facts.has_whole_seconds) = clock;
        Ok(())
    }

    async fn walk(&self, import: &mut Import) -> Result<()> {
        let source = self.source_of(import).await?.in_background();
        let volume = match import.job.phase {
            ImportPhase::Copying => VolumePass::begin(self, &source, import).await?,
            _ => None,
        };
        let (phase, pass) = (import.job.phase, &import.job.pass);
        let mode = Mode {
            repairs: phase == ImportPhase::Copying,
            depth: if pass.is_deep {
                Depth::Bytes
            } else if pass.is_after_switch || phase == ImportPhase::Finishing {
                Depth::Headers
            } else {
                Depth::Listing
            },
            allows_empty: import.job.allows_empty && phase == ImportPhase::Copying,
            deletes: pass.deletes,
            is_pass: true,
            ..Mode::FETCH_ALL
        };
        let walk = &Arc::new(Walk {
            engine: self.clone(),
            waiting_keys: Semaphore::new(source.remote.parallel),
            retries_exhausted: AtomicBool::new(false),
            keys_in_flight: Mutex::default(),
            volume,
            source,
            mode: (phase != ImportPhase::Counting).then_some(mode),
        });
        let check = (walk.mode.is_some() && !import.job.allows_empty && !was_released(import))
            .then(|| WipeCheck::new(&walk.source, &self.metadata, &import.job));
        let (mut tally, is_recorded) = (pass.saved.clone(), pass.is_recorded);
        let (mut forecast, total) = (
            Forecast::default(),
            cost(import.job.total_versions, import.job.total_bytes),
        );
        let pages = stream::try_unfold(
            (Some(pass.cursor.clone()), check),
            move |(cursor, mut check)| async move {
                let Some(cursor) = cursor else {
                    return Ok::<_, TransferError>(None);
                };
                let page = match walk.mode {
                    Some(_) => Page::join(&walk.source, &self.metadata, &cursor).await?,
                    None => Page::list(&walk.source, &cursor).await?,
                };
                if let Some(check) = &mut check {
                    check.before_page(&page).await?;
                }
                if is_recorded {
                    self.record_at_finish(walk.source.bucket, &page).await?;
                }
                let next = page.next.clone();
                Ok(Some((walk.work_for(page, &cursor), (next, check))))
            },
        );
        let mut steps = pages
            .map_ok(|work| stream::iter(work).map(Ok::<Work, TransferError>))
            .try_flatten()
            .try_buffered(KEYS_AHEAD)
            .boxed();
        let mut timer =
            tokio::time::interval_at(tokio::time::Instant::now() + SAVE_EVERY, SAVE_EVERY);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut was_stalled = false;
        loop {
            let step = tokio::select! {
                step = steps.try_next() => step?,
                _ = timer.tick() => {
                    let bytes = tally.bytes + walk.keys_in_flight.lock().received_bytes();
                    let pass = &mut import.job.pass;
                    pass.tally = Tally { bytes, ..tally.clone() };
                    let obstacle = walk.source.remote.obstacle();
                    if std::mem::replace(&mut was_stalled, obstacle.is_some()) || was_stalled {
                        pass.error = obstacle;
                    }
                    pass.left_seconds = forecast.update(self.metadata.now_ms(), cost(tally.versions, bytes), total);
                    self.metadata.save_import(import).await?;
                    continue;
                }
            };
            let pass = &mut import.job.pass;
            match step {
                Some(Step::Key {
                    key,
                    versions,
                    bytes,
                    newest_ms,
                    outcome,
                }) => {
                    pass.error = None;
                    walk.keys_in_flight.lock().pop();
                    tally.versions += versions;
                    tally.bytes += bytes;
                    tally.newest_ms = tally.newest_ms.max(newest_ms);
                    if walk.mode.is_none() && import.job.awaited_keys.len() < MAX_AWAITED_KEYS {
                        import.job.awaited_keys.push(key.clone());
                    }
                    add_outcome(&mut tally, &import.name, key, outcome);
                }
                Some(Step::PageEnd(cursor)) => (pass.cursor, pass.saved) = (cursor, tally.clone()),
                None => {
                    (pass.tally, pass.left_seconds) = (tally, None);
                    if let Some(volume) = &walk.volume {
                        self.record_missing_space(import, &volume.space).await?;
                    }
                    return Ok(());
                }
            }
        }
    }
}

/// Returns whether a release has begun, which empties the volume on purpose.
fn was_released(import: &Import) -> bool {
    let facts = import.job.source.volume.as_ref();
    facts.is_some_and(|it| it.released_ms.is_some())
}

fn add_outcome(tally: &mut Tally, bucket: &str, key: String, outcome: Outcome) {
    tally.deleted_at_source += outcome.deleted_at_source;
    tally.removed += outcome.removed;
    tally.set_aside += outcome.set_aside;
    tally.unfit_bytes += outcome.unfit_bytes;
    if let Some(reason) = outcome.problem {
        add_problem(tally, bucket, key, reason);
    }
}

pub(super) fn add_problem(tally: &mut Tally, bucket: &str, key: String, reason: String) {
    tracing::warn!(
        bucket,
        key,
        reason,
        "a key of an import is missing or differs"
    );
    tally.problems += 1;
    if tally.first_problems.len() < MAX_LISTED_PROBLEMS {
        tally.first_problems.push(ImportProblem { key, reason });
    }
}

fn is_locally_unavailable(result: &Result<Outcome>) -> bool {
    matches!(result, Err(TransferError::Local(error)) if error.status() == 503)
}

impl Walk {
    fn work_for(self: &Arc<Self>, mut page: Page, cursor: &PassCursor) -> Vec<Work> {
        let mut work = Vec::<Work>::new();
        for (key, (listed, state)) in page.keys {
            if page.is_listed_again && !listed.is_empty() {
                continue;
            }
            let (versions, bytes) = (listed.len() as u64, listed.iter().map(|it| it.size).sum());
            let newest_ms = listed.iter().map(|it| it.last_modified_ms).max();
            // The versions of a page's last key may continue on the next page, so that key is
            // listed again separately.
            let continues_on_next_page =
                self.source.is_versioned && page.next.as_ref().is_some_and(|it| it.after == key);
            let is_complete =
                !continues_on_next_page && listed.first().is_some_and(|it| it.is_current);
            let listed = is_complete.then_some((listed, state));
            let (walk, mode) = (Arc::clone(self), self.mode.filter(|_| key != cursor.after));
            let record = page.records.remove(&key);
            let received = self.keys_in_flight.lock().push(bytes);
            work.push(Box::pin(async move {
                let outcome = match mode {
                    Some(mode) => {
                        let sync = walk.process_key(key.clone(), listed, record, mode, received);
                        AbortOnDropHandle::new(tokio::spawn(sync)).await??
                    }
                    None => Outcome::default(),
                };
                Ok(Step::Key {
                    key,
                    versions,
                    bytes,
                    newest_ms,
                    outcome,
                })
            }));
        }
        work.extend(
            page.next
                .map(|next| std::future::ready(Ok(Step::PageEnd(next))).boxed()),
        );
        work
    }

    /// Processes one key. An error stops the pass. A failure that concerns only this key is
    /// returned as an `Outcome`.
    async fn process_key(
        self: Arc<Self>,
        key: String,
        listed: Option<(Vec<Version>, KeyState)>,
        record: Option<DifferenceRecord>,
        mode: Mode,
        received: Arc<AtomicU64>,
    ) -> Result<Outcome> {
        let record = record.as_ref();
        let _permit = self.waiting_keys.acquire().await;
        let source = Source {
            received: Some(received),
            ..self.source.clone()
        };
        let mut sync = KeySync {
            engine: &self.engine,
            source: &source,
            key: &key,
            mode,
        };
        let (known, space) = (
            listed.as_ref().map(|it| &it.1),
            self.volume.as_ref().map(|it| &it.space),
        );
        let (listed, record, keeps_both) =
            match sync.resolve_return(known, record, space).boxed().await? {
                AfterReturn::Unaffected => (listed, record, false),
                AfterReturn::Resolved => {
                    // While the conflict was open, syncs did not apply MinIO's deletes to this key.
                    // Apply them now.
                    sync.mode.deletes = mode.repairs;
                    (None, None, false)
                }
                AfterReturn::KeptBoth if mode.repairs => (None, None, true),
                AfterReturn::KeptBoth => return Ok(Outcome::default()),
                AfterReturn::Open(outcome) => return Ok(outcome),
            };
        let Some(volume) = &self.volume else {
            return match keeps_both {
                true => sync.copy_missing().await,
                false => self.reconcile(&sync, listed, record).await,
            };
        };
        let _reservation = match volume.admit(&sync, listed.as_ref()).await? {
            Admission::Granted(reservation) => reservation,
            Admission::Skipped(outcome) => return Ok(outcome),
        };
        if keeps_both {
            return sync.copy_missing().await;
        }
        let copied = self.reconcile(&sync, listed, record).boxed().await?;
        let Some(versions) = volume
            .releasable_versions(&sync)
            .await?
            .filter(|_| copied.problem.is_none())
        else {
            return Ok(copied);
        };
        let mode = Mode {
            repairs: false,
            deletes: false,
            depth: Depth::Bytes,
            ..mode
        };
        let verified = self
            .reconcile(&KeySync { mode, ..sync }, None, None)
            .boxed()
            .await?;
        match verified.problem {
            None => volume.release(&sync, versions).boxed().await,
            Some(_) => Ok(verified),
        }
    }

    /// Compares a key with the source, and retries during short outages.
    async fn reconcile(
        &self,
        sync: &KeySync<'_>,
        listed: Option<(Vec<Version>, KeyState)>,
        record: Option<&DifferenceRecord>,
    ) -> Result<Outcome> {
        let mode = sync.mode;
        // Each attempt takes a transfer slot of the link for itself, so that other keys can use the
        // slot during a pause.
        let attempt = |listed| {
            let slots = &self.source.remote.slots;
            async move {
                let _slot = slots.acquire().await;
                sync.reconcile(listed, record).await
            }
            .boxed()
        };
        let mut result = attempt(listed).await;
        let mut pauses = OUTAGE_RETRY_SECONDS.into_iter();
        while !mode.repairs
            && is_locally_unavailable(&result)
            && !self.retries_exhausted.load(Ordering::Relaxed)
        {
            match pauses.next() {
                Some(seconds) => {
                    tokio::time::sleep(Duration::from_secs(seconds)).await;
                    result = attempt(None).await;
                }
                None => self.retries_exhausted.store(true, Ordering::Relaxed),
            }
        }
        // After an error from the source, a probe tells whether the source is down or only this key
        // fails. A transient error is retried once even if the probe succeeds, because an outage
        // may have ended just before the probe.
        for is_last_try in [false, true] {
            match &result {
                _ if is_locally_unavailable(&result)
                    && mode.repairs
                    && mode.depth < Depth::Bytes =>
                {
                    return result;
                }
                Err(TransferError::Remote(error)) => {
                    self.source.probe().await?;
                    if error.is_transient() && !is_last_try {
                        result = attempt(None).await;
                    }
                }
                _ => break,
            }
        }
        match result {
            Err(error) => sync.leave_out(&error).await,
            outcome => outcome,
        }
    }
}
