//! What is answered without a signature, and to whom.
//!
//! Load balancers and orchestrators have no key, and ask from other machines: they are told whether
//! this process is healthy and ready, and not why. The reasons and the metrics name drives and
//! folders: they are for the same machine and for signed requests, and the metrics also for whoever
//! has the token or asks from a network that the operator named. Such a network also gets the findings,
//! which the metrics carry too.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use holdfast_admin_api::api::{GetHealth, GetMetrics, GetReadiness};
use holdfast_admin_api::endpoint::Endpoint as _;
use holdfast_net::server::Networks;
use http::Method;
use http::header::AUTHORIZATION;
use http::request::Parts;
use subtle::ConstantTimeEq;

use crate::origin::Origin;

/// Who may read `/metrics` beside the same machine and signed requests. Nobody, by default.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MetricsReaders {
    /// A file with the token that they send as `Authorization: Bearer TOKEN`. It is read at each
    /// such request, so that a new token counts at once.
    pub token_file: Option<PathBuf>,
    /// Where they may ask from without a token.
    pub networks: Networks,
}

/// How much of an answer a request may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Openness {
    /// All of it, without a signature.
    Whole,
    /// That it is so or not, without the reasons.
    Word,
    /// Nothing before its signature was checked.
    Signed,
}

impl MetricsReaders {
    /// How much a request may have before its signature is looked at.
    pub(crate) async fn openness(&self, head: &Parts, origin: Option<Origin>) -> Openness {
        if ![Method::GET, Method::HEAD].contains(&head.method) {
            return Openness::Signed;
        }
        let peer = origin.and_then(Origin::client);
        let is_here = peer.is_some_and(|peer| peer.is_loopback());
        match head.uri.path() {
            GetHealth::PATH => Openness::Whole,
            GetReadiness::PATH if is_here => Openness::Whole,
            GetReadiness::PATH if has_parameter(head, "findings") && self.lists(peer) => {
                Openness::Whole
            }
            GetReadiness::PATH if !head.headers.contains_key(AUTHORIZATION) => Openness::Word,
            GetMetrics::PATH if is_here || self.admit(peer, head).await => Openness::Whole,
            _ => Openness::Signed,
        }
    }

    fn lists(&self, peer: Option<IpAddr>) -> bool {
        peer.is_some_and(|peer| self.networks.contains(peer))
    }

    async fn admit(&self, peer: Option<IpAddr>, head: &Parts) -> bool {
        if self.lists(peer) {
            return true;
        }
        let (Some(file), Some(sent)) = (&self.token_file, bearer_token(head)) else {
            return false;
        };
        match tokio::fs::read(file).await {
            Ok(content) => token(&content).is_some_and(|token| bool::from(token.ct_eq(sent))),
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

/// Whether a file can be used as [`MetricsReaders::token_file`].
///
/// # Errors
/// If it can't be read, or its first line is empty.
pub fn check_token_file(file: &Path) -> io::Result<()> {
    match token(&std::fs::read(file)?) {
        Some(_) => Ok(()),
        None => Err(io::Error::other("its first line is empty")),
    }
}

/// The first line, without the blanks that editors and `echo` leave around it.
fn token(content: &[u8]) -> Option<&[u8]> {
    let content = content.strip_prefix(BYTE_ORDER_MARK).unwrap_or(content);
    let line = content.split(|byte| *byte == b'\n').next()?.trim_ascii();
    (!line.is_empty()).then_some(line)
}

fn bearer_token(head: &Parts) -> Option<&[u8]> {
    let value = head.headers.get(AUTHORIZATION)?.as_bytes();
    let (scheme, token) = value.split_at_checked(BEARER.len())?;
    let token = token.trim_ascii();
    (scheme.eq_ignore_ascii_case(BEARER) && !token.is_empty()).then_some(token)
}

const BEARER: &[u8] = b"Bearer ";
const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_the_first_line_however_it_was_saved() {
        for content in ["t0k", "t0k\n", " t0k \r\nnot this\n", "\u{FEFF}t0k\r\n"] {
            assert_eq!(token(content.as_bytes()), Some(&b"t0k"[..]), "{content:?}");
        }
        for content in ["", "\n", "\u{FEFF}", " \r\nt0k"] {
            assert_eq!(token(content.as_bytes()), None, "{content:?}");
        }
    }
}
