//! Delivers bucket events from the change log to webhooks, which may be HTTP endpoints or brokers.
//!
//! Each webhook has its own reader with a durable cursor in the log. So a slow or dead target
//! delays no other webhook, and no request waits for a delivery.
//!
//! Every change that was committed under a matching rule is posted until it is acknowledged.
//! Delivery is at least once, across crashes and restarts. A key's next event is posted only
//! after the previous one was acknowledged, or was durably stored as a *dead letter* (an event that
//! the target keeps refusing).
//!
//! - [`event`] converts a row of the log to an event record, and [`minio`] to MinIO's.
//! - [`window`] tracks which events may be posted now, and how far delivery is complete.
//! - [`delivery`] is one webhook's loop, with its retries.
//! - [`target`] posts an event and classifies the response. [`broker`] does so for Kafka and NATS.
//! - [`status`] is the status that an operator sees.
//!
//! One process at a time delivers, under a lease. The database rejects the writes of a former
//! holder, but a webhook's target can't reject its posts. A post therefore starts only while the
//! lease is valid by this process's own clock. A post that was running when the process froze may
//! arrive twice, as after a crash. The cursor is in the database, so a former holder can't move it.

mod address;
mod broker;
mod delivery;
mod event;
mod log;
mod minio;
mod status;
mod target;
mod window;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::queues::Queue;
use holdfast_metadata::events::Webhook;
use holdfast_net::{Net, SystemNet};
use holdfast_runtime::{Backoff, TaskSet};
use holdfast_types::{Clock, Region};
use tokio::sync::watch;
use tokio::task::JoinError;

use self::delivery::{Delivery, DeliveryContext};
use self::log::MetadataLog;
use self::status::StatusBoard;
use crate::worker::{Progress, WorkError, Worker};

pub use self::status::{WebhookBoard, WebhookStatus};
pub use self::target::{Refusal, WebhookError, check_webhook};

/// The fields that are the same in every event.
#[derive(Debug, Clone)]
pub struct CommonEventFields {
    /// This region.
    pub region: Region,
    /// The first account's canonical id. It is reported for rules that record no owner.
    pub owner_id: String,
}

/// The worker that runs one delivery for each webhook.
pub struct Notifier {
    metadata: Metadata,
    common_fields: Arc<CommonEventFields>,
    clock: Arc<dyn Clock>,
    net: Arc<dyn Net>,
    board: StatusBoard,
    /// The running deliveries by webhook number, each with the webhook that it started with.
    deliveries: TaskSet<u64, Webhook, JoinError>,
    paused: watch::Sender<bool>,
    refusal_timeout: Duration,
}

impl Notifier {
    /// The name of the worker and of its lease.
    pub const NAME: &str = "webhooks";

    /// Creates the worker, and a handle to its status. `refusal_timeout` is how long an event may be
    /// refused before it becomes a dead letter.
    pub fn new(
        metadata: Metadata,
        common_fields: CommonEventFields,
        clock: Arc<dyn Clock>,
        refusal_timeout: Duration,
    ) -> (Self, WebhookBoard) {
        let net: Arc<dyn Net> = Arc::new(SystemNet);
        let board = StatusBoard::default();
        let webhook_board = WebhookBoard::new(
            board.clone(),
            metadata.clone(),
            Arc::clone(&net),
            Arc::clone(&clock),
        );
        let notifier = Self {
            metadata,
            common_fields: Arc::new(common_fields),
            clock,
            net,
            board,
            deliveries: TaskSet::new(Backoff::from_millis(0, 0)),
            paused: watch::Sender::new(false),
            refusal_timeout,
        };
        (notifier, webhook_board)
    }

    async fn start(&mut self, webhook: Webhook) -> Result<(), WorkError> {
        let (name, number) = (webhook.name.clone(), webhook.number);
        let status_cell = self.board.cell_for(&webhook);
        let target = match target::open(&webhook, Arc::clone(&self.net)).await {
            Ok(target) => target,
            Err(reason) => {
                // The next round tries again, because this machine's trusted certificates or
                // master keys may be fixed by then.
                status_cell.failed(&reason.to_string(), self.clock.now_ms());
                return Ok(());
            }
        };
        let log = MetadataLog::new(self.metadata.clone(), &webhook);
        let Some(begin) = log.begin().await? else {
            // The webhook was deleted after it was listed.
            return Ok(());
        };
        let delivery = Delivery::new(
            Arc::new(log),
            target,
            DeliveryContext {
                common_fields: Arc::clone(&self.common_fields),
                status_cell,
                clock: Arc::clone(&self.clock),
                paused: self.paused.subscribe(),
                refusal_timeout: self.refusal_timeout,
                format: webhook.detail.options.format,
                is_broker: webhook.detail.is_broker(),
            },
            begin,
        );
        tracing::info!(webhook = name, "started delivering events to a webhook");
        self.deliveries
            .start(number, webhook, || delivery.run().map(Ok).boxed());
        Ok(())
    }
}

#[boxed]
impl Worker for Notifier {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    /// Ends all deliveries and forgets their status. The next lease holder continues from the
    /// durable cursors.
    fn lease_lost(&mut self) {
        self.deliveries.cancel_all();
        self.board.retain(|_| false);
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        let webhooks = self.metadata.webhooks().await?;
        self.deliveries.collect(|started, _, _| {
            let webhook = &started.name;
            tracing::error!(webhook, "a webhook's delivery task failed: restarting it");
        });
        // The delivery of a changed webhook starts again below, from its saved cursor.
        self.deliveries.retain(|_, started| {
            let is_kept = webhooks.contains(started);
            if !is_kept {
                tracing::info!(webhook = started.name, "a webhook was changed or removed");
            }
            is_kept
        });
        self.board
            .retain(|name| webhooks.iter().any(|entry| entry.name == name));
        for webhook in webhooks {
            if !self.deliveries.is_running(&webhook.number) {
                self.start(webhook).await?;
            }
        }
        Ok(Progress::Idle)
    }

    fn wakeup_queue(&mut self) -> Option<Queue> {
        (self.deliveries.running() == 0).then_some(Queue::Webhooks)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    /// Pauses or resumes the deliveries, which run independently of the worker's steps. Posts in
    /// flight are finished.
    fn set_paused(&mut self, paused: bool) {
        self.board.set_paused(paused);
        self.paused.send_replace(paused);
    }

    fn doing(&self) -> String {
        let all = self.board.list();
        let sent: u64 = all.iter().map(|entry| entry.sent).sum();
        let failing = all.iter().filter(|entry| entry.failing_since_ms.is_some());
        format!(
            "{} webhooks, {} failing, {sent} events delivered",
            all.len(),
            failing.count()
        )
    }
}

/// Interval between checks for added, changed or removed webhooks.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
