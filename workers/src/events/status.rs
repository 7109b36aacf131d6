//! The status of webhooks for operators: delivered events, backlog and errors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_macros::boxed;
use holdfast_metadata::events::{LetterCount, TestMessage, Webhook};
use holdfast_metadata::{Metadata, MetadataError};
pub use holdfast_model::status::WebhookStatus;
use holdfast_net::Net;
use holdfast_types::Clock;
use parking_lot::Mutex;

use super::event::test_message;
use super::target::{self, PostOutcome, WebhookError};

/// One webhook's status, written by its delivery.
#[derive(Debug)]
pub(super) struct StatusCell(Mutex<WebhookStatus>);

impl StatusCell {
    pub(super) fn new(webhook: &Webhook) -> Self {
        Self(Mutex::new(WebhookStatus {
            name: webhook.name.clone(),
            url: webhook.detail.url.clone(),
            ..WebhookStatus::default()
        }))
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut WebhookStatus)) {
        change(&mut self.0.lock());
    }

    /// Sets the number of dead letters.
    pub(super) fn count_letters(&self, count: LetterCount) {
        self.change(|status| {
            status.dead_letters = count.all;
            status.dead_letters_asked = count.asked;
        });
    }

    /// Records that an event was acknowledged.
    pub(super) fn sent(&self, now_ms: u64) {
        self.change(|status| {
            status.sent += 1;
            status.last_sent_ms = Some(now_ms);
            if status.failing_since_ms.take().is_some() {
                tracing::info!(webhook = status.name, "a webhook accepts events again");
            }
        });
    }

    /// Records that the target refused one event.
    pub(super) fn refused(&self, reason: &str) {
        self.change(|status| {
            status.failed += 1;
            status.last_error = Some(reason.to_owned());
        });
    }

    /// Records a failure of the target. Only the first failure of a series is logged.
    pub(super) fn failed(&self, reason: &str, now_ms: u64) {
        self.change(|status| {
            status.failed += 1;
            status.last_error = Some(reason.to_owned());
            if status.failing_since_ms.is_none() {
                status.failing_since_ms = Some(now_ms);
                tracing::warn!(
                    webhook = status.name,
                    "webhook delivery is failing: {reason}"
                );
            }
        });
    }

    pub(super) fn get(&self) -> WebhookStatus {
        self.0.lock().clone()
    }
}

/// The statuses of all webhooks, by name.
#[derive(Debug, Clone, Default)]
pub(super) struct StatusBoard {
    cells: Arc<Mutex<BTreeMap<String, Arc<StatusCell>>>>,
    paused: Arc<AtomicBool>,
}

impl StatusBoard {
    /// Returns a new status for a webhook. If its delivery has been failing and has never sent an
    /// event, returns the existing status, so that the same failure is not logged again.
    pub(super) fn cell_for(&self, webhook: &Webhook) -> Arc<StatusCell> {
        let mut board = self.cells.lock();
        let known = board.get(&webhook.name).filter(|status_cell| {
            let status = status_cell.get();
            status.failing_since_ms.is_some()
                && status.sent == 0
                && status.url == webhook.detail.url
        });
        let status_cell = known.map_or_else(|| Arc::new(StatusCell::new(webhook)), Arc::clone);
        board.insert(webhook.name.clone(), Arc::clone(&status_cell));
        status_cell
    }

    pub(super) fn retain(&self, should_keep: impl Fn(&str) -> bool) {
        let mut board = self.cells.lock();
        board.retain(|name, _| should_keep(name));
    }

    pub(super) fn list(&self) -> Vec<WebhookStatus> {
        let paused = self.paused.load(Ordering::Relaxed);
        let all = self.cells.lock();
        let shown = all.values().map(|status_cell| WebhookStatus {
            paused,
            ..status_cell.get()
        });
        shown.collect()
    }

    pub(super) fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Ordering::Relaxed);
    }
}

/// A handle through which the rest of the process reads the webhooks' status and tests them.
#[derive(Clone)]
pub struct WebhookBoard {
    board: StatusBoard,
    metadata: Metadata,
    net: Arc<dyn Net>,
    clock: Arc<dyn Clock>,
}

impl WebhookBoard {
    pub(super) fn new(
        board: StatusBoard,
        metadata: Metadata,
        net: Arc<dyn Net>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            board,
            metadata,
            net,
            clock,
        }
    }

    /// Returns the status of each webhook, ordered by name.
    pub fn list(&self) -> Vec<WebhookStatus> {
        self.board.list()
    }

    /// Posts a test event to a webhook now, bypassing its queue. The inner `Err` says why it was
    /// not accepted.
    ///
    /// # Errors
    /// If there is no such webhook, or the metadata can't be read.
    #[boxed]
    pub async fn test(&self, name: &str) -> Result<Result<(), WebhookError>, MetadataError> {
        let webhooks = self.metadata.webhooks().await?;
        let webhook = webhooks.iter().find(|webhook| webhook.name == name);
        let webhook = webhook.ok_or(MetadataError::NotFound("webhook"))?;
        let target = match target::open(webhook, Arc::clone(&self.net)).await {
            Ok(target) => target,
            Err(reason) => return Ok(Err(reason)),
        };
        let message = TestMessage {
            number: 0,
            bucket_name: String::new(),
            request_id: "test".to_owned(),
            at_ms: self.clock.now_ms(),
        };
        let message = test_message(&message, webhook.detail.options.format);
        Ok(match target.post(&message).await {
            PostOutcome::Taken => Ok(()),
            PostOutcome::Poison(refusal) | PostOutcome::Failing(refusal, _) => {
                Err(WebhookError::Refused(refusal))
            }
        })
    }
}
