//! How clients reach the cluster: `--https`, `--address` and `--minio-compat`.

mod address;
mod balancer;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::{ArgAction, Args};
use holdfast_admin::https::Expiry;
use holdfast_admin_cli::https::warn_of_missing_chain;
use holdfast_net::server::{TlsFiles, TlsPair};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use self::address::{Address, AddressArg};
use super::folder::Files;
use super::machine::Machine;
use super::plan::Plan;
use crate::admin::certs::folder::{PRIVATE, write_changed};

#[derive(Debug, Default, Args)]
pub(super) struct EdgeArgs {
    /// Serve HTTPS on all machines, with this certificate (and its intermediates) and key, as PEM. Renew it with
    /// `holdfast admin https set`.
    #[arg(long, num_args = 2, value_names = ["CERT", "KEY"], action = ArgAction::Set)]
    https: Vec<PathBuf>,
    /// One S3 address for a region: a free IP address of its network, which the machines share with keepalived and
    /// HAProxy. For balancers of your own, write NAME,balancer=IP instead. Append `,region=REGION` or `,port=PORT`
    /// if needed. `none` removes the address.
    #[arg(long = "address", value_name = "[NAME=]IP")]
    addresses: Vec<AddressArg>,
    /// Set gateway.minio_compat on all machines, for applications that were written for MinIO.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    minio_compat: Option<bool>,
}

/// The part of the plan that these options set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Edge {
    https: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    minio_compat: bool,
    /// By region.
    #[serde(rename = "address", skip_serializing_if = "BTreeMap::is_empty")]
    addresses: BTreeMap<String, Address>,
    /// The certificate and its key.
    #[serde(skip)]
    pem: String,
    /// A name in the certificate, if it lacks the first machine's IP address.
    #[serde(skip)]
    certified_name: Option<String>,
}

impl Edge {
    /// The settings in `saved`, with the changes of this run.
    pub(super) fn new(
        saved: Option<&Plan>,
        plan: &Plan,
        args: &EdgeArgs,
        out: &Path,
    ) -> anyhow::Result<Self> {
        let mut edge = saved.map(|it| it.edge.clone()).unwrap_or_default();
        edge.minio_compat = args.minio_compat.unwrap_or(edge.minio_compat);
        let (regions, mut named) = (plan.regions(), BTreeSet::new());
        edge.addresses
            .retain(|name, _| regions.iter().any(|it| it.as_str() == name));
        for arg in &args.addresses {
            let region = match (&arg.region, &regions[..]) {
                (Some(region), _) if regions.contains(&region) => region,
                (Some(region), _) => bail!("--address: the cluster has no region {region}"),
                (None, [only]) => *only,
                (None, _) => {
                    bail!("--address: the cluster has several regions, so append `,region=REGION`")
                }
            };
            ensure!(
                named.insert(region),
                "--address is given twice for the region {region}"
            );
            match arg.address.clone() {
                Some(address) => edge.addresses.insert(region.to_string(), address),
                None => edge.addresses.remove(region.as_str()),
            };
        }
        address::check(&edge.addresses, &plan.machines)?;
        if let Some(pair) = edge.read_pair(args, out)? {
            for host in edge.addresses.values().map(|it| &it.host) {
                ensure!(
                    pair.covers(host),
                    "the HTTPS certificate is not for {host}. Give one that is with --https, or use one of its names \
                     in --address NAME=IP: {}",
                    pair.hosts().join(", ")
                );
            }
            let first = plan.nodes()[0];
            let name = pair.names.first().filter(|_| !pair.covers(&first.host()));
            edge.certified_name = name.map(|it| it.replace('*', &first.name));
            (edge.https, edge.pem) = (true, pair.pem().to_owned());
        }
        Ok(edge)
    }

    fn read_pair(&self, args: &EdgeArgs, out: &Path) -> anyhow::Result<Option<TlsPair>> {
        let read = |cert: &Path, key: &Path| {
            TlsPair::read(&TlsFiles {
                cert: cert.to_owned(),
                key: key.to_owned(),
            })
        };
        let [cert, key] = &args.https[..] else {
            // It may have expired: a new machine fetches the current one from the others before it serves S3.
            let saved = self.https.then(|| read(&out.join(PAIR), &out.join(PAIR)));
            return saved
                .transpose()
                .context("give the cluster's certificate again with --https");
        };
        let pair = read(cert, key).context("--https")?;
        warn_of_missing_chain(&pair, cert);
        if let Some(expiry) = Expiry::of(
            pair.begins_ms,
            pair.ends_ms,
            holdfast_admin_cli::dates::now_ms(),
        ) {
            ensure!(
                !expiry.is_invalid,
                "the certificate in {} {}: use a valid one",
                cert.display(),
                expiry.text
            );
        }
        Ok(Some(pair))
    }

    pub(super) fn is_unused(&self) -> bool {
        *self == Self::default()
    }

    fn address(&self, region: &Region) -> Option<&Address> {
        self.addresses.get(region.as_str())
    }

    /// The end of `[gateway]`, and the section `[tls]`.
    pub(super) fn settings(&self, region: &Region) -> String {
        let mut text = self
            .address(region)
            .map(|it| it.settings(self.https))
            .unwrap_or_default();
        if self.minio_compat {
            text += "minio_compat = true\n";
        }
        if self.https {
            text += &format!(
                "\n# The first certificate. `holdfast admin https set` keeps later ones in the data folder.\n\
                 [tls]\ncert = \"/etc/holdfast/{PAIR}\"\nkey = \"/etc/holdfast/{PAIR}\"\n"
            );
        }
        text
    }
}

/// The name and text of the file with the HTTPS certificate and its key.
pub(super) fn file(plan: &Plan) -> Option<(String, String)> {
    plan.edge
        .https
        .then(|| (PAIR.to_owned(), plan.edge.pem.clone()))
}

/// Writes the files outside the machines' folders.
pub(super) fn write(out: &Path, plan: &Plan) -> anyhow::Result<()> {
    if let Some((name, pem)) = file(plan) {
        write_changed(&out.join(name), &pem, PRIVATE)?;
    }
    for region in plan.regions() {
        if let Some(address) = plan.edge.address(region).filter(|it| it.shared.is_none()) {
            write_changed(
                &balancer_file(out, region),
                &balancer::haproxy(plan, region, address),
                PRIVATE,
            )?;
        }
    }
    Ok(())
}

fn balancer_file(out: &Path, region: &Region) -> PathBuf {
    out.join(format!("haproxy-{region}.cfg"))
}

pub(super) fn add_files(plan: &Plan, machine: &Machine, files: &mut Files) {
    files.add("install-edge.sh", include_str!("templates/install-edge.sh"));
    if plan.edge.https && plan.nodes().contains(&machine) {
        files.add(&format!("etc/holdfast/{PAIR}"), &plan.edge.pem);
    }
    balancer::add_files(plan, machine, files);
}

/// The S3 endpoint for `root-key.env`.
pub(super) fn endpoint(plan: &Plan) -> String {
    let edge = &plan.edge;
    if let Some(address) = plan.regions().into_iter().find_map(|it| edge.address(it)) {
        return address.url(edge.https);
    }
    let host = edge
        .certified_name
        .clone()
        .unwrap_or_else(|| plan.nodes()[0].host());
    format!("{}://{host}:9000", scheme(edge.https))
}

/// The remaining steps outside the machines.
pub(super) fn next_steps(out: &Path, plan: &Plan) -> String {
    let (edge, mut text) = (&plan.edge, String::new());
    for region in plan.regions() {
        let Some(address) = edge.address(region) else {
            continue;
        };
        text += &format!("Clients of {region} use {}.", address.url(edge.https));
        text += &match address.shared {
            Some(ip) if address.has_name() => format!(" That name must lead to {ip}.\n"),
            Some(_) => "\n".to_owned(),
            None => format!(
                " Give your balancers the settings in {}.\n",
                balancer_file(out, region).display()
            ),
        };
    }
    if edge.addresses.is_empty() && edge.certified_name.is_some() {
        text += &format!(
            "Clients use {}. That name must lead to the machines.\n",
            endpoint(plan)
        );
    }
    if edge.https {
        text += "To renew the HTTPS certificate, run on any machine: sudo holdfast admin https set fullchain.pem privkey.pem\n";
    }
    text
}

const fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

/// One file for the certificate and its key, so that they change together.
pub(super) const PAIR: &str = "https.pem";
