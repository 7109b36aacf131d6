//! `[outbound]`: the HTTP proxy for requests to identity providers, Vault, other S3 services and
//! webhooks.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_net::server::Network;
use holdfast_net::{HttpUrl, OutboundProxy, Wire};
use holdfast_runtime::read_text;
use serde::Deserialize;

use super::{check_domain, path_if_set};

/// `[outbound]`. An empty string means unset.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct OutboundConfig {
    /// The proxy's address.
    proxy: String,
    /// A file with `USER:PASSWORD`.
    proxy_credentials_file: PathBuf,
    /// Domains that the proxy resolves.
    proxy_resolves: Vec<String>,
    /// Domains and networks that are reached directly.
    no_proxy: Vec<String>,
}

impl OutboundConfig {
    /// Parses the proxy settings without reading any file. An error includes the setting's name.
    pub(super) fn parse(&self) -> Result<Option<OutboundProxy>, (&'static str, String)> {
        let network = |text: &String| text.trim().parse::<Network>().ok();
        let direct = self.no_proxy.iter().filter(|it| network(it).is_none());
        let direct_domains =
            domains(direct).map_err(|reason| ("no_proxy", format!("{reason} or a network")))?;
        let resolved_domains =
            domains(self.proxy_resolves.iter()).map_err(|reason| ("proxy_resolves", reason))?;
        if self.proxy.trim().is_empty() {
            return Ok(None);
        }
        let url = HttpUrl::parse(self.proxy.trim())
            .ok()
            .filter(|it| it.path_and_query() == "/");
        let rule = "must be an address like http://proxy.example:3128. Put a password into outbound.proxy_credentials_file";
        Ok(Some(OutboundProxy {
            url: url.ok_or_else(|| ("proxy", rule.to_owned()))?,
            wire: Wire::Plain,
            credentials: None,
            direct_domains,
            direct_networks: self.no_proxy.iter().filter_map(network).collect(),
            resolved_domains,
        }))
    }

    /// Returns the proxy, reading the local files. The proxy is not contacted.
    pub(crate) fn proxy(&self) -> anyhow::Result<Option<OutboundProxy>> {
        let Some(mut proxy) = self
            .parse()
            .map_err(|(_, reason)| anyhow::anyhow!(reason))?
        else {
            return Ok(None);
        };
        proxy.wire = Wire::for_url(&proxy.url, None)?;
        proxy.credentials = path_if_set(&self.proxy_credentials_file)
            .as_deref()
            .map(credentials)
            .transpose()?;
        Ok(Some(proxy))
    }
}

fn credentials(file: &Path) -> anyhow::Result<String> {
    let text = read_text(file).with_context(|| format!("can't read {}", file.display()))?;
    let text = text.trim();
    ensure!(
        text.contains(':') && !text.contains('\n'),
        "{} must hold one line USER:PASSWORD",
        file.display()
    );
    Ok(STANDARD.encode(text))
}

/// Normalizes domains. `example.com`, `.example.com` and `*.example.com` are equivalent.
fn domains<'a>(texts: impl Iterator<Item = &'a String>) -> Result<Vec<String>, String> {
    let domain = |text: &str| {
        let name = text
            .trim_start_matches("*.")
            .trim_matches('.')
            .to_ascii_lowercase();
        check_domain(&name).map(|()| name)
    };
    texts
        .map(|it| it.trim())
        .filter(|it| !it.is_empty())
        .map(domain)
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::config::Config;

    #[test]
    fn errors_name_the_invalid_setting() {
        for (text, expected) in [
            ("proxy = 'proxy:3128'", "outbound.proxy: must be an address"),
            (
                "proxy = 'http://ann:hunter2@proxy'",
                "proxy_credentials_file",
            ),
            (
                "no_proxy = ['a,b']",
                "outbound.no_proxy: `a,b` is not a host name or a network",
            ),
            (
                "proxy_resolves = ['*']",
                "outbound.proxy_resolves: `*` is not",
            ),
        ] {
            let message = Config::parse(&format!("[outbound]\n{text}"))
                .unwrap_err()
                .to_string();
            assert!(
                message.contains(expected) && !message.contains("hunter2"),
                "{message}"
            );
        }
    }
}
