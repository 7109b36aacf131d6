//! MinIO's `--address`. Its host name may resolve to several addresses, and MinIO listens on all of
//! them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};

use crate::config::listener;

#[derive(Debug, Clone)]
pub(super) struct Address {
    /// The address that the server must be able to bind, and that messages show.
    pub(super) main: SocketAddr,
    /// The host name's other addresses.
    pub(super) others: Vec<IpAddr>,
}

impl Address {
    /// Without a host, or with `0.0.0.0`, MinIO listens on all addresses of IPv4 and IPv6.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if let Some(port) = text.strip_prefix(':').or(text.strip_prefix("0.0.0.0:")) {
            return listener(&format!("[::]:{port}")).map(Self::from);
        }
        let main = listener(text)?;
        let resolved = text.to_socket_addrs().into_iter().flatten();
        let mut others = Vec::from_iter(resolved.map(|it| it.ip()));
        // Clients such as curl resolve this name without /etc/hosts.
        if text.starts_with("localhost:") {
            others.extend::<[IpAddr; 2]>([Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
        }
        others.sort_unstable();
        others.dedup();
        others.retain(|it| *it != main.ip());
        Ok(Self { main, others })
    }
}

impl From<SocketAddr> for Address {
    fn from(main: SocketAddr) -> Self {
        let others = Vec::new();
        Self { main, others }
    }
}
