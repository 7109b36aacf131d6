//! Session consistency on the leader: reads its position for session tokens, and waits until it
//! shows everything that a session has seen.
//!
//! A *session token* records the latest log position that a client has written or read, so that its
//! later reads never see an older state.

use futures::future::BoxFuture;
use holdfast_model::session::{LogPosition, SessionToken};
use holdfast_runtime::Backoff;
use sqlx::PgConnection;
use tokio::time::{Instant, sleep, timeout};

use super::leader::hosts::RESPONSE_TIMEOUT;
use super::leader::progress::{Progress, committing};
use super::{PostgresEngine, Shared, deadline_error};
use crate::engine::DEADLINE;
use crate::engine::requester::Requester;
use crate::error::{MetadataError, Result};

impl PostgresEngine {
    /// Returns a position that includes everything visible on the leader so far, or `None` if the
    /// leader does not respond in time.
    pub(crate) async fn position(&self) -> Option<LogPosition> {
        timeout(RESPONSE_TIMEOUT, self.shared.position(&Requester::Clients))
            .await
            .ok()?
            .ok()
    }

    /// Waits until the leader shows all that a session has seen.
    pub(crate) async fn catch_up(&self, token: SessionToken) -> Result<()> {
        if let Some(session_position) = token.position {
            let leader = self.shared.position(&Requester::Clients).await?;
            if session_position.system == leader.system
                && session_position.timeline > leader.timeline
            {
                let reason = "the session has seen a newer PostgreSQL leader than this process has";
                return Err(MetadataError::Unavailable(reason.to_owned()));
            }
        }
        if token.xid_horizon == 0 {
            return Ok(());
        }
        let deadline = Instant::now() + DEADLINE;
        let mut pending = self.shared.committing().await?;
        pending.retain(|xid| token.may_have_seen(*xid));
        let mut pause = RETRY.first;
        while !pending.is_empty() {
            if Instant::now() >= deadline {
                return Err(deadline_error());
            }
            sleep(pause).await;
            pause = RETRY.after(pause);
            let still_committing = self.shared.committing().await?;
            pending.retain(|xid| still_committing.contains(xid));
        }
        Ok(())
    }
}

impl Shared {
    pub(super) async fn position(&self, requester: &Requester) -> Result<LogPosition> {
        let progress =
            self.query_leader(requester, |connection| Box::pin(Progress::of(connection)));
        Ok(progress.await?.position)
    }

    async fn committing(&self) -> Result<Vec<u32>> {
        self.query_leader(&Requester::Clients, |connection| {
            Box::pin(committing(connection))
        })
        .await
    }

    async fn query_leader<T>(
        &self,
        requester: &Requester,
        query: fn(&mut PgConnection) -> BoxFuture<'_, Result<T, sqlx::Error>>,
    ) -> Result<T> {
        let (leader, mut connection) = self.connection(requester).await?;
        let (silent, deadline) = (connection.silent(), Instant::now() + DEADLINE);
        let response = leader
            .run_unless_silent(&silent, deadline, query(&mut connection))
            .await??;
        connection.return_to_pool();
        Ok(response)
    }
}

const RETRY: Backoff = Backoff::from_millis(1, 200);
