//! Read-only connections to the region's own PostgreSQL server, valid until that server restarts.
//!
//! A restarted standby may show less data than before, so its recorded progress must be discarded
//! at a restart. As with the leader, all connections share an advisory lock that a restart
//! releases.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_model::session::SessionToken;
use parking_lot::{Mutex, MutexGuard};
use sqlx::PgConnection;
use sqlx::postgres::PgConnectOptions;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::leader::SHARE_MARKER;
use super::leader::hosts::RESPONSE_TIMEOUT;
use super::leader::progress::Progress;
use super::leader::watch::new_marker;
use super::pool::{Pool, PooledConnection};
use crate::engine::{EngineContext, QueryLimits, Reader};
use crate::error::{MetadataError, Result};
use crate::placement::drive_numbers::DriveNumbers;

/// The region's own server, between two of its restarts.
pub(crate) struct Replica {
    pool: Arc<Pool>,
    engine_context: EngineContext,
    state: Mutex<ReplicaState>,
    retired: CancellationToken,
}

/// A lower bound on a replica's progress.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReplicaState {
    pub(super) progress: Progress,
    /// The replica has every write that was acknowledged before this moment.
    pub(super) complete_until: Option<Instant>,
}

impl Replica {
    /// Opens a pool to the server that `monitor` is connected to.
    pub(super) async fn open(
        monitor: &mut PgConnection,
        options: &PgConnectOptions,
        max_connections: u32,
        engine_context: &EngineContext,
    ) -> Result<Self, sqlx::Error> {
        let marker = new_marker(monitor).await?;
        let state = ReplicaState {
            progress: Progress::of(monitor).await?,
            complete_until: None,
        };
        let pool = Pool::new(
            options,
            max_connections,
            Box::new(move |connection| {
                Box::pin(async move {
                    let share = sqlx::query_scalar(SHARE_MARKER).bind(marker);
                    let is_marked: bool = share.fetch_one(connection).await?;
                    is_marked.then_some(()).ok_or(sqlx::Error::PoolClosed)
                })
            }),
        );
        Ok(Self {
            pool,
            engine_context: EngineContext {
                drives: Arc::default(),
                ..engine_context.clone()
            },
            state: Mutex::new(state),
            retired: CancellationToken::new(),
        })
    }

    /// Returns the replica's own cache of drive numbers, the short ids by which rows refer to
    /// drives. It is separate from the leader's. A standby may show a number that is assigned to
    /// another drive after a failover, and no write may use such a number.
    pub(crate) fn drive_numbers(&self) -> &DriveNumbers {
        &self.engine_context.drives
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ReplicaState> {
        self.state.lock()
    }

    /// Fails the running queries and all later ones.
    pub(super) fn retire(&self) {
        self.retired.cancel();
        let pool = self.pool.clone();
        tokio::spawn(async move { pool.close().await });
    }

    /// Awaits `work`, with a timeout that leaves time to query the leader instead.
    pub(crate) async fn during<F: Future>(&self, work: F) -> Result<F::Output> {
        let output = timeout(RESPONSE_TIMEOUT, self.retired.run_until_cancelled(work)).await;
        output.ok().flatten().ok_or_else(|| {
            MetadataError::Unavailable(
                "this region's PostgreSQL server is not responding".to_owned(),
            )
        })
    }

    /// See [`Pool::check`].
    pub(super) async fn check_pool(&self, monitor: &mut PgConnection) {
        self.pool.check(monitor).await;
    }

    /// Borrows a connection without a ping. A query that fails here is retried on the leader.
    async fn connection(&self) -> Result<PooledConnection> {
        Ok(self.during(self.pool.acquire(Duration::MAX)).await??)
    }

    pub(super) async fn progress(&self) -> Result<Progress> {
        let mut connection = self.connection().await?;
        let progress = self.during(Progress::of(&mut connection)).await??;
        connection.return_to_pool();
        Ok(progress)
    }

    /// Returns a session token that covers everything that has been visible on the replica so far.
    /// A client sends it with later reads, so that they never see an older state.
    pub(crate) async fn token(&self) -> SessionToken {
        let unknown = SessionToken {
            position: None,
            xid_horizon: u64::MAX,
        };
        self.progress()
            .await
            .map_or(unknown, Progress::standby_token)
    }

    /// See [`crate::engine::Engine::reader`].
    pub(crate) fn reader(self: &Arc<Self>) -> BoxFuture<'_, Result<Reader>> {
        Box::pin(async move { Ok(self.lend(self.connection().await?)) })
    }

    /// See [`crate::engine::Engine::snapshot`].
    pub(crate) fn snapshot(self: &Arc<Self>) -> BoxFuture<'_, Result<Reader>> {
        Box::pin(async move {
            let mut connection = self.connection().await?;
            self.during(connection.begin_snapshot()).await??;
            Ok(self.lend(connection))
        })
    }

    fn lend(self: &Arc<Self>, connection: PooledConnection) -> Reader {
        Reader {
            engine_context: self.engine_context.clone(),
            borrowed_connection: Box::new(connection),
            bounds: QueryLimits::Replica(Arc::clone(self)),
        }
    }
}
