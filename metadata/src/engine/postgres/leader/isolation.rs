//! Detects that this process's region is cut off, so that requests do not wait for a failover that
//! the process cannot see.
//!
//! A new leader needs a majority. While the leader is unreachable and most servers do not respond,
//! requests are refused at once. A server that refuses connections counts as reachable, because it
//! may be restarting.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use sqlx::Connection as _;
use sqlx::postgres::PgConnectOptions;
use tokio::time::{sleep, timeout};

use super::LeaderState;
use super::hosts::{Hosts, RESPONSE_TIMEOUT};
use crate::config::postgres_url;

pub(super) const CUT_OFF: &str =
    "most PostgreSQL servers can't be reached: this region seems to be cut off";

const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Startup has usually found the leader by this time.
const FIRST_CHECK_AFTER: Duration = Duration::from_secs(2);

/// Checks periodically whether the region is cut off. Runs until it is dropped.
pub(crate) async fn watch(hosts: Arc<Hosts>, leader_state: Arc<LeaderState>) {
    loop {
        sleep(CHECK_EVERY).await;
        let is_cut_off = leader_state.lacks_leader() && is_majority_silent(hosts.voters()).await;
        leader_state.set_cut_off(is_cut_off);
    }
}

/// Completes once most servers do not respond. Used during startup.
pub(super) async fn detect(hosts: &Hosts) {
    sleep(FIRST_CHECK_AFTER).await;
    while !is_majority_silent(hosts.voters()).await {
        sleep(RESPONSE_TIMEOUT).await;
    }
}

async fn is_majority_silent(servers: &[PgConnectOptions]) -> bool {
    let responses = join_all(servers.iter().map(responds)).await;
    2 * responses.into_iter().filter(|it| !it).count() > servers.len()
}

async fn responds(server: &PgConnectOptions) -> bool {
    match timeout(RESPONSE_TIMEOUT, postgres_url::connect(server)).await {
        Ok(Ok(connection)) => {
            let _ = timeout(CHECK_EVERY, connection.close()).await;
            true
        }
        // Other errors are a missing route, or a name that is not resolved.
        Ok(Err(sqlx::Error::Io(error))) => matches!(
            error.kind(),
            ErrorKind::ConnectionRefused
                | ErrorKind::ConnectionReset
                | ErrorKind::UnexpectedEof
                | ErrorKind::NotFound
        ),
        Ok(Err(_)) => true,
        Err(_) => false,
    }
}
