//! The *reserve*: a few requests beyond the listener's limits, for callers (access keys) that have
//! few requests in progress.
//!
//! The listener's limits count by client address, because a request's access key is known only
//! after authentication. So one busy key could shut out the other keys at its address. If it used
//! several addresses, it could shut out all keys and the health checks. A request beyond the limits
//! is therefore admitted from the reserve. The service authenticates it, and then refuses it if its
//! caller already has many requests in progress.

use std::sync::{Arc, OnceLock};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::Limits;
use crate::server::abort::AbortReason;

/// The reserve is the smaller of the request and write limits, divided by `RESERVE_DIVISOR`. One
/// caller gets the reserve divided by `CALLER_DIVISOR`.
const RESERVE_DIVISOR: usize = 8;
const CALLER_DIVISOR: usize = 4;

#[derive(Debug)]
pub(crate) struct Reserve {
    permits: Arc<Semaphore>,
    per_caller: usize,
}

impl Reserve {
    pub(crate) fn new(limits: &Limits) -> Self {
        let size = limits.max_requests.min(limits.max_writes) / RESERVE_DIVISOR;
        Self {
            permits: Arc::new(Semaphore::new(size)),
            per_caller: size.div_ceil(CALLER_DIVISOR),
        }
    }

    /// Admits a request that a limit has refused for `reason`.
    pub(crate) fn admit(&self, reason: AbortReason) -> Option<Admission> {
        let permit = Arc::clone(&self.permits).try_acquire_owned().ok()?;
        Some(Admission(Arc::new(State {
            beyond_limit: Some((reason, self.per_caller, permit)),
            caller: OnceLock::new(),
        })))
    }
}

/// Lets a service count a request for its caller, and tells whether the request came from the
/// reserve. It is a request extension for services with
/// [`RESERVES`](crate::server::HttpService::RESERVES), and lives until the response has been sent.
#[derive(Debug, Clone, Default)]
pub struct Admission(Arc<State>);

#[derive(Debug, Default)]
struct State {
    /// Only for a request from the reserve: the limit that it exceeds, how many requests its caller
    /// may have in progress, and its permit of the reserve.
    beyond_limit: Option<(AbortReason, usize, OwnedSemaphorePermit)>,
    caller: OnceLock<Arc<()>>,
}

impl Admission {
    /// Counts the request for its caller. All requests of one caller pass clones of one `counter`,
    /// whose reference count is thus the number of that caller's requests in progress.
    ///
    /// # Errors
    /// The exceeded limit, if the request came from the reserve and its caller has more than its
    /// share of requests in progress.
    pub fn claim(&self, counter: Arc<()>) -> Result<(), AbortReason> {
        let counter = self.0.caller.get_or_init(|| counter);
        match &self.0.beyond_limit {
            Some((reason, max_per_caller, _)) if Arc::strong_count(counter) > *max_per_caller => {
                Err(*reason)
            }
            _ => Ok(()),
        }
    }
}
