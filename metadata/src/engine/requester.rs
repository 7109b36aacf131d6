//! The party for which a command or query runs. This decides in which queue it waits, and whether
//! it is dropped when its client disconnects.

use std::sync::Arc;

use holdfast_types::caller::Caller;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::error::{MetadataError, Result};

/// Maximum number of one request's commands in the queue for a connection. One DeleteObjects must
/// not fill that queue.
const QUEUED_PER_REQUEST: usize = 8;

/// The party for which a command or query runs.
#[derive(Clone)]
pub(crate) enum Requester {
    /// Leases, heartbeats, workers and operators. They bypass the clients' queues, and their
    /// commands are never dropped.
    Process,
    /// Any client. A command is abandoned when its caller stops waiting for it.
    Clients,
    /// One request of a client.
    Request(Arc<ClientRequest>),
}

pub(crate) struct ClientRequest {
    disconnected: CancellationToken,
    caller: Caller,
    pub(super) queued: Semaphore,
}

impl Requester {
    /// Narrows [`Self::Clients`] to one request, whose commands are abandoned once `disconnected`
    /// is cancelled.
    pub(crate) fn for_request(&self, disconnected: CancellationToken, caller: Caller) -> Self {
        let queued = Semaphore::new(QUEUED_PER_REQUEST);
        match self {
            Self::Clients => Self::Request(Arc::new(ClientRequest {
                disconnected,
                caller,
                queued,
            })),
            other => other.clone(),
        }
    }

    pub(super) fn caller(&self) -> Caller {
        match self {
            Self::Process => Caller::PROCESS,
            Self::Clients => Caller::UNNAMED,
            Self::Request(request) => request.caller,
        }
    }

    /// Returns the requester for work that outlives its request.
    pub(crate) const fn detached(&self) -> Self {
        match self {
            Self::Process => Self::Process,
            Self::Clients | Self::Request(_) => Self::Clients,
        }
    }

    pub(super) fn check_connected(&self) -> Result<()> {
        match self {
            Self::Request(request) if request.disconnected.is_cancelled() => {
                Err(MetadataError::Abandoned)
            }
            _ => Ok(()),
        }
    }

    /// Awaits `wait` unless the client disconnects first.
    pub(super) async fn while_connected<T>(
        &self,
        wait: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let Self::Request(request) = self else {
            return wait.await;
        };
        request
            .disconnected
            .run_until_cancelled(wait)
            .await
            .unwrap_or(Err(MetadataError::Abandoned))
    }
}
