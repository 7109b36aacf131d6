//! Polls the database once for all idle workers of a process.
//!
//! A worker that names its [`Queue`] takes no step while that queue is empty. The poll is only an
//! optimisation: while it fails or is late, every worker polls for itself.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::worker::Worker;

/// The queues that had work at the last poll, or `None` if unknown.
pub(super) type Pending = watch::Sender<Option<BTreeSet<Queue>>>;

/// Keeps `pending` up to date until the future is dropped.
pub(super) async fn poll(metadata: Metadata, pending: Pending) {
    // An embedded database needs no shared poll, because its queries are function calls.
    if metadata.is_embedded() {
        return;
    }
    loop {
        let next = Instant::now() + POLL_EVERY;
        let mut query = pin!(metadata.pending_queues());
        let result = match timeout_at(next, &mut query).await {
            Ok(result) => result,
            Err(_late) => {
                pending.send_replace(None);
                query.await
            }
        };
        if let Err(error) = &result {
            tracing::debug!("can't poll the workers' queues: {error}");
        }
        pending.send_replace(result.ok());
        sleep_until(next).await;
    }
}

/// Returns when an idle worker should take its next step.
pub(super) async fn wait_for_work(worker: &mut dyn Worker, pending: &Pending) {
    worker.wait().await;
    let mut polls = pending.subscribe();
    let has_work = polls.wait_for(|pending| match (pending, worker.wakeup_queue()) {
        (Some(pending), Some(queue)) => pending.contains(&queue),
        _ => true,
    });
    let _has_work = timeout(MAX_IDLE_TIME, has_work).await.is_ok();
}

const POLL_EVERY: Duration = Duration::from_secs(1);
/// Even an idle worker takes a step this often, because steps also refresh gauges and remove
/// expired rows.
const MAX_IDLE_TIME: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use holdfast_macros::boxed;
    use tokio::time::sleep;

    use super::*;
    use crate::testing::World;
    use crate::worker::{Progress, WorkError};

    struct Idle(Option<Queue>);

    #[boxed]
    impl Worker for Idle {
        fn name(&self) -> &'static str {
            "idle"
        }

        fn leased(&mut self) -> Option<&mut Metadata> {
            None
        }

        async fn work(&mut self) -> Result<Progress, WorkError> {
            Ok(Progress::Idle)
        }

        async fn wait(&mut self) {
            sleep(Duration::from_secs(1)).await;
        }

        fn wakeup_queue(&mut self) -> Option<Queue> {
            self.0
        }

        fn doing(&self) -> String {
            String::new()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_worker_waits_only_while_its_queue_is_known_to_be_empty() {
        for (queue, polled, seconds) in [
            (None, None, 1),
            (Some(Queue::Garbage), Some(Queue::Garbage), 10),
            (Some(Queue::Garbage), None, 10),
            (Some(Queue::Garbage), Some(Queue::Samples), 61),
        ] {
            let (pending, began) = (Pending::new(Some(BTreeSet::new())), Instant::now());
            let wait = async {
                wait_for_work(&mut Idle(queue), &pending).await;
                began.elapsed().as_secs()
            };
            let poll = async {
                sleep(Duration::from_secs(10)).await;
                pending.send_replace(polled.map(|it| BTreeSet::from([it])));
            };
            assert_eq!(tokio::join!(wait, poll).0, seconds, "{queue:?} {polled:?}");
        }
    }

    #[tokio::test]
    async fn a_queue_is_pending_from_a_write_until_its_work_is_done() {
        let world = World::new().await;
        world.put("film").await;
        let pending = world.metadata.pending_queues().await.unwrap();
        assert!(pending.contains(&Queue::UsageDeltas) && !pending.contains(&Queue::Repairs));
        world.metadata.fold_usage(100).await.unwrap();
        let pending = world.metadata.pending_queues().await.unwrap();
        assert!(!pending.contains(&Queue::UsageDeltas));
    }
}
