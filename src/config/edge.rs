//! How clients reach the listeners: `[tls]` and the proxy settings of `[gateway]`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use holdfast_net::server::{ClientAddressSource, Network, Proxies, TlsFiles};
use holdfast_net::{HttpUrl, Trust, Wire};
use serde::{Deserialize, Deserializer};

/// The variable that names the certificate file. It overrides the configuration file.
pub(crate) const TLS_CERT: &str = "HOLDFAST_TLS_CERT";
/// The variable that names the key file. It overrides the configuration file.
pub(crate) const TLS_KEY: &str = "HOLDFAST_TLS_KEY";

/// `[tls]`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct TlsConfig {
    /// The certificate chain, as PEM.
    pub(crate) cert: Option<PathBuf>,
    /// The private key, as PEM.
    pub(crate) key: Option<PathBuf>,
}

impl TlsConfig {
    /// Overrides the file's settings with the values from the environment.
    pub(crate) fn with_environment(
        cert: Option<OsString>,
        key: Option<OsString>,
        file: Self,
    ) -> Self {
        let path = |variable: Option<OsString>| {
            variable
                .filter(|variable| !variable.is_empty())
                .map(PathBuf::from)
        };
        Self {
            cert: path(cert).or(file.cert),
            key: path(key).or(file.key),
        }
    }

    /// Returns the files that this process's environment or these settings name.
    pub(crate) fn resolve(self) -> anyhow::Result<Option<TlsFiles>> {
        let env = std::env::var_os;
        let files = Self::with_environment(env(TLS_CERT), env(TLS_KEY), self).files();
        files.map_err(|(field, reason)| anyhow::anyhow!("tls.{field}: {reason}"))
    }

    /// Returns both files, or `None` if neither is set. Setting only one is an error.
    pub(crate) fn files(&self) -> Result<Option<TlsFiles>, (&'static str, String)> {
        match (&self.cert, &self.key) {
            (None, None) => Ok(None),
            (Some(cert), Some(key)) => Ok(Some(TlsFiles {
                cert: cert.clone(),
                key: key.clone(),
            })),
            (Some(_), None) => Err((
                "cert",
                format!("its key is missing: set tls.key or {TLS_KEY}"),
            )),
            (None, Some(_)) => Err((
                "key",
                format!("its certificate is missing: set tls.cert or {TLS_CERT}"),
            )),
        }
    }
}

/// `gateway.client_address`: the source of the client's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum ClientAddress {
    /// The address of the connection.
    #[default]
    Peer,
    /// The PROXY protocol, version 1 or 2.
    ProxyProtocol,
    /// The header `Forwarded`.
    Forwarded,
    /// The header `X-Forwarded-For`.
    XForwardedFor,
}

/// Combines the source of the client's address with the list of trusted proxies.
pub(crate) fn proxies(
    source: ClientAddress,
    trusted: &[Network],
) -> Result<Proxies, (&'static str, String)> {
    let named_by = match source {
        ClientAddress::Peer => ClientAddressSource::Nothing,
        ClientAddress::ProxyProtocol => ClientAddressSource::ProxyProtocol,
        ClientAddress::Forwarded => ClientAddressSource::Forwarded,
        ClientAddress::XForwardedFor => ClientAddressSource::XForwardedFor,
    };
    match (source, trusted.is_empty()) {
        (ClientAddress::Peer, false) => Err((
            "trusted_proxies",
            "has no effect unless client_address is `proxy-protocol`, `forwarded` or \
             `x-forwarded-for`"
                .to_owned(),
        )),
        (
            ClientAddress::ProxyProtocol | ClientAddress::Forwarded | ClientAddress::XForwardedFor,
            true,
        ) => Err((
            "client_address",
            "needs the addresses of the proxies: set trusted_proxies".to_owned(),
        )),
        _ => Ok(Proxies {
            named_by,
            trusted: trusted.iter().copied().collect(),
        }),
    }
}

/// Parses `gateway.public_url`. An empty string gives `None`.
pub(crate) fn public_url(text: &str) -> Result<Option<HttpUrl>, String> {
    let text = text.trim();
    match HttpUrl::parse(text) {
        _ if text.is_empty() => Ok(None),
        Ok(url) if url.path_and_query() == "/" => Ok(Some(url)),
        Ok(_) => Err(format!(
            "`{text}` has a path, but S3 must be served from the root of its host"
        )),
        Err(_) => Err(format!(
            "`{text}` is not an address like https://s3.example.com"
        )),
    }
}

/// Returns the transport for a service. Its certificate is verified against `ca_file`, or against
/// the system's authorities if that is empty.
pub(super) fn wire(url: &HttpUrl, ca_file: &Path) -> anyhow::Result<Wire> {
    let trust = super::path_if_set(ca_file)
        .map(|file| Trust::of_file(&file))
        .transpose()?;
    Ok(Wire::for_url(url, trust)?)
}

/// Deserializes a list of networks from strings.
pub(super) fn networks<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<Network>, D::Error> {
    Vec::<String>::deserialize(deserializer)?
        .iter()
        .map(|text| text.parse().map_err(serde::de::Error::custom))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_wins_over_the_file() {
        let file = TlsConfig {
            cert: Some("f.crt".into()),
            key: Some("f.key".into()),
        };
        let merged = TlsConfig::with_environment(Some("e.crt".into()), Some("".into()), file);
        assert_eq!(merged.cert, Some("e.crt".into()));
        assert_eq!(
            merged.key,
            Some("f.key".into()),
            "an empty variable says nothing"
        );
    }

    #[test]
    fn a_public_url_is_a_host_without_a_path() {
        assert_eq!(public_url(" "), Ok(None));
        assert_eq!(
            public_url("https://s3.example/ ").unwrap().unwrap().port(),
            443
        );
        assert!(
            public_url("https://example/s3")
                .unwrap_err()
                .contains("has a path")
        );
        assert!(public_url("s3.example").unwrap_err().contains("https://"));
    }

    #[test]
    fn a_certificate_needs_its_key() {
        let none = TlsConfig::default();
        assert_eq!(none.files(), Ok(None));
        let cert = TlsConfig {
            cert: Some("c".into()),
            key: None,
        };
        assert_eq!(cert.files().unwrap_err().0, "cert");
    }
}
