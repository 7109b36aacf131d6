//! Prepares an accepted socket for HTTP.
//!
//! First the PROXY header is read, if a trusted proxy sends one. Then the TLS handshake runs, if
//! TLS is enabled.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::BytesMut;
use tokio::io::AsyncReadExt;

use super::activity::Activity;
use super::limits::Limits;
use super::limits::counts::ClientKey;
use super::proxies::{HeaderError, MAX_HEADER_LEN, Parsed, Proxies, parse_header};
use super::socket::Socket;
use super::tls::Tls;
use super::wire::Wire;
use crate::buffered::Buffered;
use crate::wire::TLS_WRITE_BYTES;

/// How clients reach a listener. By default: plain HTTP, from the address that connects.
#[derive(Debug, Clone, Default)]
pub struct Transport {
    /// The TLS configuration. If it is set, the listener accepts only HTTPS, except that one from
    /// [`Tls::beside_plain`] also accepts plain HTTP.
    pub tls: Option<Tls>,
    /// Which proxies are in front.
    pub proxies: Proxies,
}

/// The scheme that a request's client used. Each request carries it as an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scheme {
    /// Plain HTTP.
    Http,
    /// HTTP over TLS.
    Https,
}

impl Scheme {
    /// Returns the scheme as it appears in a URL.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

/// The client's address and scheme, for a connection or a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Peer {
    /// The client's address, or the proxy's if the proxy does not report the client.
    pub(super) address: SocketAddr,
    pub(super) scheme: Scheme,
}

/// `1.2` or `1.3`. It is in the extensions of a request whose client's TLS connection ends at this server.
#[derive(Debug, Clone, Copy)]
pub struct TlsVersion(pub &'static str);

/// Why a connection failed before HTTP began.
#[derive(Debug, thiserror::Error)]
pub(super) enum TransportError {
    #[error(transparent)]
    Proxy(#[from] HeaderError),
    #[error("the handshake failed: {0}")]
    Handshake(#[from] std::io::Error),
}

impl Transport {
    /// Returns the client's address and scheme, from the PROXY header if one is expected.
    pub(super) async fn read_proxy_header(
        &self,
        socket: &mut Socket,
        address: SocketAddr,
    ) -> Result<Peer, TransportError> {
        let scheme = Scheme::Http;
        if !self.proxies.sends_proxy_header(address) {
            return Ok(Peer { address, scheme });
        }
        let mut received = BytesMut::new();
        loop {
            received.reserve(PROXY_READ_BYTES);
            let is_closed = socket.read_buf(&mut received).await? == 0;
            match parse_header(&received)? {
                Parsed::Complete {
                    len,
                    client,
                    scheme,
                } => {
                    socket.unread(received.split_off(len).freeze());
                    let address = client.unwrap_or(address);
                    return Ok(Peer { address, scheme });
                }
                Parsed::Incomplete if is_closed || received.len() >= MAX_HEADER_LEN => {
                    return Err(HeaderError.into());
                }
                Parsed::Incomplete => {}
            }
        }
    }

    /// Runs the TLS handshake, if the connection uses TLS.
    pub(super) async fn handshake(
        &self,
        socket: Socket,
        reported_peer: Peer,
        activity: &Arc<Activity>,
        limits: &Limits,
    ) -> Result<(Wire, Peer), TransportError> {
        let activity = Arc::clone(activity);
        let tls = match &self.tls {
            Some(tls) if !tls.is_optional || socket.peek().await? == Some(TLS_HANDSHAKE) => tls,
            _ => return Ok((Wire::plain(socket, activity), reported_peer)),
        };
        let mut stream = tls.accept(Buffered::new(socket)).await?;
        let (_, session) = stream.get_mut();
        if !self.proxies.is_trusted_proxy(reported_peer.address) {
            let is_tls_1_2 = session.protocol_version() == Some(rustls::ProtocolVersion::TLSv1_2);
            activity
                .tls_version
                .get_or_init(|| TlsVersion(if is_tls_1_2 { "1.2" } else { "1.3" }));
        }
        // Enlarge the TLS write buffer only for HTTP/1.1. On HTTP/2, a larger buffer would make the
        // frames of one stream wait behind more data of another.
        if session.alpn_protocol() != Some(b"h2") {
            session.set_buffer_limit(Some(TLS_WRITE_BYTES.min(limits.buffer_bytes)));
        }
        let peer = Peer {
            scheme: Scheme::Https,
            ..reported_peer
        };
        Ok((Wire::tls(stream, activity), peer))
    }

    /// Returns the key for per-client limits, or `None` for a trusted proxy, which has many
    /// clients.
    pub(super) fn client_key(&self, address: SocketAddr) -> Option<ClientKey> {
        (!self.proxies.is_trusted_proxy(address)).then(|| ClientKey::of(address.ip()))
    }
}

/// Size of each read of the PROXY header. Most headers fit in 60 bytes.
const PROXY_READ_BYTES: usize = 2048;

/// The first byte of a TLS connection. No HTTP request begins with it.
const TLS_HANDSHAKE: u8 = 0x16;
