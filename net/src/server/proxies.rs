//! Proxies in front of a listener, and the address of the client behind them.
//!
//! An operator configures the proxies' addresses, and the *one* header or protocol by which they
//! pass on the client's address. If several were trusted, a client could forge the one that its
//! proxy does not set. Any other forwarding header can only take rights away: it makes the client's
//! address [unknown](UnknownClient).

mod forwarded;
mod header;
mod networks;

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;
use http::request::Parts;

pub(super) use header::{HeaderError, MAX_LEN as MAX_HEADER_LEN, Parsed, parse as parse_header};
pub use networks::{InvalidNetwork, Network, Networks};

use super::transport::{Peer, Scheme};

/// How proxies pass on the client's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ClientAddressSource {
    /// No header is used. The client is the connection's peer.
    #[default]
    Nothing,
    /// By the PROXY protocol, version 1 or 2. A connection from a trusted proxy is closed unless it
    /// begins with that header.
    ProxyProtocol,
    /// By `Forwarded` (RFC 7239).
    Forwarded,
    /// By `X-Forwarded-For`, and `X-Forwarded-Proto`.
    XForwardedFor,
}

/// Which proxies are in front, and how they name the client.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Proxies {
    /// How the proxies pass on the client's address.
    pub named_by: ClientAddressSource,
    /// The addresses of trusted proxies. Empty by default.
    pub trusted: Networks,
}

impl Proxies {
    /// Whether this connection begins with the PROXY protocol.
    pub(crate) fn sends_proxy_header(&self, address: SocketAddr) -> bool {
        self.named_by == ClientAddressSource::ProxyProtocol && self.trusted.contains(address.ip())
    }

    /// Returns whether this address is a trusted proxy, which may carry many clients.
    pub(super) fn is_trusted_proxy(&self, address: SocketAddr) -> bool {
        self.named_by != ClientAddressSource::Nothing && self.trusted.contains(address.ip())
    }

    /// Returns these settings for a listener that does not read the PROXY protocol.
    #[must_use]
    pub fn without_proxy_protocol(&self) -> Self {
        match self.named_by {
            ClientAddressSource::ProxyProtocol => Self::default(),
            _ => self.clone(),
        }
    }

    /// Returns the sender of a request, given the peer of its connection. The second value is set
    /// if the sender is itself a proxy, so that the real client is unknown.
    pub(super) fn client_of(
        &self,
        headers: &HeaderMap,
        peer: Peer,
    ) -> (Peer, Option<UnknownClient>) {
        let is_trusted = self.is_trusted_proxy(peer.address);
        let hops = match self.named_by {
            ClientAddressSource::Forwarded if is_trusted => forwarded::elements(headers),
            ClientAddressSource::XForwardedFor if is_trusted => forwarded::x_forwarded_for(headers),
            _ => Vec::new(),
        };
        let (mut sender, is_proxy) = match self.named_by {
            ClientAddressSource::ProxyProtocol => {
                (peer, names_another_client(&forwarded::all(headers), peer))
            }
            _ if hops.is_empty() => (peer, !forwarded::all(headers).is_empty()),
            _ => self.nearest_untrusted(hops, peer),
        };
        if is_trusted && self.named_by == ClientAddressSource::XForwardedFor {
            sender.scheme = forwarded::x_forwarded_proto(headers).unwrap_or(sender.scheme);
        }
        (
            sender,
            is_proxy.then(|| UnknownClient::behind(sender.address.ip())),
        )
    }

    /// Follows `hops` back from the connection's peer, and returns the first sender that is not a
    /// trusted proxy, and whether that sender is itself a proxy. Each proxy appends the address of
    /// its own peer, so the hops before that point were supplied by the untrusted sender and prove
    /// nothing.
    fn nearest_untrusted(&self, mut hops: Vec<forwarded::Hop>, peer: Peer) -> (Peer, bool) {
        let mut found = peer;
        while self.trusted.contains(found.address.ip())
            && let Some(hop) = hops.pop()
        {
            found.scheme = hop.scheme.unwrap_or(found.scheme);
            match hop.address {
                Some(address) => found.address = address,
                None => return (found, true),
            }
        }
        (found, names_another_client(&hops, found))
    }
}

/// Returns whether any of `hops` is not `client`. Hops that only repeat `client` are harmless: a
/// trusted proxy may pass on the address twice, as HAProxy does with `send-proxy` and `option
/// forwardfor`.
fn names_another_client(hops: &[forwarded::Hop], client: Peer) -> bool {
    let client_ip = client.address.ip().to_canonical();
    hops.iter().any(|hop| {
        hop.address
            .is_none_or(|it| it.ip().to_canonical() != client_ip)
    })
}

/// A request extension that marks the client's address as unknown: the request came through a proxy
/// that is not trusted to report that address. The request's `SocketAddr` is then the proxy's, and
/// must not be used to grant any right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UnknownClient {
    /// The proxy's address.
    pub proxy: IpAddr,
}

impl UnknownClient {
    /// Returns the marker for an unknown client behind `proxy`.
    pub const fn behind(proxy: IpAddr) -> Self {
        Self {
            proxy: proxy.to_canonical(),
        }
    }
}

impl fmt::Display for UnknownClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "The client's address is unknown, because the request came through the proxy {}. To trust that proxy, \
             set client_address and trusted_proxies in [gateway], or --client-address and --trusted-proxies.",
            self.proxy
        )
    }
}

/// The address of a request's client, if it is known.
pub fn client_address(head: &Parts) -> Option<IpAddr> {
    let is_known = head.extensions.get::<UnknownClient>().is_none();
    let address = head.extensions.get::<SocketAddr>().filter(|_| is_known);
    address.map(|it| it.ip().to_canonical())
}

fn scheme(text: &str) -> Option<Scheme> {
    if text.eq_ignore_ascii_case("https") {
        Some(Scheme::Https)
    } else if text.eq_ignore_ascii_case("http") {
        Some(Scheme::Http)
    } else {
        None
    }
}

#[cfg(test)]
mod tests;
