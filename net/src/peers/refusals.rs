//! Logs why peer requests were refused, with a rate limit so that a flood can't fill the disk.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::warn;

use super::Peer;
use super::certificate::{CertificateError, day};

/// Why a request is not admitted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Cause {
    #[error("the request has no certificate or signature")]
    NoCredentials,
    #[error("the request's signature is malformed")]
    Malformed,
    #[error(
        "the request claims to be from {0}, but its signature does not match: the secret differs \
         or the request was altered"
    )]
    Signature(Peer),
    #[error(
        "the clock of {from} is {} this machine's, and the limit is 60 s: synchronise both clocks",
        describe_skew(*ahead_ms)
    )]
    Clock { from: Peer, ahead_ms: i128 },
    #[error("the request from {0} is too old to be checked for replay")]
    TooOld(Peer),
    #[error("the request from {0} is a replay")]
    Replayed(Peer),
    #[error("storage nodes do not accept requests from {0}")]
    Role(Peer),
    #[error("only storage nodes accept signed peer requests")]
    NoNode,
    #[error("invalid peer certificate: {0}")]
    Unreadable(#[from] CertificateError),
    #[error("the peer presented a CA certificate")]
    Authority,
    #[error("the certificate of {0} is not valid: {1}")]
    Certificate(Peer, webpki::Error),
    #[error(
        "the certificate of {peer} expired on {}. If no worker renews it, run `holdfast admin certs renew` \
         where the authority's key is",
        day(*ends)
    )]
    Expired { peer: Peer, ends: i64 },
    #[error(
        "the certificate authority {serial} expired on {}: run `holdfast admin certs replace begin` where its \
         key is",
        day(*ends)
    )]
    AuthorityExpired { serial: String, ends: i64 },
    #[error("the renewed certificate of {0} does not match a certificate from the authority")]
    NoOriginal(Peer),
    #[error("{0} belongs to another cluster, {1}")]
    OtherCluster(Peer, String),
    #[error("{0} is revoked (certificate {1})")]
    Revoked(Peer, String),
    #[error("expected {expected}, but the peer is {found}")]
    OtherNode { expected: Peer, found: Peer },
    #[error(
        "the request is from another machine, and this process has neither peer certificates nor \
         a peer secret"
    )]
    NotLoopback,
}

/// The rate limit's state, with at most one entry for each kind of cause.
#[derive(Debug, Default)]
pub(super) struct RefusalLog(Mutex<HashMap<Discriminant<Cause>, LogThrottle>>);

#[derive(Debug)]
struct LogThrottle {
    last: Instant,
    suppressed: u64,
}

impl RefusalLog {
    /// Logs a refusal, unless one of the same kind was logged recently.
    pub(super) fn log(&self, cause: &Cause, client: Option<SocketAddr>) {
        let Some(suppressed) = self.count(cause) else {
            return;
        };
        let client = client.map_or_else(|| "unknown".to_owned(), |it| it.to_string());
        warn!(%client, %cause, unsaid = suppressed, "refused a peer request");
    }

    /// Returns the number of refusals of this kind that were suppressed since the last log line.
    /// Returns `None` if this one is to be suppressed too.
    fn count(&self, cause: &Cause) -> Option<u64> {
        let now = Instant::now();
        let mut throttles = self.0.lock();
        match throttles.get_mut(&discriminant(cause)) {
            Some(throttle) if now.duration_since(throttle.last) < LOG_INTERVAL => {
                throttle.suppressed += 1;
                None
            }
            Some(throttle) => {
                throttle.last = now;
                Some(std::mem::take(&mut throttle.suppressed))
            }
            None => {
                let first = LogThrottle {
                    last: now,
                    suppressed: 0,
                };
                throttles.insert(discriminant(cause), first);
                Some(0)
            }
        }
    }
}

/// `420 s ahead of`, or `420 s behind`.
fn describe_skew(ahead_ms: i128) -> String {
    let seconds = ahead_ms.unsigned_abs() / 1000;
    let side = if ahead_ms < 0 { "behind" } else { "ahead of" };
    format!("{seconds} s {side}")
}

const LOG_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::super::PeerRole;
    use super::*;

    #[test]
    fn clock_skew_message_states_the_direction() {
        let message = |ahead_ms| {
            let from = Peer::new(PeerRole::Gateway, "g1").unwrap();
            Cause::Clock { from, ahead_ms }.to_string()
        };
        let (ahead, behind) = (message(420_999), message(-3_600_000));
        assert!(
            ahead.starts_with("the clock of gateway/g1 is 420 s ahead of this machine's"),
            "{ahead}"
        );
        assert!(
            behind.starts_with("the clock of gateway/g1 is 3600 s behind this machine's"),
            "{behind}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn each_cause_is_logged_once_per_interval_with_the_suppressed_count() {
        let refusals = RefusalLog::default();
        assert_eq!(refusals.count(&Cause::NoCredentials), Some(0));
        assert_eq!(refusals.count(&Cause::NoCredentials), None);
        assert_eq!(refusals.count(&Cause::NoCredentials), None);
        assert_eq!(refusals.count(&Cause::Malformed), Some(0));
        tokio::time::advance(LOG_INTERVAL).await;
        assert_eq!(refusals.count(&Cause::NoCredentials), Some(2));
        assert_eq!(refusals.count(&Cause::Malformed), Some(0));
    }
}
