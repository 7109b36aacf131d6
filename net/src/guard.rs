//! Connects to a configured host while guarding against server-side request forgery.
//!
//! The name is resolved once, each address is checked, and only an allowed address is connected to.
//! DNS rebinding therefore has no effect, because there is no second lookup.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use holdfast_macros::boxed;
use tokio::net::TcpStream;

use crate::address::Allowance;
use crate::proxy::{self, OutboundProxy};
use crate::wire::Stream;

/// Name resolution and connecting, provided by the system or by a test.
#[boxed]
pub trait Net: Send + Sync + 'static {
    /// Resolves a name to its addresses.
    ///
    /// # Errors
    /// The resolver's error.
    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<IpAddr>>;

    /// Connects to exactly this address.
    ///
    /// # Errors
    /// The network error.
    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn Stream>>;

    /// The proxy that connections go through.
    fn proxy(&self) -> Option<&OutboundProxy> {
        None
    }
}

/// The system's resolver and network.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemNet;

#[boxed]
impl Net for SystemNet {
    async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<IpAddr>> {
        let found = tokio::net::lookup_host((host, port)).await?;
        Ok(found.map(|address| address.ip()).collect())
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
        configure_socket(TcpStream::connect(address).await?)
    }

    fn proxy(&self) -> Option<&OutboundProxy> {
        proxy::PROCESS_PROXY.get()
    }
}

pub(crate) fn configure_socket(stream: TcpStream) -> io::Result<Box<dyn Stream>> {
    stream.set_nodelay(true)?;
    // Makes an upload's progress reflect the network, and not a kernel buffer of several megabytes.
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(&stream).set_tcp_notsent_lowat(128 << 10)?;
    Ok(Box::new(stream))
}

/// Why a connection could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum DialError {
    /// Every address of the host is in a range that is not allowed.
    #[error(
        "{host} resolves to {address}, which is blocked: if this is intended, allow its address \
         range (private, loopback or link-local) when you create the target"
    )]
    Blocked {
        /// The host.
        host: String,
        /// One of its addresses.
        address: IpAddr,
    },
    /// The proxy opened no tunnel.
    #[error("can't connect to {target} through outbound.proxy: {source}")]
    Proxy {
        /// `HOST:PORT`.
        target: String,
        /// The cause.
        source: io::Error,
    },
    /// The host could not be resolved.
    #[error("can't resolve {host}: {source}")]
    Resolve {
        /// The host.
        host: String,
        /// The resolver's error.
        source: io::Error,
    },
    /// Connecting failed for every address that was tried.
    #[error("can't connect to {address}: {source}")]
    Connect {
        /// The last address that was tried.
        address: SocketAddr,
        /// The network error.
        source: io::Error,
    },
}

/// Connects to an address of `host`. `allowance` says which of the private, loopback and link-local
/// ranges are permitted.
///
/// # Errors
/// See [`DialError`].
#[boxed]
pub async fn dial(
    net: &dyn Net,
    host: &str,
    port: u16,
    allowance: Allowance,
) -> Result<Box<dyn Stream>, DialError> {
    let addresses = allowed_addresses(net, host, port, allowance);
    let proxy = net.proxy().filter(|it| it.is_for_host(host));
    if let Some(proxy) = proxy.filter(|it| it.resolves(host)) {
        // A network behind a proxy often has no resolver for outside names. So a failed or slow
        // local lookup is ignored, and only a blocked address prevents the tunnel.
        return match tokio::time::timeout(OPTIONAL_LOOKUP_DEADLINE, addresses).await {
            Ok(Err(blocked @ DialError::Blocked { .. })) => Err(blocked),
            _ => proxy.tunnel(format!("{host}:{port}")).await,
        };
    }
    let mut last_error = None;
    for ip in addresses.await? {
        let address = SocketAddr::new(ip, port);
        let connected = match proxy.filter(|it| it.is_for_address(ip)) {
            Some(proxy) => proxy.tunnel(address.to_string()).await,
            None => tokio::time::timeout(CONNECT_DEADLINE, net.connect(address))
                .await
                .unwrap_or_else(|late| Err(late.into()))
                .map_err(|source| DialError::Connect { address, source }),
        };
        match connected {
            Ok(stream) => return Ok(stream),
            Err(error) => last_error = Some(error),
        }
    }
    Err(last_error.unwrap_or_else(|| no_address(host)))
}

/// Returns the allowed addresses of `host`. The list is never empty.
///
/// # Errors
/// `Resolve` or `Blocked`.
#[boxed]
pub async fn allowed_addresses(
    net: &dyn Net,
    host: &str,
    port: u16,
    allowance: Allowance,
) -> Result<Vec<IpAddr>, DialError> {
    let all = match host.parse::<IpAddr>() {
        Ok(ip) => vec![ip],
        Err(_) => net
            .resolve(host, port)
            .await
            .map_err(|source| DialError::Resolve {
                host: host.to_owned(),
                source,
            })?,
    };
    let first = all.first().copied().ok_or_else(|| no_address(host))?;
    let allowed_addresses: Vec<IpAddr> = all
        .into_iter()
        .filter(|ip| allowance.admits(*ip))
        .take(MAX_ADDRESSES)
        .collect();
    if allowed_addresses.is_empty() {
        return Err(DialError::Blocked {
            host: host.to_owned(),
            address: first,
        });
    }
    Ok(allowed_addresses)
}

fn no_address(host: &str) -> DialError {
    DialError::Resolve {
        host: host.to_owned(),
        source: io::Error::new(io::ErrorKind::NotFound, "it has no address"),
    }
}

/// Timeout for one address. A handshake across the world takes a third of a second.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);
/// Timeout for the local lookup of a name that the proxy resolves.
const OPTIONAL_LOOKUP_DEADLINE: Duration = Duration::from_secs(1);
/// Maximum number of addresses to try, which bounds the duration of an attempt.
const MAX_ADDRESSES: usize = 4;

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Mutex;

    use super::*;

    /// A fake network that returns scripted lookup results in order, and records the addresses that
    /// were dialled.
    struct ScriptedNet {
        answers: Mutex<Vec<Vec<&'static str>>>,
        dialled: Mutex<Vec<String>>,
        refuses: &'static [&'static str],
    }

    impl ScriptedNet {
        fn new(answers: &[&[&'static str]]) -> Self {
            let mut answers: Vec<_> = answers.iter().map(|answer| answer.to_vec()).collect();
            answers.reverse();
            Self {
                answers: Mutex::new(answers),
                dialled: Mutex::default(),
                refuses: &[],
            }
        }

        fn dialled(&self) -> Vec<String> {
            self.dialled.lock().unwrap().clone()
        }
    }

    #[boxed]
    impl Net for ScriptedNet {
        async fn resolve(&self, _: &str, _: u16) -> io::Result<Vec<IpAddr>> {
            let answer = self.answers.lock().unwrap().pop();
            let answer = answer.ok_or(io::ErrorKind::NotFound)?;
            Ok(answer.iter().map(|ip| ip.parse().unwrap()).collect())
        }

        async fn connect(&self, address: SocketAddr) -> io::Result<Box<dyn Stream>> {
            self.dialled.lock().unwrap().push(address.to_string());
            if self.refuses.contains(&address.ip().to_string().as_str()) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            Ok(Box::new(tokio::io::duplex(1).0))
        }
    }

    async fn can_dial(net: &ScriptedNet, host: &str, allowance: Allowance) -> bool {
        dial(net, host, 80, allowance).await.is_ok()
    }

    const PUBLIC_ONLY: Allowance = Allowance {
        private: false,
        loopback: false,
        link_local: false,
    };

    #[tokio::test]
    async fn dns_rebinding_does_not_reach_a_blocked_address() {
        // DNS rebinding: the first lookup returns a public address, and later lookups return local
        // ones.
        let net = ScriptedNet::new(&[&["8.8.8.8"], &["127.0.0.1"], &["169.254.169.254"]]);
        assert!(can_dial(&net, "rebind.example", PUBLIC_ONLY).await);
        assert!(!can_dial(&net, "rebind.example", PUBLIC_ONLY).await);
        assert!(!can_dial(&net, "rebind.example", PUBLIC_ONLY).await);
        assert_eq!(
            net.dialled(),
            ["8.8.8.8:80"],
            "what was judged, and nothing else"
        );
    }

    #[tokio::test]
    async fn only_allowed_addresses_are_dialled() {
        let mut net = ScriptedNet::new(&[&["10.0.0.1", "8.8.8.8", "::1", "8.8.4.4"]]);
        net.refuses = &["8.8.8.8"];
        assert!(can_dial(&net, "both.example", PUBLIC_ONLY).await);
        assert_eq!(net.dialled(), ["8.8.8.8:80", "8.8.4.4:80"]);
    }

    #[tokio::test]
    async fn ip_literals_are_checked_too() {
        let net = ScriptedNet::new(&[]);
        for host in [
            "127.0.0.1",
            "::1",
            "10.1.2.3",
            "169.254.169.254",
            "::ffff:127.0.0.1",
            "0.0.0.0",
        ] {
            let refused = dial(&net, host, 80, PUBLIC_ONLY).await.err().unwrap();
            assert!(matches!(refused, DialError::Blocked { .. }), "{host}");
        }
        assert!(net.dialled().is_empty());
        let loopback = Allowance {
            loopback: true,
            ..PUBLIC_ONLY
        };
        assert!(can_dial(&net, "127.0.0.1", loopback).await);
        assert!(!can_dial(&net, "0.0.0.0", loopback).await);
    }

    #[tokio::test]
    async fn a_host_without_addresses_is_a_resolve_error() {
        let net = ScriptedNet::new(&[&[]]);
        let empty = dial(&net, "nowhere.example", 80, PUBLIC_ONLY).await;
        assert_matches!(empty.err(), Some(DialError::Resolve { .. }));
        let unknown = dial(&net, "nowhere.example", 80, PUBLIC_ONLY).await;
        assert_matches!(unknown.err(), Some(DialError::Resolve { .. }));
    }

    #[tokio::test]
    async fn numeric_host_names_are_checked_after_resolution() {
        // 2130706433 and 0x7f.1 do not parse as IP literals here. `getaddrinfo` converts them, and
        // its result is checked.
        for host in ["2130706433", "0x7f.1", "localhost"] {
            assert!(!matches!(
                dial(&SystemNet, host, 1, PUBLIC_ONLY).await,
                Ok(_) | Err(DialError::Connect { .. })
            ));
        }
    }
}
