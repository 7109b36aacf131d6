//! The address of a storage node.

use std::fmt;
use std::str::FromStr;

use crate::HttpUrl;

/// The address of a node, such as `n1:9100`. The peer authentication method decides whether TLS is
/// used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeAddress {
    /// A name or an IP address without brackets.
    pub host: String,
    /// `host:port`.
    pub authority: String,
}

/// The error for a string that is not a valid node address.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not a storage node address such as n1:9100")]
pub struct NodeAddressError {
    text: String,
}

impl NodeAddress {
    const DEFAULT_PORT: u16 = 9100;
}

impl FromStr for NodeAddress {
    type Err = NodeAddressError;

    fn from_str(text: &str) -> Result<Self, NodeAddressError> {
        let invalid = || NodeAddressError {
            text: text.to_owned(),
        };
        let plain = text.trim();
        let plain = plain.strip_prefix("https://").unwrap_or(plain);
        let plain = plain.strip_prefix("http://").unwrap_or(plain);
        let plain = plain.strip_suffix('/').unwrap_or(plain);
        if plain.contains(['/', '?']) {
            return Err(invalid());
        }
        let has_port = |text: &str| {
            text.rsplit_once(':')
                .is_some_and(|(_, it)| !it.contains(']'))
        };
        let with_port = if has_port(plain) {
            plain.to_owned()
        } else {
            format!("{plain}:{}", Self::DEFAULT_PORT)
        };
        let url = HttpUrl::parse(&format!("http://{with_port}"));
        let url = url.map_err(|_| invalid())?;
        Ok(Self {
            host: url.host().to_owned(),
            authority: url.authority().to_owned(),
        })
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.authority)
    }
}
