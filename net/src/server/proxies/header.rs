//! Parses the header of the PROXY protocol, versions 1 and 2.
//!
//! Source: "The PROXY protocol, versions 1 & 2" (HAProxy, 2020).

use std::net::{IpAddr, SocketAddr};

use ppp::v2::{self, Addresses, Protocol, TypeLengthValues};

use super::Scheme;

/// The result of parsing the first bytes of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Parsed {
    /// More bytes are needed.
    Incomplete,
    /// A header of `len` bytes. `client` is `None` if the proxy connects on its own behalf.
    Complete {
        len: usize,
        client: Option<SocketAddr>,
        /// The scheme between the client and the proxy. Only version 2 can report it.
        scheme: Scheme,
    },
}

/// The connection does not begin with a supported PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the connection does not begin with a PROXY header")]
pub(in super::super) struct HeaderError;

/// Reads the header at the beginning of `bytes`.
pub(in super::super) fn parse(bytes: &[u8]) -> Result<Parsed, HeaderError> {
    let begins = |prefix: &[u8]| {
        let len = bytes.len().min(prefix.len());
        bytes[..len] == prefix[..len]
    };
    if begins(v2::PROTOCOL_PREFIX) {
        parse_v2(bytes)
    } else if begins(V1_PREFIX) {
        parse_v1(bytes)
    } else {
        Err(HeaderError)
    }
}

/// Parses a version 1 header, such as `PROXY TCP4 192.0.2.1 192.0.2.2 56324 443\r\n`. The crate
/// `ppp` is not used for this, because it accepts the port `+1` and refuses `080`.
fn parse_v1(bytes: &[u8]) -> Result<Parsed, HeaderError> {
    let searched = &bytes[..bytes.len().min(V1_MAX_LEN)];
    let Some(end) = searched.windows(2).position(|pair| pair == b"\r\n") else {
        return if bytes.len() < V1_MAX_LEN {
            Ok(Parsed::Incomplete)
        } else {
            Err(HeaderError)
        };
    };
    let line = std::str::from_utf8(&bytes[V1_PREFIX.len()..end]).map_err(|_| HeaderError)?;
    let len = end + 2;
    let fields: Vec<&str> = line.split(' ').collect();
    let client = match fields.as_slice() {
        ["UNKNOWN", ..] => None,
        [family @ ("TCP4" | "TCP6"), from, to, from_port, to_port] => {
            let from: IpAddr = from.parse().map_err(|_| HeaderError)?;
            let to: IpAddr = to.parse().map_err(|_| HeaderError)?;
            let is_v4 = *family == "TCP4";
            if from.is_ipv4() != is_v4 || to.is_ipv4() != is_v4 {
                return Err(HeaderError);
            }
            port(to_port)?;
            Some(SocketAddr::new(from, port(from_port)?))
        }
        _ => return Err(HeaderError),
    };
    let scheme = Scheme::Http;
    Ok(Parsed::Complete {
        len,
        client,
        scheme,
    })
}

fn port(text: &str) -> Result<u16, HeaderError> {
    if !text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(HeaderError);
    }
    text.parse().map_err(|_| HeaderError)
}

/// Parses a version 2 header: a 12-byte signature, version and command, family and protocol,
/// length, addresses, and further type-length-value fields.
fn parse_v2(bytes: &[u8]) -> Result<Parsed, HeaderError> {
    let Some(fixed) = bytes.first_chunk::<V2_FIXED_LEN>() else {
        return Ok(Parsed::Incomplete);
    };
    let [.., version_command, _, len_high, len_low] = *fixed;
    let len = V2_FIXED_LEN + usize::from(u16::from_be_bytes([len_high, len_low]));
    let (client, scheme) = match version_command {
        V2_LOCAL | V2_PROXY if bytes.len() < len => return Ok(Parsed::Incomplete),
        // The proxy's health check. Its address family must be ignored, but `ppp` validates it.
        V2_LOCAL => (None, Scheme::Http),
        _ => v2_client(bytes).ok_or(HeaderError)?,
    };
    Ok(Parsed::Complete {
        len,
        client,
        scheme,
    })
}

/// The client, and whether it uses TLS with the proxy. `None` for an invalid header.
fn v2_client(bytes: &[u8]) -> Option<(Option<SocketAddr>, Scheme)> {
    let header = v2::Header::try_from(bytes).ok()?;
    let client: Option<SocketAddr> = match (header.addresses, header.protocol) {
        (Addresses::IPv4(it), Protocol::Stream) => Some((it.source_address, it.source_port).into()),
        (Addresses::IPv6(it), Protocol::Stream) => Some((it.source_address, it.source_port).into()),
        (Addresses::Unspecified, Protocol::Unspecified)
        | (Addresses::Unix(_), Protocol::Stream | Protocol::Datagram) => None,
        _ => return None,
    };
    // `Header::tlvs` is empty if there are no addresses.
    let fields = &header.as_bytes()[V2_FIXED_LEN + header.addresses.len()..];
    for field in TypeLengthValues::from(fields) {
        let field = field.ok()?;
        let flags = field.value.first().unwrap_or(&0);
        if field.kind == u8::from(v2::Type::SSL) && flags & PP2_CLIENT_SSL != 0 {
            return Some((client, Scheme::Https));
        }
    }
    Some((client, Scheme::Http))
}

const V1_PREFIX: &[u8] = b"PROXY ";
/// The specification's maximum, including the line ending.
const V1_MAX_LEN: usize = 107;
const V2_LOCAL: u8 = 0x20;
const V2_PROXY: u8 = 0x21;
const V2_FIXED_LEN: usize = 16;
/// The maximum length of a header. Some proxies include the client's whole certificate.
pub(in super::super) const MAX_LEN: usize = V2_FIXED_LEN + u16::MAX as usize;
const PP2_CLIENT_SSL: u8 = 0x01;
