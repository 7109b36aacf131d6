//! The alert loop of one process. Each round computes the findings (the problems that
//! `holdfast admin status` reports), updates the ledger and posts the changes to the webhook. The
//! *ledger* is the record of open alerts that all processes share through the metadata.
//!
//! With the database, any process may post after claiming that right in the ledger, so a process
//! that can't reach the webhook does not block the others.
//!
//! Without the database, each process uses its last copy of the ledger. Of the processes listed
//! there that still respond, the first by name posts. That process records its deliveries when the
//! database returns. The others can't learn whether it succeeded, so in a long outage each of them
//! posts too, one after another.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use holdfast_admin_api::findings::{Code, Finding, Severity};
use holdfast_metadata::Metadata;
use holdfast_net::HttpUrl;
use holdfast_runtime::{Backoff, durable};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::hidden::is_hidden;
use super::ledger::{Event, Failure, Ledger, SETTING};
use super::message::Webhook;
use super::tracker::{ROUNDS_PER_DELAY, Tracker};
use crate::findings::evaluate;
use crate::http::front::GatewayFront;
use crate::state::Admin;
use crate::status::sampled::QUERY_TIMEOUT;

/// Extra rounds that a gateway waits, so that a worker's more detailed finding is posted first.
const GATEWAY_EXTRA_ROUNDS: u32 = 2;
/// Number of rounds without the database after which a process posts from its own copy of the
/// ledger.
const OUTAGE_ROUNDS: u32 = 2;
/// Number of rounds after which a process renews its registration in the ledger.
const REGISTER_ROUNDS: u32 = 2 * ROUNDS_PER_DELAY;
/// A process that has not registered for this many rounds is considered stopped.
const EXPIRY_ROUNDS: u32 = 10 * ROUNDS_PER_DELAY;
/// Lower bound of that expiry. If the alert delay is set very short, so are the rounds, and a
/// restart or a slow post would be mistaken for a stopped process.
const MIN_EXPIRY: Duration = Duration::from_secs(60);
/// How long a process keeps the exclusive right to post after claiming it. This is longer than a
/// post takes.
const CLAIM_MS: u64 = 60_000;
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(300);
const SYNC_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) enum Source {
    Worker(Arc<Admin>),
    Gateway(Arc<GatewayFront>),
}

/// The state that the process saves in its local file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct SavedState {
    /// The cluster's id. Empty until the process has reached the database for the first time.
    cluster: String,
    ledger: Ledger,
    /// Deliveries that are not yet recorded in the database.
    delivered: Vec<Event>,
}

pub(super) struct Reporter {
    webhook: Arc<Webhook>,
    /// The process's name in the ledger: `HOST URL`, or just `serve`, because a store has only one
    /// such process.
    name: String,
    file: PathBuf,
    period: Duration,
    tracker: Tracker,
    saved: SavedState,
    rounds_without_database: u32,
    /// When this process started, or last had a round without the database.
    connected_since: Instant,
    /// Time since which this process has left pending events to other processes during a database
    /// outage.
    deferred_since: Option<Instant>,
    /// The error of a failed post that is not yet recorded in the database.
    failure: Option<String>,
    retry_pause: Duration,
    retry_at: Instant,
}

impl Reporter {
    pub(super) fn new(
        webhook: Arc<Webhook>,
        address: Option<String>,
        file: PathBuf,
        delay: Duration,
    ) -> Self {
        let saved = std::fs::read(&file).unwrap_or_default();
        Self {
            name: address.map_or_else(|| "serve".to_owned(), |it| format!("{} {it}", webhook.host)),
            webhook,
            file,
            period: delay / ROUNDS_PER_DELAY,
            tracker: Tracker::default(),
            saved: serde_json::from_slice(&saved).unwrap_or_default(),
            rounds_without_database: 0,
            connected_since: Instant::now(),
            deferred_since: None,
            failure: None,
            retry_pause: Duration::ZERO,
            retry_at: Instant::now(),
        }
    }

    pub(super) async fn run(mut self, source: Arc<OnceLock<Source>>) {
        loop {
            sleep(self.period).await;
            let before = self.saved.clone();
            let metadata = self.observe(source.get()).await;
            if self.report(metadata).await.is_none() {
                self.report_without_database().await;
            }
            if self.saved != before
                && let Err(error) = self.save().await
            {
                tracing::warn!(
                    "can't write {}, so a restart may repeat alerts: {error}",
                    self.file.display()
                );
            }
        }
    }

    /// Computes the findings and passes them to the tracker. Returns the metadata, or `None` while
    /// the process is still starting.
    async fn observe<'s>(&mut self, source: Option<&'s Source>) -> Option<&'s Metadata> {
        let (facts, process, metadata, extra_rounds) = match source {
            Some(Source::Worker(it)) => (it.gather_facts().await, &it.facts, &it.metadata, 0),
            Some(Source::Gateway(it)) => (
                it.fact_collector().gather().await,
                &it.facts,
                &it.metadata,
                GATEWAY_EXTRA_ROUNDS,
            ),
            // The process has never reached the database. It is a new machine that waits for the
            // rest of the cluster, which is no reason for an alert.
            None if self.saved.cluster.is_empty() => return None,
            None => {
                self.tracker
                    .observe(&[no_database(&self.webhook.host)], ROUNDS_PER_DELAY, |_| {
                        true
                    });
                return None;
            }
        };
        self.saved.cluster = process.cluster.to_string();
        let mut findings = evaluate(&facts);
        findings.retain(|it| it.code != Code::AlertWebhookFailing);
        // Name the host, because another process may post the finding.
        let process_description = format!("the process on {}", self.webhook.host);
        for finding in &mut findings {
            finding.cause = finding.cause.replace("this process", &process_description);
        }
        self.tracker
            .observe(&findings, ROUNDS_PER_DELAY + extra_rounds, |old| {
                is_hidden(old, &facts, &findings)
            });
        Some(metadata)
    }

    /// Updates the ledger and posts the due events. Returns `None` if the database can't be used.
    async fn report(&mut self, metadata: Option<&Metadata>) -> Option<()> {
        let metadata = metadata.filter(|it| it.can_commit().is_ok())?;
        // After an outage, wait for other processes to record their deliveries before posting.
        let may_post = Instant::now() >= self.retry_at
            && self.connected_since.elapsed() > self.period * ROUNDS_PER_DELAY + QUERY_TIMEOUT;
        let events = timeout(SYNC_TIMEOUT, self.sync(metadata, may_post))
            .await
            .ok()??;
        if may_post {
            (self.rounds_without_database, self.deferred_since) = (0, None);
        }
        if !events.is_empty() {
            self.post(events).await;
            timeout(SYNC_TIMEOUT, self.sync(metadata, false))
                .await
                .ok()??;
        }
        Some(())
    }

    /// Updates the shared ledger. If this process has claimed the right to post, returns the events
    /// to post.
    async fn sync(&mut self, metadata: &Metadata, may_post: bool) -> Option<Vec<Event>> {
        loop {
            let text = metadata.setting(SETTING).await.ok()?.unwrap_or_default();
            let stored = Ledger::parse(&text);
            let (mut ledger, now_ms) = (stored.clone(), metadata.clock_status().shown_ms);
            self.merge_into(&mut ledger, now_ms);
            let mut events = ledger.unsent();
            if may_post && ledger.sender.is_none() && !events.is_empty() {
                ledger.sender = Some((self.name.clone(), now_ms));
            } else {
                events.clear();
            }
            let changed = serde_json::to_string(&ledger).ok()?;
            if ledger == stored || metadata.swap_setting(SETTING, &text, &changed).await.ok()? {
                (self.saved.ledger, self.failure) = (ledger, None);
                self.saved.delivered.clear();
                return Some(events);
            }
        }
    }

    /// Merges this process's deliveries, findings and registration into `ledger`, and removes
    /// expired claims and processes.
    fn merge_into(&mut self, ledger: &mut Ledger, now_ms: u64) {
        for event in &self.saved.delivered {
            ledger.mark_sent(&self.name, event);
            ledger.failure = None;
        }
        if let Some(cause) = self.failure.clone() {
            ledger.failure = Some(Failure {
                at_ms: now_ms,
                cause,
            });
        }
        ledger
            .sender
            .take_if(|(name, at_ms)| *name == self.name || now_ms.abs_diff(*at_ms) > CLAIM_MS);
        ledger.update(&self.name, &mut self.tracker);
        let registered_ms = ledger.reporters.entry(self.name.clone()).or_default();
        if Duration::from_millis(now_ms.abs_diff(*registered_ms)) > self.period * REGISTER_ROUNDS {
            *registered_ms = now_ms;
        }
        // No process can renew its registration during a database outage. So remove none until the
        // database has been back for the entire expiry time.
        let expiry = self.expiry();
        if self.connected_since.elapsed() > expiry {
            ledger.expire(now_ms.saturating_sub(expiry.as_secs() * 1000));
        }
    }

    async fn report_without_database(&mut self) {
        self.connected_since = Instant::now();
        self.rounds_without_database = self.rounds_without_database.saturating_add(1);
        let mut ledger = self.saved.ledger.clone();
        for event in &self.saved.delivered {
            ledger.mark_sent(&self.name, event);
        }
        ledger.update(&self.name, &mut self.tracker);
        let mut events = ledger.unsent();
        events.retain(|it| it.change.is_open());
        let is_due =
            self.rounds_without_database >= OUTAGE_ROUNDS && Instant::now() >= self.retry_at;
        if events.is_empty() {
            self.deferred_since = None;
        } else if is_due {
            let waited = self
                .deferred_since
                .get_or_insert_with(Instant::now)
                .elapsed();
            if waited >= self.expiry() * self.running_predecessors().await {
                self.post(events).await;
            }
        }
    }

    fn expiry(&self) -> Duration {
        MIN_EXPIRY.max(self.period * EXPIRY_ROUNDS)
    }

    /// Counts the responding processes whose names sort before this one's. They get to post first.
    async fn running_predecessors(&self) -> u32 {
        let address = |name: &str| HttpUrl::parse(name.rsplit_once(' ')?.1).ok();
        let mut probes = Vec::new();
        for name in self.saved.ledger.reporters.keys() {
            // Skip a process with the same address as this one. It listens on loopback on another
            // machine, and the probe would reach this process instead.
            if *name < self.name && address(name) != address(&self.name) {
                probes.extend(address(name).map(responds));
            }
        }
        join_all(probes).await.into_iter().map(u32::from).sum()
    }

    async fn post(&mut self, events: Vec<Event>) {
        match self.webhook.post(&self.saved.cluster, &events).await {
            Ok(()) => {
                tracing::info!(alerts = events.len(), "posted to the alert webhook");
                self.saved.delivered.extend(events);
                (self.failure, self.retry_pause) = (None, Duration::ZERO);
            }
            Err(refusal) => {
                let (first, longest) = (self.period * 2, MAX_RETRY_PAUSE);
                let pause = Backoff { first, longest }.after(self.retry_pause);
                self.retry_pause = pause
                    .max(refusal.retry_after.unwrap_or_default())
                    .min(MAX_RETRY_PAUSE);
                self.retry_at = Instant::now() + self.retry_pause;
                tracing::warn!("{}; it will retry", refusal.cause);
                self.failure = Some(refusal.cause);
            }
        }
    }

    async fn save(&self) -> std::io::Result<()> {
        // A write that has timed out continues, and must not overlap the next one.
        static WRITING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let (file, json) = (self.file.clone(), serde_json::to_vec(&self.saved)?);
        let write = async {
            let guard = WRITING.lock().await;
            let replace = move || {
                let _guard = guard;
                durable::replace(&file, &json, 0o666)
            };
            tokio::task::spawn_blocking(replace).await?
        };
        // A hung disk must not stop the alerts.
        timeout(QUERY_TIMEOUT, write).await?
    }
}

/// Returns whether a process responds on this admin listener. Connecting is not enough, because the
/// kernel also accepts connections for a frozen process. An HTTPS listener's refusal counts as a
/// response, so this works with expired certificates.
async fn responds(url: HttpUrl) -> bool {
    let exchange = async {
        let mut stream = TcpStream::connect((url.host(), url.port())).await?;
        stream
            .write_all(b"GET /healthz HTTP/1.1\r\nHost: holdfast\r\nConnection: close\r\n\r\n")
            .await?;
        stream.read_u8().await
    };
    matches!(timeout(QUERY_TIMEOUT, exchange).await, Ok(Ok(_)))
}

fn no_database(host: &str) -> Finding {
    Finding::new(
        Severity::Critical,
        Code::NoDatabaseLeader,
        format!("{host} has restarted and is waiting for the metadata database"),
        "It serves no S3 requests. The data on the drives is not affected.",
        "Check that PostgreSQL has a leader and a standby. Holdfast's log on that machine has the connection error.",
    )
}
