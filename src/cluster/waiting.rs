//! The startup of a gateway, from waiting for the metadata database until it has joined its
//! cluster.
//!
//! The admin listener reports the wait. The S3 port stays closed, so that clients and load
//! balancers go to another gateway. The exception is when the region's PostgreSQL standby can serve
//! *local reads*, which are reads that accept slightly stale metadata.

use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_admin::{WaitingFront, serve_admin};
use holdfast_metadata::{ErrorKind, Metadata, MetadataError, OpenError};
use holdfast_types::DriveId;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::forgotten::are_forgotten;
use super::joined::JoinConfig;
use super::server::{Listeners, Member, duplicate};
use super::standby_gateway::StandbyGateway;
use super::{leader_position, listen};
use crate::start::Settings;
use crate::start::first_start::FixedSettings;

/// A gateway that is waiting for the metadata database.
pub(super) struct DatabaseWait<'a> {
    pub(super) settings: &'a Settings,
    pub(super) join_config: &'a JoinConfig,
    pub(super) listeners: &'a Listeners,
    /// Returns whether an error is transient and should be retried.
    pub(super) is_transient: fn(&OpenError) -> bool,
    /// Whether the admin listener responds even before an attempt to open the database has failed.
    /// This is off for `holdfast gateway`, because its users take a response from `/healthz` to
    /// mean that it serves S3.
    pub(super) responds_immediately: bool,
}

/// The services that run during the wait.
struct InterimServices {
    end: CancellationToken,
    tasks: TaskTracker,
    s3: Option<TcpListener>,
}

impl DatabaseWait<'_> {
    /// Waits until the roles have started. Returns the process with its S3 listener, or `None` after
    /// `stop`.
    pub(super) async fn until_started(
        &self,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<(Member, TcpListener)>> {
        let mut interim = InterimServices {
            end: stop.child_token(),
            tasks: TaskTracker::new(),
            s3: None,
        };
        let leader_offline = CancellationToken::new();
        let started = tokio::select! {
            started = self.start(&leader_offline, stop) => started,
            Err(error) = self.serve_while_waiting(&mut interim, &leader_offline) => Err(error),
        };
        interim.end.cancel();
        interim.tasks.close();
        let Ok(Some(mut member)) = started else {
            drop(interim.s3);
            let _ = tokio::time::timeout(self.settings.stop_timeout, interim.tasks.wait()).await;
            return started.map(|_| None);
        };
        member.standby_gateway = Some(interim.tasks);
        let s3 = match interim.s3 {
            Some(s3) => s3,
            None => listen(self.settings.listen, "S3").await?,
        };
        Ok(Some((member, s3)))
    }

    /// Opens the database and joins the cluster. Starts over if the leader is lost halfway.
    async fn start(
        &self,
        leader_offline: &CancellationToken,
        stop: &CancellationToken,
    ) -> anyhow::Result<Option<Member>> {
        loop {
            let Some(opened) = stop.run_until_cancelled(self.open(leader_offline)).await else {
                return Ok(None);
            };
            let mut metadata = opened?;
            match self.join(&mut metadata, stop).await {
                Err(error) if is_outage(&error) || metadata.healthy().is_err() => {
                    tracing::warn!(
                        "lost the metadata database while joining the cluster: {error:#}"
                    );
                    leader_offline.cancel();
                    // Close in the background, because closing waits for connections that may hang.
                    tokio::spawn(metadata.close());
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                joined => return joined.map(Some),
            }
        }
    }

    async fn join(
        &self,
        metadata: &mut Metadata,
        stop: &CancellationToken,
    ) -> anyhow::Result<Member> {
        if let Some(drives) = &self.join_config.own_drives {
            report_used_drives(
                metadata,
                &self.settings.storage_node.node,
                drives.are_formatted,
            )
            .await?;
        }
        Member::start(
            self.settings,
            self.join_config,
            metadata,
            self.listeners,
            stop,
        )
        .await
    }

    async fn open(&self, leader_offline: &CancellationToken) -> anyhow::Result<Metadata> {
        let mut log = RepeatedWarning::default();
        tracing::info!("connecting to the metadata database");
        let metadata = loop {
            let error = match self.join_config.open().await {
                Ok(metadata) => break metadata,
                Err(error) if (self.is_transient)(&error) => error,
                Err(error) => return Err(self.join_config.error_with_url(&error)),
            };
            if is_leader_offline(&error) {
                leader_offline.cancel();
            }
            let error = self.join_config.error_with_url(&error);
            log.warn(format!("waiting for the metadata database: {error}"));
            tokio::time::sleep(RETRY_AFTER).await;
        };
        if self.settings.wait_for_region {
            let drives = self.join_config.own_drive_ids().unwrap_or_default();
            wait_for_region(&metadata, drives, leader_offline).await;
        }
        Ok(metadata)
    }

    /// Runs the services during the wait. Local reads begin only after an attempt to reach the
    /// leader has failed. Otherwise a gateway that restarts during a short failover would attract
    /// clients whose writes it can't serve.
    async fn serve_while_waiting(
        &self,
        interim: &mut InterimServices,
        leader_offline: &CancellationToken,
    ) -> anyhow::Result<!> {
        let since = Instant::now();
        if !self.responds_immediately {
            leader_offline.cancelled().await;
        }
        let mut stop_wait_status = self.serve_wait_status(interim, since)?;
        leader_offline.cancelled().await;
        let Some(saved_position) = leader_position::read(&self.settings.data) else {
            tracing::info!("serving no local reads: the data folder has no position of the leader");
            return pending().await;
        };
        let metadata = self.join_config.open_without_leader(saved_position)?;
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
            let serving = gateway.serve(duplicate(s3)?, self.listeners.duplicate()?, end.clone());
            interim.tasks.spawn(serving);
            stop_wait_status.cancel();
            let error = checks.until_failure().await;
            tracing::warn!("no longer serving local reads: {error:#}");
            end.cancel();
            interim.s3 = None;
            stop_wait_status = self.serve_wait_status(interim, since)?;
        }
    }

    /// Serves the admin listener with a status that reports the wait, until the returned token is
    /// cancelled.
    fn serve_wait_status(
        &self,
        interim: &InterimServices,
        since: Instant,
    ) -> anyhow::Result<CancellationToken> {
        let (listeners, end) = (self.listeners, interim.end.child_token());
        tokio::spawn(serve_admin(
            duplicate(&listeners.admin)?,
            listeners.admin_transport(),
            Arc::new(WaitingFront { since }),
            listeners.limits.clone(),
            end.clone(),
        ));
        Ok(end)
    }
}

/// Whether no leader could be reached, as opposed to a leader rejecting this process.
pub(super) fn is_leader_offline(error: &OpenError) -> bool {
    match error {
        OpenError::LeaderOffline(_) => true,
        OpenError::Database(error) => error.as_database_error().is_none(),
        _ => false,
    }
}

fn is_outage(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref().map(MetadataError::kind);
    matches!(
        kind,
        Some(ErrorKind::Unavailable | ErrorKind::OutcomeUnknown)
    )
}

/// If the database has no storage nodes, records in it whether this machine's drives have been used
/// before. Used drives with an empty database suggest that the database was lost, so that is also
/// logged as an error.
async fn report_used_drives(
    metadata: &Metadata,
    node: &str,
    has_used_drives: bool,
) -> Result<(), MetadataError> {
    let is_empty = metadata.nodes().await.is_ok_and(|nodes| nodes.is_empty());
    if is_empty && !has_used_drives {
        metadata.forget_used_node(node).await?;
    } else if is_empty {
        metadata.note_used_node(node).await?;
        tracing::error!(
            "this machine's drives have been used, but the database has no storage nodes: check its URL. If the database \
             was lost, rebuild it from the drives with `holdfast admin metadata recover-backup` and `metadata restore`"
        );
    }
    Ok(())
}

/// Waits until the cluster has this process's region. The first process to join sets the cluster's
/// first region, so the machines of other regions must wait.
async fn wait_for_region(
    metadata: &Metadata,
    own_drives: &[DriveId],
    leader_offline: &CancellationToken,
) {
    let (region, mut log) = (metadata.region(), RepeatedWarning::default());
    loop {
        log.warn(match has_own_region(metadata).await {
            Ok(true) => return,
            // These drives were removed with `region forget`. Stop waiting, so that the join can
            // reject them with its error message.
            Ok(false) if matches!(are_forgotten(metadata, own_drives).await, Ok(true)) => return,
            Ok(false) => format!(
                "waiting until the cluster has the region {region}: run `holdfast admin apply \
                 /etc/holdfast/cluster.toml --partial` in its first region"
            ),
            Err(error) => {
                leader_offline.cancel();
                format!("waiting for the metadata database: {error:#}")
            }
        });
        tokio::time::sleep(RETRY_AFTER).await;
    }
}

async fn has_own_region(metadata: &Metadata) -> anyhow::Result<bool> {
    let region = metadata.region();
    let (added, first) = (
        metadata.regions().await?,
        FixedSettings::load(metadata).await?,
    );
    Ok(added.iter().any(|it| it.name == *region) || first.is_some_and(|it| it.region == *region))
}

/// Logs the same warning once a minute.
#[derive(Default)]
struct RepeatedWarning(Option<(String, Instant)>);

impl RepeatedWarning {
    fn warn(&mut self, message: String) {
        let is_recent =
            |(last, at): &(String, Instant)| *last == message && at.elapsed() < LOG_REPEAT_INTERVAL;
        if !self.0.as_ref().is_some_and(is_recent) {
            tracing::warn!("{message}");
            self.0 = Some((message, Instant::now()));
        }
    }
}

const RETRY_AFTER: Duration = Duration::from_secs(1);
const LOG_REPEAT_INTERVAL: Duration = Duration::from_secs(60);
