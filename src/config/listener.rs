//! Parses listener addresses, and converts them to addresses that a local client can connect to.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};

use serde::{Deserialize, Deserializer};

/// Reads `127.0.0.1:9000`, `[::]:9000` or `localhost:9000`.
pub(crate) fn listener(text: &str) -> Result<SocketAddr, String> {
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let wrong = || format!("`{text}` is not an address like 127.0.0.1:9000 or localhost:9000");
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let port: u16 = port.parse().map_err(|_| wrong())?;
    if host.is_empty() {
        return Err(format!(
            "{}: for all addresses of this machine write 0.0.0.0:{port}",
            wrong()
        ));
    }
    let found = (host, port)
        .to_socket_addrs()
        .map_err(|error| format!("{}: {error}", wrong()))?;
    // A name may resolve to both IPv4 and IPv6. Prefer IPv4, which most clients of `localhost`
    // support.
    found
        .min_by_key(SocketAddr::is_ipv6)
        .ok_or_else(|| format!("can't resolve `{host}`"))
}

pub(super) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<SocketAddr, D::Error> {
    listener(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

pub(super) fn read_some<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<SocketAddr>, D::Error> {
    read(deserializer).map(Some)
}

/// Returns an address that a local client can connect to. A wildcard address becomes the loopback
/// address.
pub(crate) fn reachable(address: SocketAddr) -> SocketAddr {
    // A listener on `[::]` also accepts IPv4, and many containers have no `::1`.
    match address.ip().is_unspecified() {
        true => (Ipv4Addr::LOCALHOST, address.port()).into(),
        false => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_is_an_address_or_a_name_with_a_port() {
        let address = |text| listener(text).unwrap().to_string();
        assert_eq!(address("[::]:80"), "[::]:80");
        assert!(["127.0.0.1:9000", "[::1]:9000"].contains(&&*address("localhost:9000")));
        for (wrong, part) in [
            ("9000", "`9000` is not an address like"),
            (":9000", "write 0.0.0.0:9000"),
            ("localhost", "is not an address like"),
            ("localhost:99999", "is not an address like"),
            ("", "is not an address like"),
        ] {
            let error = listener(wrong).unwrap_err();
            assert!(error.contains(part), "{wrong}: {error}");
        }
    }
}
