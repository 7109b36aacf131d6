//! The HTTP proxy for connections that pass the [`guard`](crate::guard).
//!
//! Each connection is a `CONNECT` tunnel to the IP address that the guard has checked, so the proxy
//! can't resolve a name to another address. The proxy resolves only the domains that the operator
//! has listed for that.

use std::io;
use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

use crate::guard::configure_socket;
use crate::server::Networks;
use crate::{DialError, HttpUrl, Reach, Stream, Wire, reach};

/// The timeout for opening a tunnel. It is shorter than the deadline of a [`fetch`](crate::fetch),
/// so that a fetch fails with an error that names the proxy.
const DEADLINE: Duration = Duration::from_secs(4);
const MAX_HEAD_LEN: u64 = 16 << 10;

pub(crate) static PROCESS_PROXY: OnceLock<OutboundProxy> = OnceLock::new();

/// A proxy, and the hosts that use it. Domains are in lower case and include their subdomains.
pub struct OutboundProxy {
    /// Its address.
    pub url: HttpUrl,
    /// Plain TCP or TLS to the proxy itself.
    pub wire: Wire,
    /// `USER:PASSWORD` in Base64.
    pub credentials: Option<String>,
    /// Domains that are reached directly.
    pub direct_domains: Vec<String>,
    /// Networks that are reached directly.
    pub direct_networks: Networks,
    /// Domains that the proxy resolves.
    pub resolved_domains: Vec<String>,
}

impl OutboundProxy {
    /// Makes it the proxy of [`SystemNet`](crate::SystemNet). Only the first call in a process has an effect.
    pub fn install(self) {
        PROCESS_PROXY.get_or_init(|| self);
    }

    pub(crate) fn is_for_host(&self, host: &str) -> bool {
        !is_in_domains(host, &self.direct_domains)
    }

    /// Returns whether `ip` is reached through the proxy. Loopback and link-local addresses bypass
    /// a proxy on another machine, because there they would lead to a different server.
    pub(crate) fn is_for_address(&self, ip: IpAddr) -> bool {
        let is_proxy_on_this_machine =
            self.url.host() == "localhost" || self.url.ip().is_some_and(|it| it.is_loopback());
        let is_local = matches!(reach(ip), Reach::Loopback | Reach::LinkLocal);
        (is_proxy_on_this_machine || !is_local) && !self.direct_networks.contains(ip)
    }

    pub(crate) fn resolves(&self, host: &str) -> bool {
        is_in_domains(host, &self.resolved_domains)
    }

    /// Opens a tunnel to `HOST:PORT`.
    pub(crate) async fn tunnel(&self, target: String) -> Result<Box<dyn Stream>, DialError> {
        let opened = tokio::time::timeout(DEADLINE, self.open(&target)).await;
        let opened = opened.unwrap_or_else(|late| Err(late.into()));
        opened.map_err(|source| DialError::Proxy { target, source })
    }

    async fn open(&self, target: &str) -> io::Result<Box<dyn Stream>> {
        let socket = tokio::net::TcpStream::connect((self.url.host(), self.url.port())).await?;
        let mut stream = BufReader::new(self.wire.over(configure_socket(socket)?).await?);
        let authorization = self
            .credentials
            .as_ref()
            .map(|it| format!("Proxy-Authorization: Basic {it}\r\n"));
        let authorization = authorization.unwrap_or_default();
        let request = format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{authorization}\r\n");
        stream.write_all(request.as_bytes()).await?;
        stream.flush().await?;
        let status = read_status(&mut stream).await?;
        let advice = match status {
            200..300 => return Ok(Box::new(stream)),
            407 => "check outbound.proxy_credentials_file",
            403 | 405 => {
                "allow CONNECT to this address and port there, or list the host in outbound.proxy_resolves or outbound.no_proxy"
            }
            _ => "check that it can reach this address",
        };
        Err(io::Error::other(format!(
            "the proxy responded with {status}: {advice}"
        )))
    }
}

impl std::fmt::Debug for OutboundProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OutboundProxy")
            .field("url", &self.url)
            .finish_non_exhaustive()
    }
}

/// Consumes the head of a response.
async fn read_status(stream: &mut BufReader<Box<dyn Stream>>) -> io::Result<u16> {
    let invalid = || io::Error::other("the proxy sent no HTTP response");
    let (mut limited, mut head) = (stream.take(MAX_HEAD_LEN), Vec::new());
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if limited.read_until(b'\n', &mut head).await? == 0 {
            return Err(invalid());
        }
    }
    let head = String::from_utf8_lossy(&head);
    let status = head
        .strip_prefix("HTTP/1.")
        .and_then(|it| it.split_whitespace().nth(1)?.parse().ok());
    status.ok_or_else(invalid)
}

fn is_in_domains(host: &str, domains: &[String]) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    // With other characters in the name, a proxy could parse it as a different host.
    let is_name = host
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || b"-._".contains(&it));
    let mut prefixes = domains
        .iter()
        .filter_map(|it| host.strip_suffix(it.as_str()));
    is_name && prefixes.any(|it| it.is_empty() || it.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_hosts_and_this_machine_are_reached_directly() {
        let proxy = OutboundProxy {
            url: HttpUrl::parse("http://proxy.example:3128").unwrap(),
            wire: Wire::Plain,
            credentials: None,
            direct_domains: vec!["corp.example".to_owned()],
            direct_networks: ["10.0.0.0/8".parse().unwrap()].into_iter().collect(),
            resolved_domains: Vec::new(),
        };
        let hosts = [
            "corp.example",
            "Vault.CORP.example.",
            "notcorp.example",
            "a;.corp.example",
        ];
        assert_eq!(
            hosts.map(|it| proxy.is_for_host(it)),
            [false, false, true, true]
        );
        let addresses = ["10.1.2.3", "::1", "192.168.0.1"].map(|it| it.parse().unwrap());
        assert_eq!(
            addresses.map(|it| proxy.is_for_address(it)),
            [false, false, true]
        );
    }
}
