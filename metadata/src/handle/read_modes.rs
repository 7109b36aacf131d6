//! Read modes: buckets' defaults, handles that query the region's own server, and session tokens.
//!
//! A weak *read mode* lets the region's own PostgreSQL standby serve a read instead of the distant
//! leader. A *session token* records the latest log position that a client has seen.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_macros::boxed;
use holdfast_model::read_mode::{ReadMode, SETTING};
use holdfast_model::session::{LogPosition, SessionToken};

use super::query::Isolation;
use super::{Metadata, run_query};
use crate::buckets;
use crate::engine::postgres::{LocalReads, Replica, RetryBudget};
use crate::engine::requester::Requester;
use crate::engine::{Engine, Extent, Reader};
use crate::error::{MetadataError, Result};
use crate::placement::drive_numbers::DriveNumbers;

/// The region's own server, found fresh enough for one request.
#[derive(Debug)]
pub struct LocalView {
    /// A handle that sends its queries to that server. They fail once the server has restarted.
    pub metadata: Metadata,
    /// The server has all writes that were acknowledged at least this long ago. `None` if that is
    /// not known.
    pub staleness: Option<Duration>,
}

/// Read modes.
impl Metadata {
    /// Sets a bucket's default mode, for reads that do not request one.
    ///
    /// # Errors
    /// `NoSuchBucket`.
    #[boxed]
    pub async fn set_read_mode(&self, bucket: &str, mode: ReadMode) -> Result<()> {
        let value = (mode != ReadMode::Strong).then(|| mode.to_string());
        self.set_bucket_setting(bucket, SETTING, value).await
    }

    /// Returns a bucket's default mode. A mode that this release does not know counts as strong.
    ///
    /// # Errors
    /// `NoSuchBucket`.
    #[boxed]
    pub async fn read_mode(&self, bucket: &str) -> Result<ReadMode> {
        let value = run_query!(
            self.reader,
            buckets::queries::setting_by_name(bucket, SETTING)
        )?;
        Ok(value.and_then(|text| text.parse().ok()).unwrap_or_default())
    }

    /// Returns a bucket's default mode from memory, so that strong reads need no extra query. The
    /// result is only a hint, and is always strong if the region has no server.
    pub fn cached_read_mode(&self, bucket: &str) -> ReadMode {
        self.local_reads()
            .map_or(ReadMode::Strong, |local| local.default_mode(bucket))
    }

    /// Returns the region's own server, if it meets `mode` and has everything that `token` covers.
    /// Never queries the leader.
    pub fn local_view(
        &self,
        mode: ReadMode,
        token: Option<SessionToken>,
    ) -> BoxFuture<'_, Option<LocalView>> {
        Box::pin(async move {
            let (replica, staleness) = self.local_reads()?.choose(mode, token).await?;
            let metadata = Self {
                replica: Some(replica),
                ..self.without_assumption()
            };
            Some(LocalView {
                metadata,
                staleness,
            })
        })
    }

    /// Whether the region's own server could answer reads without the leader.
    pub fn serves_local_reads(&self) -> bool {
        self.local_reads().and_then(LocalReads::replica).is_some()
    }

    /// A recent position of the leader, for [`Self::open_without_leader`] after a restart. Save it
    /// every ten seconds.
    pub fn position_to_save(&self) -> Option<LogPosition> {
        self.local_reads()?.position_to_save()
    }

    /// Waits until everything that `token` covers is visible on the leader. A commit can be visible
    /// on a standby before it is on the leader, so call this before a session reads from the
    /// leader. Returns the token with `xid_horizon` cleared, so that later reads need not wait
    /// again.
    pub fn catch_up(&self, token: SessionToken) -> BoxFuture<'_, Result<SessionToken>> {
        Box::pin(async move {
            if let Some(engine) = self.inner.engine.with_servers() {
                engine.catch_up(token).await?;
            }
            Ok(SessionToken {
                xid_horizon: 0,
                ..token
            })
        })
    }

    /// Returns a token that covers `previous` and everything that this handle has read or written
    /// so far. If the server does not respond, the token sends the next read to the leader.
    pub fn session_token(&self, previous: SessionToken) -> BoxFuture<'_, SessionToken> {
        Box::pin(async move {
            match (&self.replica, self.inner.engine.with_servers()) {
                (Some(replica), _) => replica.token().await,
                (None, Some(engine)) => previous.advanced_to(engine.position().await),
                (None, None) => previous.leader_only(),
            }
        })
    }

    fn local_reads(&self) -> Option<&LocalReads> {
        self.inner.engine.with_servers()?.local_reads()
    }

    pub(crate) fn query_source(&self) -> QuerySource<'_> {
        match &self.replica {
            Some(replica) => QuerySource::Replica(replica),
            None => QuerySource::Leader(&self.inner.engine, &self.requester),
        }
    }

    /// Returns the mapping from the drive numbers in rows to drive ids, for the server that this
    /// handle reads from.
    pub(crate) fn queried_drives(&self) -> &DriveNumbers {
        self.replica
            .as_deref()
            .map_or(&self.inner.drives, Replica::drive_numbers)
    }
}

/// Where a handle sends its queries. The methods are those of [`Engine`].
#[derive(Clone, Copy)]
pub(crate) enum QuerySource<'a> {
    Leader(&'a Engine, &'a Requester),
    Replica(&'a Arc<Replica>),
}

impl QuerySource<'_> {
    pub(crate) async fn reader(self, isolation: Isolation, extent: Extent) -> Result<Reader> {
        match (self, isolation) {
            (Self::Leader(engine, requester), Isolation::Statement) => {
                engine.reader(extent, requester).await
            }
            (Self::Leader(engine, requester), Isolation::Snapshot) => {
                engine.snapshot(extent, requester).await
            }
            (Self::Replica(replica), Isolation::Statement) => replica.reader().await,
            (Self::Replica(replica), Isolation::Snapshot) => replica.snapshot().await,
        }
    }

    pub(crate) async fn should_retry(self, error: &MetadataError, tries: &mut RetryBudget) -> bool {
        match self {
            Self::Leader(engine, _) => engine.should_retry(error, tries).await,
            Self::Replica(_) => false,
        }
    }
}
