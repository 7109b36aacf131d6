//! The queue of commands for SQLite's writer. Callers are served round-robin, and the process
//! itself counts as one caller.

use std::collections::{HashMap, VecDeque};

use holdfast_types::caller::Caller;
use tokio::sync::mpsc;

use crate::engine::job::Job;
use crate::error::MetadataError;

/// Maximum number of waiting commands per caller. At 6,000 a second, this is a sixth of a second of
/// work.
const MAX_PER_CALLER: usize = 1024;
/// Maximum number of commands, from all callers, that may arrive while the writer commits one
/// group.
pub(super) const MAX_ARRIVALS: usize = 8 * MAX_PER_CALLER;

pub(crate) struct FairQueue {
    arrivals: mpsc::Receiver<Box<Job>>,
    /// Each caller's waiting commands. A caller without any has no entry.
    waiting: HashMap<Caller, VecDeque<Box<Job>>>,
    /// The keys of `waiting`, in the order in which they will be served.
    turns: VecDeque<Caller>,
}

impl FairQueue {
    pub(crate) fn new() -> (mpsc::Sender<Box<Job>>, Self) {
        let (sender, arrivals) = mpsc::channel(MAX_ARRIVALS);
        let queue = Self {
            arrivals,
            waiting: HashMap::new(),
            turns: VecDeque::new(),
        };
        (sender, queue)
    }

    /// Waits for a command. `None` once all senders are gone and no command is left. Can be
    /// cancelled.
    pub(crate) async fn next(&mut self) -> Option<Box<Job>> {
        match self.try_next() {
            None => self.arrivals.recv().await,
            job => job,
        }
    }

    pub(super) fn try_next(&mut self) -> Option<Box<Job>> {
        if self.turns.is_empty() && self.arrivals.len() <= 1 {
            return self.arrivals.try_recv().ok();
        }
        while let Ok(job) = self.arrivals.try_recv() {
            self.add(job);
        }
        let caller = self.turns.pop_front()?;
        let jobs = self.waiting.get_mut(&caller)?;
        let job = jobs.pop_front();
        if jobs.is_empty() {
            self.waiting.remove(&caller);
        } else {
            self.turns.push_back(caller);
        }
        job
    }

    pub(crate) fn len(&self) -> usize {
        self.arrivals.len() + self.waiting.values().map(VecDeque::len).sum::<usize>()
    }

    fn add(&mut self, mut job: Box<Job>) {
        let caller = job.requester.caller();
        let jobs = self.waiting.entry(caller).or_default();
        if jobs.len() >= MAX_PER_CALLER {
            let reason = format!("{MAX_PER_CALLER} commands of this caller are waiting");
            return job.failed(MetadataError::Unavailable(reason));
        }
        if jobs.is_empty() {
            self.turns.push_back(caller);
        }
        jobs.push_back(job);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::engine::requester::Requester;
    use crate::objects::protection::QueueUnderprotected;

    #[test]
    fn callers_take_turns_and_only_the_one_with_a_full_queue_is_refused() {
        let (sender, mut queue) = FairQueue::new();
        let send = |requester: Requester| {
            let command = QueueUnderprotected {
                blobs: Vec::new(),
                are_owners_stored: false,
            };
            let (mut job, outcome) = Job::new(command);
            job.requester = requester;
            assert!(sender.try_send(job).is_ok());
            outcome
        };
        let (busy, quiet) = (Caller(7), Caller(8));
        let client = |caller| Requester::Clients.for_request(CancellationToken::new(), caller);
        let mut backlog = Vec::from_iter((0..=MAX_PER_CALLER).map(|_| send(client(busy))));
        let _others = [
            send(client(quiet)),
            send(Requester::Process),
            send(client(quiet)),
        ];

        let order =
            Vec::from_iter(std::iter::from_fn(|| queue.try_next()).map(|it| it.requester.caller()));
        assert_eq!(
            order[..6],
            [busy, quiet, Caller::PROCESS, busy, quiet, busy]
        );
        assert_eq!((order.len(), queue.len()), (MAX_PER_CALLER + 3, 0));
        let last = backlog.pop().unwrap().try_recv();
        assert_matches!(last, Ok(Err(MetadataError::Unavailable(_))));
    }
}
