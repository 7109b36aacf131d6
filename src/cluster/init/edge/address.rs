//! The S3 address of a region, and its notation on the command line. It is either a *shared* IP
//! address, which keepalived moves between the machines, or the address of the user's own load
//! balancers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU16;
use std::str::FromStr;

use anyhow::{anyhow, bail, ensure};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use super::scheme;
use crate::cluster::init::machine::{Machine, ip_address};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Address {
    /// The name or IP address that clients use.
    pub(super) host: String,
    port: Option<NonZeroU16>,
    /// The IP address that moves between the machines. `None` with the user's own balancers.
    pub(super) shared: Option<IpAddr>,
    /// The source addresses of the user's own balancers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    balancers: Vec<IpAddr>,
}

impl Address {
    pub(super) fn has_name(&self) -> bool {
        self.host.parse::<IpAddr>().is_err()
    }

    pub(super) fn port(&self, is_https: bool) -> u16 {
        self.port.map_or(default_port(is_https), NonZeroU16::get)
    }

    pub(super) fn url(&self, is_https: bool) -> String {
        let url = match self.host.contains(':') {
            true => format!("{}://[{}]", scheme(is_https), self.host),
            false => format!("{}://{}", scheme(is_https), self.host),
        };
        match self.port(is_https) {
            port if port == default_port(is_https) => url,
            port => format!("{url}:{port}"),
        }
    }

    /// Returns this address's settings for `[gateway]`.
    pub(super) fn settings(&self, is_https: bool) -> String {
        let proxies = self
            .shared
            .iter()
            .chain(&self.balancers)
            .map(IpAddr::to_string);
        let proxies = toml::Value::from(proxies.collect::<Vec<_>>());
        let domains = match self.has_name() {
            true => format!("domains = [\"{}\"]\n", self.host),
            false => String::new(),
        };
        // Probe only a shared IP address. The machines may be unable to resolve the name or to
        // reach the user's balancer.
        let probe = self.shared.map_or_else(String::new, |ip| {
            let address = SocketAddr::new(ip, self.port(is_https));
            format!("probe_url = \"{}://{address}\"\n", scheme(is_https))
        });
        let url = self.url(is_https);
        format!(
            "public_url = \"{url}\"\n{probe}{domains}client_address = \"proxy-protocol\"\ntrusted_proxies = {proxies}\n"
        )
    }
}

const fn default_port(is_https: bool) -> u16 {
    if is_https { 443 } else { 80 }
}

#[derive(Debug, Clone)]
pub(super) struct AddressArg {
    pub(super) region: Option<Region>,
    /// `None` removes the region's address.
    pub(super) address: Option<Address>,
}

impl FromStr for AddressArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(',').map(str::trim);
        let first = parts.next().unwrap_or_default();
        let (mut region, mut port, mut balancers) = (None, None, Vec::new());
        for part in parts {
            match part.split_once('=') {
                Some(("region", name)) => {
                    region = Some(Region::parse(name).map_err(|it| it.to_string())?)
                }
                Some(("port", number)) => {
                    port = Some(
                        number
                            .parse()
                            .map_err(|_| format!("`{number}` is not a port"))?,
                    )
                }
                Some(("balancer", ip)) => balancers.push(ip_address(ip)?),
                _ => {
                    return Err(format!(
                        "`{part}` is not region=REGION, port=PORT or balancer=IP"
                    ));
                }
            }
        }
        let (name, shared) = match (first.split_once('='), balancers.is_empty()) {
            _ if first == "none" => {
                return Ok(Self {
                    region,
                    address: None,
                });
            }
            (Some((name, ip)), true) => (name, Some(ip_address(ip)?)),
            (None, true) => (first, Some(ip_address(first).map_err(|_| FORMAT_HINT)?)),
            (None, false) => (first, None),
            (Some(_), false) => return Err(FORMAT_HINT.to_owned()),
        };
        let address = Some(Address {
            host: host(name)?,
            port,
            shared,
            balancers,
        });
        Ok(Self { region, address })
    }
}

fn host(text: &str) -> Result<String, String> {
    let name = text.trim_end_matches('.').to_ascii_lowercase();
    let is_label = |it: &str| {
        !it.is_empty()
            && it
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    match ip_address(text) {
        Ok(ip) => Ok(ip.to_string()),
        Err(_) if name.split('.').all(is_label) => Ok(name),
        Err(_) => Err(format!(
            "`{text}` is not a host name like s3.example.com, without scheme and port"
        )),
    }
}

/// Checks the addresses against each other and against the machines.
pub(super) fn check(
    addresses: &BTreeMap<String, Address>,
    machines: &[Machine],
) -> anyhow::Result<()> {
    let mut used = BTreeSet::new();
    for address in addresses.values() {
        host(&address.host).map_err(|it| anyhow!(it))?;
        for ip in address.shared.iter().chain(&address.balancers) {
            ensure!(
                ip.is_ipv4() == machines[0].address.is_ipv4(),
                "{ip} and the machines mix IPv4 and IPv6: give --address the machines' kind"
            );
        }
        let Some(ip) = address.shared else {
            continue;
        };
        if let Some(machine) = machines.iter().find(|it| it.address == ip) {
            bail!(
                "{ip} can't be both the address of {} and the shared address: choose a free one",
                machine.name
            );
        }
        ensure!(
            used.insert(ip),
            "two regions have the address {ip}: give each its own"
        );
        if let Some(port) = address.port.filter(|it| it.get() == 9000) {
            bail!("the gateways use port {port} on all addresses: give --address another port");
        }
    }
    Ok(())
}

const FORMAT_HINT: &str = "write NAME=IP with a free IP address of the machines' network, or NAME,balancer=IP for your own balancer";
