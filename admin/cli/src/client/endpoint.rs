//! Connects to an `http://` or `https://` endpoint.
//!
//! As with other tools, the trusted certificate authorities come from the system or from
//! SSL_CERT_FILE, unless a file was named for this endpoint.
//!
//! A [`Wire`] is the transport: plain TCP or TLS. A *peer certificate* is one that a cluster issues
//! to its own processes.

use std::path::Path;

use anyhow::Context;
use holdfast_net::peers::PeerIdentity;
use holdfast_net::{HttpUrl, Stream, TlsError, Trust, Wire};

/// A server, by scheme, host and port.
#[derive(Clone)]
pub struct Endpoint {
    scheme: &'static str,
    /// `host:port`, used for the connection and for the `Host` header.
    authority: String,
    wire: Wire,
    is_peer: bool,
}

impl Endpoint {
    /// Parses `http://host[:port][/]` or `https://host[:port][/]`. With a `ca_file`, trusts only
    /// the certificates in that file and the server certificates in the files `also_trusted`.
    pub fn parse(
        text: &str,
        ca_file: Option<&Path>,
        also_trusted: &[&Path],
    ) -> anyhow::Result<Self> {
        Self::with_wire(text, |scheme, host| match (scheme, ca_file) {
            ("https", Some(file)) => {
                let also_trusted = also_trusted.iter().copied();
                Wire::trusting(
                    also_trusted.fold(Trust::of_file(file)?, Trust::or_server_in),
                    host,
                )
            }
            ("https", None) => Wire::tls(host),
            _ => Ok(Wire::Plain),
        })
    }

    /// Returns the endpoint of a gateway or worker of the cluster that issued the peer certificate
    /// in `folder`. The connection uses TLS regardless of the scheme in `text`.
    pub fn of_cluster(text: &str, folder: &Path) -> anyhow::Result<Self> {
        let wire = PeerIdentity::of_folder(folder)?.admin_wire();
        let wire = wire.context("can't set up TLS with the peer certificate")?;
        Ok(Self {
            scheme: "https",
            is_peer: true,
            ..Self::with_wire(text, |_, _| Ok(wire))?
        })
    }

    /// Parses `text`, and calls `wire` with the scheme and the host to set up the transport.
    fn with_wire(
        text: &str,
        wire: impl FnOnce(&str, &str) -> Result<Wire, TlsError>,
    ) -> anyhow::Result<Self> {
        let url = HttpUrl::parse(text)
            .ok()
            .filter(|url| url.path_and_query() == "/")
            .with_context(|| format!("`{text}` is not an address like http://127.0.0.1:9001"))?;
        let scheme = if url.is_tls() { "https" } else { "http" };
        let wire = wire(scheme, url.host())?;
        let authority = match url.host() {
            ipv6 if ipv6.contains(':') => format!("[{ipv6}]:{}", url.port()),
            host => format!("{host}:{}", url.port()),
        };
        Ok(Self {
            scheme,
            authority,
            wire,
            is_peer: false,
        })
    }

    /// Returns `host:port`.
    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Opens a connection, and adds advice to TLS errors.
    pub async fn connect(&self) -> anyhow::Result<Box<dyn Stream>> {
        let connected = self.wire.connect(&self.authority).await;
        connected.map_err(|error| {
            let text = error.to_string();
            let is_about_trust = text.contains("certificate") && !text.contains("a new certificate");
            let is_about_tls = error.kind() == std::io::ErrorKind::InvalidData;
            let error = anyhow::Error::from(error);
            if self.is_peer && is_about_tls {
                error.context(
                    "this is not the admin listener of a gateway or worker with a valid certificate from the \
                     cluster of --peer-certs: check the endpoint and the folder, or leave that option out",
                )
            } else if is_about_trust {
                error.context(
                    "the server's certificate is not trusted: pass it or its issuer's certificate \
                     with --ca-file",
                )
            } else {
                error
            }
        })
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}", self.scheme, self.authority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_urls_are_parsed_and_validated() {
        for (text, authority) in [
            ("http://127.0.0.1:9001", "127.0.0.1:9001"),
            ("http://[::1]:9001/", "[::1]:9001"),
            ("http://holdfast.example", "holdfast.example:80"),
        ] {
            assert_eq!(
                Endpoint::parse(text, None, &[]).unwrap().authority(),
                authority
            );
        }
        for bad in [
            "",
            "127.0.0.1:9001",
            "ftp://h:1",
            "http://u@h:1",
            "http://h:1/x",
            "http://h:1/?x",
        ] {
            assert!(Endpoint::parse(bad, None, &[]).is_err(), "{bad}");
        }
    }
}
