//! Decides which requests need no signature, and how much of the response they get.
//!
//! Load balancers and orchestrators have no key and connect from other machines. They learn whether
//! this process is healthy and ready, but not why.
//!
//! The reasons and the metrics name drives and folders, so they are limited to the same machine and
//! to signed requests. The metrics are also open to clients that have the metrics token or connect
//! from a network that the operator listed. Clients in such a network also get the findings (the
//! problems that `holdfast admin status` reports), which the metrics include anyway.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use holdfast_admin_api::api::{GetHealth, GetMetrics, GetReadiness};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_net::server::Networks;
use holdfast_runtime::decode_text;
use http::Method;
use http::header::AUTHORIZATION;
use http::request::Parts;
use subtle::ConstantTimeEq;

use crate::http::origin::Origin;

/// The clients that may read `/metrics` besides the same machine and signed requests. By default
/// there are none.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MetricsReaders {
    /// A file with the token that clients send as `Authorization: Bearer TOKEN`. It is read at each
    /// such request, so a new token takes effect immediately.
    pub token_file: Option<PathBuf>,
    /// The networks whose clients need no token.
    pub networks: Networks,
}

/// How much of a response a request may get without a signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnsignedAccess {
    /// The full response.
    Full,
    /// Only whether the process is ready, without the reasons.
    Summary,
    /// Nothing: the signature must be checked first.
    Signed,
}

impl MetricsReaders {
    /// Returns how much of the response a request may get before its signature is checked.
    pub(crate) async fn unsigned_access(
        &self,
        head: &Parts,
        origin: Option<Origin>,
    ) -> UnsignedAccess {
        if ![Method::GET, Method::HEAD].contains(&head.method) {
            return UnsignedAccess::Signed;
        }
        let peer = origin.and_then(Origin::client);
        let is_loopback = peer.is_some_and(|peer| peer.is_loopback());
        match head.uri.path() {
            GetHealth::PATH => UnsignedAccess::Full,
            GetReadiness::PATH if is_loopback => UnsignedAccess::Full,
            GetReadiness::PATH
                if has_parameter(head, "findings") && self.is_listed_network(peer) =>
            {
                UnsignedAccess::Full
            }
            GetReadiness::PATH if !head.headers.contains_key(AUTHORIZATION) => {
                UnsignedAccess::Summary
            }
            GetMetrics::PATH if is_loopback || self.may_read_metrics(peer, head).await => {
                UnsignedAccess::Full
            }
            _ => UnsignedAccess::Signed,
        }
    }

    fn is_listed_network(&self, peer: Option<IpAddr>) -> bool {
        peer.is_some_and(|peer| self.networks.contains(peer))
    }

    async fn may_read_metrics(&self, peer: Option<IpAddr>, head: &Parts) -> bool {
        if self.is_listed_network(peer) {
            return true;
        }
        let (Some(file), Some(sent)) = (&self.token_file, bearer_token(head)) else {
            return false;
        };
        match tokio::fs::read(file).await.and_then(|it| token(&it)) {
            Ok(token) => token.is_some_and(|token| bool::from(token.as_bytes().ct_eq(sent))),
            Err(error) => {
                tracing::error!(
                    "can't read the metrics token in {}: {error}",
                    file.display()
                );
                false
            }
        }
    }
}

pub(crate) fn is_probe(head: &Parts) -> bool {
    [GetHealth::PATH, GetReadiness::PATH, GetMetrics::PATH].contains(&head.uri.path())
}

pub(crate) fn has_parameter(head: &Parts, name: &str) -> bool {
    let mut parameters = head.uri.query().unwrap_or_default().split('&');
    parameters.any(|it| it.split('=').next() == Some(name))
}

/// Checks that a file can be used as [`MetricsReaders::token_file`].
///
/// # Errors
/// If the file can't be read, or its first line is empty.
pub fn check_token_file(file: &Path) -> io::Result<()> {
    match token(&std::fs::read(file)?)? {
        Some(_) => Ok(()),
        None => Err(io::Error::other("its first line is empty")),
    }
}

/// Returns the first line, without the white space that editors and `echo` add.
fn token(content: &[u8]) -> io::Result<Option<String>> {
    let text = decode_text(content)?;
    let line = text.lines().next().unwrap_or_default().trim_ascii();
    Ok((!line.is_empty()).then(|| line.to_owned()))
}

fn bearer_token(head: &Parts) -> Option<&[u8]> {
    let value = head.headers.get(AUTHORIZATION)?.as_bytes();
    let (scheme, token) = value.split_at_checked(BEARER.len())?;
    let token = token.trim_ascii();
    (scheme.eq_ignore_ascii_case(BEARER) && !token.is_empty()).then_some(token)
}

const BEARER: &[u8] = b"Bearer ";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_the_trimmed_first_line() {
        for content in ["t0k", "t0k\n", " t0k \r\nnot this\n", "\u{FEFF}t0k\r\n"] {
            assert_eq!(
                token(content.as_bytes()).unwrap().as_deref(),
                Some("t0k"),
                "{content:?}"
            );
        }
        for content in ["", "\n", "\u{FEFF}", " \r\nt0k"] {
            assert_eq!(token(content.as_bytes()).unwrap(), None, "{content:?}");
        }
    }
}
