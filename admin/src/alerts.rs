//! Alerts: posts each finding to a webhook when it begins and when it ends. A *finding* is one
//! problem that `holdfast admin status` reports, with its cause, its risk and the next step.
//!
//! Every gateway and worker computes the findings periodically, because some findings are known to
//! only one process. `tracker` keeps the findings that persist. `ledger` is the record that all
//! processes share, so that each finding is posted once. `reporter` runs the rounds, with or
//! without the database. Delivery is at least once.

mod hidden;
pub(crate) mod ledger;
pub(crate) mod message;
mod reporter;
pub(crate) mod routes;
mod tracker;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_net::Poster;
use tokio_util::task::AbortOnDropHandle;

use self::message::Webhook;
use self::reporter::{Reporter, Source};
use crate::http::front::GatewayFront;
use crate::state::Admin;

/// The settings of a process's alerts.
pub struct AlertSettings {
    /// The client that posts to the webhook.
    pub poster: Poster,
    /// How long a finding must be present before its alert begins, and absent before its alert
    /// ends.
    pub delay: Duration,
    /// The machine's name.
    pub host: String,
    /// The URL at which other processes reach the admin listener; `None` for `serve`.
    pub address: Option<String>,
    /// The file with a copy of the shared record, for a restart without the database.
    pub file: PathBuf,
}

/// Posts alerts until it is dropped. Until `watch_worker` or `watch_gateway` is called, it reports
/// that the database is unavailable.
pub struct Alerts {
    source: Arc<OnceLock<Source>>,
    webhook: Arc<Webhook>,
    _task: AbortOnDropHandle<()>,
}

impl Alerts {
    /// Starts the background task. Needs a Tokio runtime.
    pub fn start(settings: AlertSettings) -> Self {
        let AlertSettings {
            poster,
            delay,
            host,
            address,
            file,
        } = settings;
        let (source, webhook) = (Arc::default(), Arc::new(Webhook { poster, host }));
        let reporter = Reporter::new(Arc::clone(&webhook), address, file, delay);
        let task = tokio::spawn(reporter.run(Arc::clone(&source)));
        Self {
            source,
            webhook,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Reports all findings of a worker.
    pub fn watch_worker(&self, admin: &Arc<Admin>) {
        admin
            .findings
            .webhook
            .get_or_init(|| Arc::clone(&self.webhook));
        self.source
            .get_or_init(|| Source::Worker(Arc::clone(admin)));
    }

    /// Reports the findings that a gateway can compute without a worker. Does nothing if
    /// `watch_worker` was called first.
    pub fn watch_gateway(&self, front: &Arc<GatewayFront>) {
        self.source
            .get_or_init(|| Source::Gateway(Arc::clone(front)));
    }
}
