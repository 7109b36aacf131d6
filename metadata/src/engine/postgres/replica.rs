//! Read-only connections to the region's own server, from one of its starts to its next.
//!
//! A restarted standby may show less than it did before, so what is known of its progress must not outlive
//! it. As with the leader, all connections share an advisory lock that a restart releases.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures::future::BoxFuture;
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{PgConnection, PgPool};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use super::hosts::PATIENCE;
use super::leader::SHARE;
use super::pool::begin_snapshot;
use super::progress::Progress;
use super::watch::new_marker;
use crate::drive_numbers::DriveNumbers;
use crate::engine::{Bounds, Lent, Reader, Surroundings};
use crate::error::MetadataError;
use crate::session::SessionToken;

/// See the module.
pub(crate) struct Replica {
    pool: PgPool,
    surroundings: Surroundings,
    state: Mutex<ReplicaState>,
    retired: CancellationToken,
}

/// What a replica is known to have at least.
#[derive(Debug, Clone, Copy)]
pub(super) struct ReplicaState {
    pub(super) progress: Progress,
    /// It has every write that was acknowledged before this moment.
    pub(super) complete_until: Option<Instant>,
}

impl Replica {
    /// The server that `monitor` is connected to.
    pub(super) async fn open(
        monitor: &mut PgConnection,
        options: &PgConnectOptions,
        max_connections: u32,
        surroundings: &Surroundings,
    ) -> Result<Self, sqlx::Error> {
        let marker = new_marker(monitor).await?;
        let state = ReplicaState {
            progress: Progress::of(monitor).await?,
            complete_until: None,
        };
        let pool = PgPoolOptions::new()
            .max_connections(max_connections)
            .test_before_acquire(false)
            .after_connect(move |connection, _| {
                Box::pin(async move {
                    let share = sqlx::query_scalar(SHARE).bind(marker);
                    let is_marked: bool = share.fetch_one(connection).await?;
                    is_marked.then_some(()).ok_or(sqlx::Error::PoolClosed)
                })
            })
            .connect_lazy_with(options.clone());
        Ok(Self {
            pool,
            surroundings: Surroundings {
                drives: Arc::default(),
                ..surroundings.clone()
            },
            state: Mutex::new(state),
            retired: CancellationToken::new(),
        })
    }

    /// A cache of its own: a standby may show a number that a failover gives to another drive, and no write
    /// may use that.
    pub(crate) fn drive_numbers(&self) -> &DriveNumbers {
        &self.surroundings.drives
    }

    pub(super) fn state(&self) -> MutexGuard<'_, ReplicaState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails the queries under way, and all later ones.
    pub(super) fn retire(&self) {
        self.retired.cancel();
        let pool = self.pool.clone();
        tokio::spawn(async move { pool.close().await });
    }

    /// Awaits `work`, but not for so long that the leader could not be asked instead.
    pub(crate) async fn during<F: Future>(&self, work: F) -> Result<F::Output, MetadataError> {
        let output = timeout(PATIENCE, self.retired.run_until_cancelled(work)).await;
        output.ok().flatten().ok_or_else(|| {
            MetadataError::Unavailable(
                "this region's PostgreSQL server is not responding".to_owned(),
            )
        })
    }

    pub(super) async fn progress(&self) -> Result<Progress, MetadataError> {
        let mut connection = self.during(self.pool.acquire()).await??;
        Ok(self.during(Progress::of(&mut connection)).await??)
    }

    /// Covers all that it has shown so far.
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
    pub(crate) fn reader(self: &Arc<Self>) -> BoxFuture<'_, Result<Reader, MetadataError>> {
        Box::pin(async move { Ok(self.lend(self.during(self.pool.acquire()).await??)) })
    }

    /// See [`crate::engine::Engine::snapshot`].
    pub(crate) fn snapshot(self: &Arc<Self>) -> BoxFuture<'_, Result<Reader, MetadataError>> {
        Box::pin(async move {
            let begun = async { begin_snapshot(self.pool.acquire().await?).await };
            Ok(self.lend(self.during(begun).await??))
        })
    }

    fn lend(self: &Arc<Self>, connection: impl Lent + 'static) -> Reader {
        Reader {
            surroundings: self.surroundings.clone(),
            lent: Box::new(connection),
            bounds: Bounds::Replica(Arc::clone(self)),
        }
    }
}
