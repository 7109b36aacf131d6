//! Tracks the copies that the lease holder has offered to the other workers of its region (ADR 18).
//!
//! An offer is posted in the metadata as a *task*, which another worker (a *helper*) claims. The
//! holder offers only copies that its own *lanes* (queues for each source region) can't admit, and
//! withdraws a task that is not claimed soon. Tasks are posted and collected in the background,
//! because each transaction with a remote database takes half a second. A task that no helper
//! claims therefore delays its copies by seconds. So nothing is offered if the region has only one
//! worker process.
//!
//! An *exchange* is one such background round: it posts new tasks and collects the finished ones.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::cluster::ProcessRole;
use holdfast_metadata::regions::CopyPriority;
use holdfast_metadata::regions::copying::QueuedCopy;
use holdfast_metadata::repair::move_tasks::{COPY_WORKER, CollectedTasks};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::BlobId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::copy_blob::Copied;
use super::lane::{Lane, Sharing};

/// How long a task may stay unclaimed. An idle helper finds a task within two seconds.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// Nothing is offered for this long after a task expired while no helper was active.
const OFFER_BACKOFF: Duration = Duration::from_secs(15);
const COUNT_WORKERS_EVERY: Duration = Duration::from_secs(10);
const MAX_WAITING: usize = 64;
/// Interval between two exchanges with the database.
pub(super) const POLL: Duration = Duration::from_millis(200);

/// A task's jobs. Its outcome has one [`Copied`] per job.
pub(super) type Jobs = Vec<(CopyPriority, QueuedCopy)>;

pub(super) struct Offer {
    pub(super) lane: Arc<Lane>,
    pub(super) jobs: Jobs,
}

/// A finished offer and the helper's outcomes, or `None` if the offer was withdrawn.
pub(super) type FinishedOffer = (Offer, Option<Vec<Copied>>);

/// The results of collecting finished tasks and of posting new ones.
type Exchange = (
    Result<CollectedTasks, MetadataError>,
    Result<Vec<u64>, MetadataError>,
);

#[derive(Default)]
pub(super) struct Offers {
    /// The running exchange. There is at most one.
    exchange: JoinSet<Exchange>,
    posting: Vec<Offer>,
    posted: BTreeMap<u64, (Offer, Instant)>,
    /// The numbers of the unclaimed tasks, in order.
    waiting: Vec<u64>,
    /// Number of tasks claimed by helpers as of the last exchange.
    claimed: usize,
    /// The lease generation under which this worker last saw no tasks in the database. While it
    /// differs from the current generation, the worker keeps collecting tasks, because an earlier
    /// holder or a lost response may have left some behind.
    empty_in_term: Option<u64>,
    no_offers_until: Option<Instant>,
    is_only_worker: bool,
    workers_counted_at: Option<Instant>,
    /// The next exchange withdraws the unclaimed tasks up to this number.
    recalled: Option<u64>,
}

impl Offers {
    pub(super) fn sharing(&self, metadata: &Metadata) -> Sharing {
        let is_alone =
            self.is_only_worker || self.no_offers_until.is_some_and(|it| Instant::now() < it);
        match metadata.term() {
            Ok(Some(_)) if !is_alone => Sharing::WithHelpers,
            _ => Sharing::Alone,
        }
    }

    /// Periodically checks whether the region has other workers. If the query fails, assumes that
    /// there are other workers.
    pub(super) async fn count_workers(&mut self, metadata: &Metadata) {
        if (self.workers_counted_at).is_some_and(|at| at.elapsed() < COUNT_WORKERS_EVERY) {
            return;
        }
        let processes = metadata.processes().await.unwrap_or_default();
        let workers = processes.iter().filter(|it| {
            let region = it.process.region.as_ref();
            it.may_serve()
                && it.process.role == ProcessRole::Worker
                && region.is_none_or(|it| it == metadata.region())
        });
        self.is_only_worker = workers.count() == 1;
        self.workers_counted_at = Some(Instant::now());
    }

    /// Returns whether helpers held any tasks at the last exchange.
    pub(super) const fn are_claimed(&self) -> bool {
        self.claimed > 0
    }

    /// Withdraws the unclaimed tasks that contain any of these urgent blobs, so that this process
    /// copies them itself. Does nothing while helpers are claiming tasks.
    pub(super) fn recall(&mut self, blobs: &HashSet<BlobId>) {
        let is_urgent = |offer: &Offer| offer.jobs.iter().any(|it| blobs.contains(&it.1.blob));
        let last = self.posted.iter().rfind(|(_, task)| is_urgent(&task.0));
        if !self.are_claimed() {
            self.recalled = self.recalled.max(last.map(|it| *it.0));
        }
    }

    /// Returns how many tasks the next [`Offers::exchange`] should post, or `None` while the
    /// previous exchange is running.
    pub(super) fn wanted(&self, metadata: &Metadata) -> Option<usize> {
        self.exchange
            .is_empty()
            .then(|| match self.sharing(metadata) {
                Sharing::Alone => 0,
                Sharing::WithHelpers => (2 + self.claimed / 2)
                    .min(MAX_WAITING)
                    .saturating_sub(self.waiting.len()),
            })
    }

    /// Starts posting `offers` and collecting earlier tasks.
    pub(super) fn exchange(&mut self, metadata: &Metadata, offers: Vec<Offer>) {
        let term = metadata.term().ok().flatten();
        if offers.is_empty() && self.posted.is_empty() && self.empty_in_term == term {
            return;
        }
        let texts = offers
            .iter()
            .map(|it| serde_json::to_string(&it.jobs).unwrap_or_default());
        let (texts, metadata) = (Vec::from_iter(texts), metadata.clone());
        let withdraw_up_to = self.last_to_withdraw();
        (self.posting, self.empty_in_term) = (offers, term);
        self.exchange.spawn(async move {
            let post = async {
                match texts.is_empty() {
                    true => Ok(Vec::new()),
                    false => metadata.post_tasks(COPY_WORKER, texts).await,
                }
            };
            let (collected, posted, ()) = tokio::join!(
                metadata.collect_copy_tasks(withdraw_up_to),
                post,
                sleep(POLL)
            );
            (collected, posted)
        });
    }

    /// Returns the number up to which unclaimed tasks are withdrawn. That covers the tasks that
    /// have waited too long or were recalled, and the first task whose lane in this process is
    /// running out of work.
    fn last_to_withdraw(&mut self) -> u64 {
        let mut waiting = self
            .waiting
            .iter()
            .map(|number| (*number, self.posted.get(number)));
        let expired = waiting
            .clone()
            .rfind(|(_, task)| task.is_none_or(|it| it.1.elapsed() >= MAX_WAIT));
        if expired.is_some() && self.claimed == 0 {
            self.no_offers_until = Some(Instant::now() + OFFER_BACKOFF);
        }
        let needed = waiting.find(|(_, task)| task.is_some_and(|it| it.0.lane.is_running_out()));
        expired
            .into_iter()
            .chain(needed)
            .map(|it| it.0)
            .chain(self.recalled.take())
            .max()
            .unwrap_or(0)
    }

    /// Returns the finished offers, if an exchange has completed.
    pub(super) fn take_finished(&mut self) -> Vec<FinishedOffer> {
        let Some(exchange) = self.exchange.try_join_next() else {
            return Vec::new();
        };
        let (collected, posted) = exchange.unwrap_or_else(|panic| {
            let error = MetadataError::Unavailable(panic.to_string());
            (Err(error.clone()), Err(error))
        });
        if let Some(error) = collected.as_ref().err().or(posted.as_ref().err()) {
            tracing::debug!("can't share copies with other workers: {error}");
            self.empty_in_term = None;
        }
        let mut ended = collected.map_or_else(|_| Vec::new(), |tasks| self.remove_finished(tasks));
        let mut numbers = posted.unwrap_or_default().into_iter();
        for offer in self.posting.drain(..) {
            match numbers.next() {
                Some(number) => {
                    self.posted.insert(number, (offer, Instant::now()));
                    self.waiting.push(number);
                }
                None => ended.push((offer, None)),
            }
        }
        self.waiting.sort_unstable();
        self.waiting.dedup();
        ended
    }

    fn remove_finished(&mut self, tasks: CollectedTasks) -> Vec<FinishedOffer> {
        let CollectedTasks {
            finished,
            running,
            waiting,
        } = tasks;
        self.claimed = running.len() + finished.len();
        self.empty_in_term
            .take_if(|_| running.len() + waiting.len() > 0);
        self.waiting = waiting;
        let outcomes = BTreeMap::from_iter(finished);
        let parse = |text: &String| serde_json::from_str(text).unwrap_or_default();
        self.posted
            .extract_if(.., |number, _| {
                !running.contains(number) && !self.waiting.contains(number)
            })
            .map(|(number, (offer, _))| (offer, outcomes.get(&number).map(parse)))
            .collect()
    }
}
