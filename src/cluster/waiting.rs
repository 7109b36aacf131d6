//! A gateway's start while it waits for the metadata database.
//!
//! The admin listener reports the wait. The S3 port stays closed, so that clients and load balancers go to another
//! gateway, unless the region's standby can serve local reads.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_admin::{WaitingFront, serve_admin};
use holdfast_metadata::{Metadata, OpenError};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::joined::Joining;
use super::server::{Listeners, share};
use super::standby_gateway::StandbyGateway;
use super::{leader_position, listen};
use crate::start::Settings;
use crate::start::first_start::Fixed;

/// See the module.
pub(super) struct Waiting<'a> {
    pub(super) settings: &'a Settings,
    pub(super) joining: &'a Joining,
    pub(super) listeners: &'a Listeners,
    /// Whether to try again after this error.
    pub(super) may_pass: fn(&OpenError) -> bool,
}

/// The services that run during the wait.
struct Interim {
    end: CancellationToken,
    tasks: TaskTracker,
    s3: Option<TcpListener>,
}

impl Waiting<'_> {
    /// The database and the S3 listener; `None` after `stop`. `failed` is the error of an earlier attempt.
    pub(super) async fn for_database(
        &self,
        failed: Option<OpenError>,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<(Metadata, TcpListener)>> {
        let mut interim = Interim {
            end: stop.child_token(),
            tasks: TaskTracker::new(),
            s3: None,
        };
        let leader_offline = CancellationToken::new();
        let opened = tokio::select! {
            () = stop.cancelled() => Ok(None),
            opened = self.open(failed, &leader_offline) => opened.map(Some),
            Err(error) = self.serve_meanwhile(&mut interim, &leader_offline) => Err(error),
        };
        interim.end.cancel();
        let Ok(Some(metadata)) = opened else {
            drop(interim.s3);
            interim.tasks.close();
            let _ = tokio::time::timeout(self.settings.stop_timeout, interim.tasks.wait()).await;
            return opened.map(|_| None);
        };
        let s3 = match interim.s3 {
            Some(s3) => s3,
            None => listen(self.settings.listen, "S3").await?,
        };
        Ok(Some((metadata, s3)))
    }

    async fn open(
        &self,
        mut failed: Option<OpenError>,
        leader_offline: &CancellationToken,
    ) -> anyhow::Result<Metadata> {
        let mut log = RepeatedWarning::default();
        tracing::info!("connecting to the metadata database");
        let metadata = loop {
            if let Some(error) = &failed {
                if is_leader_offline(error) {
                    leader_offline.cancel();
                }
                let error = self.joining.explain(error);
                log.warn(format!("waiting for the metadata database: {error}"));
                tokio::time::sleep(RETRY_AFTER).await;
            }
            match self.joining.open().await {
                Ok(metadata) => break metadata,
                Err(error) if (self.may_pass)(&error) => failed = Some(error),
                Err(error) => return Err(self.joining.explain(&error)),
            }
        };
        if self.settings.wait_for_region {
            wait_for_region(&metadata).await;
        }
        Ok(metadata)
    }

    /// Local reads begin only after an attempt has failed, so that clients are not drawn here during a short failover.
    async fn serve_meanwhile(
        &self,
        interim: &mut Interim,
        leader_offline: &CancellationToken,
    ) -> anyhow::Result<Infallible> {
        let since = Instant::now();
        let mut front = self.report_wait(interim, since)?;
        leader_offline.cancelled().await;
        let Some(saved) = leader_position::read(&self.settings.data) else {
            tracing::info!("serving no local reads: the data folder has no position of the leader");
            return pending().await;
        };
        let metadata = self.joining.open_without_leader(saved)?;
        let mut log = RepeatedWarning::default();
        loop {
            tokio::time::sleep(RETRY_AFTER).await;
            let starting = StandbyGateway::start(self, &metadata);
            let (gateway, checks) = match starting.await {
                Ok(started) => started,
                Err(error) => {
                    log.warn(format!(
                        "can't serve local reads without a leader: {error:#}"
                    ));
                    continue;
                }
            };
            let s3 = interim.s3.insert(listen(self.settings.listen, "S3").await?);
            let end = interim.end.child_token();
            let serving = gateway.serve(share(s3)?, self.listeners.share()?, end.clone());
            interim.tasks.spawn(serving);
            front.cancel();
            let error = checks.until_failure().await;
            tracing::warn!("no longer serving local reads: {error:#}");
            end.cancel();
            interim.s3 = None;
            front = self.report_wait(interim, since)?;
        }
    }

    /// Serves the admin listener until the returned token is cancelled.
    fn report_wait(&self, interim: &Interim, since: Instant) -> anyhow::Result<CancellationToken> {
        let (listeners, end) = (self.listeners, interim.end.child_token());
        tokio::spawn(serve_admin(
            share(&listeners.admin)?,
            listeners.admin_transport(),
            Arc::new(WaitingFront { since }),
            listeners.limits.clone(),
            end.clone(),
        ));
        Ok(end)
    }
}

/// Whether no leader could be reached, as opposed to one that refused this process.
pub(super) fn is_leader_offline(error: &OpenError) -> bool {
    match error {
        OpenError::LeaderOffline(_) => true,
        OpenError::Database(error) => error.as_database_error().is_none(),
        _ => false,
    }
}

/// The first process to join fixes the cluster's first region, so the machines of other regions wait.
async fn wait_for_region(metadata: &Metadata) {
    let (region, mut log) = (metadata.region(), RepeatedWarning::default());
    loop {
        let added = metadata.regions().await.unwrap_or_default();
        let first = Fixed::of(metadata).await.unwrap_or_default();
        if added.iter().any(|it| it.name == *region) || first.is_some_and(|it| it.region == *region)
        {
            return;
        }
        log.warn(format!(
            "waiting until the cluster has the region {region}: run `holdfast admin apply \
             /etc/holdfast/cluster.toml --partial` in its first region"
        ));
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

/// Logs the same warning once a minute.
#[derive(Default)]
struct RepeatedWarning(Option<(String, Instant)>);

impl RepeatedWarning {
    fn warn(&mut self, message: String) {
        let is_recent =
            |(last, at): &(String, Instant)| *last == message && at.elapsed() < LOG_AGAIN;
        if !self.0.as_ref().is_some_and(is_recent) {
            tracing::warn!("{message}");
            self.0 = Some((message, Instant::now()));
        }
    }
}

const RETRY_AFTER: Duration = Duration::from_secs(1);
const LOG_AGAIN: Duration = Duration::from_secs(60);
