//! The options of `cluster init` for the *edge*, which is how clients reach the cluster: HTTPS,
//! `--address` and `--minio-compat`.

mod address;
mod balancer;
mod own;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::{ArgAction, Args};
use holdfast_admin::settings::https::Expiry;
use holdfast_admin_cli::https::warn_of_missing_chain;
use holdfast_net::server::{TlsFiles, TlsPair};
use holdfast_runtime::durable;
use holdfast_types::{Region, shell_word};
use serde::{Deserialize, Serialize};

use self::address::{Address, AddressArg};
use self::own::{Creation, OwnAuthority};
use super::folder::{Files, folder_of};
use super::machine::Machine;
use super::plan::Plan;
use crate::admin::certs::folder::{PRIVATE, write_if_changed};

#[derive(Debug, Default, Args)]
pub(super) struct EdgeArgs {
    /// Serve HTTPS with this certificate (and its intermediates) and key, as PEM. Renew it with
    /// `holdfast admin https set`.
    #[arg(long, num_args = 2, value_names = ["CERT", "KEY"], action = ArgAction::Set, group = "protocol")]
    https: Vec<PathBuf>,
    /// Serve HTTPS with certificates from the cluster's own authority, which renew themselves. This is the default of a new
    /// cluster.
    #[arg(long, group = "protocol")]
    own_https: bool,
    /// Serve plain HTTP, as behind a proxy that ends TLS.
    #[arg(long, group = "protocol")]
    plain_http: bool,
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
    /// Whether HTTPS uses the cluster's own authority.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    own_https: bool,
    /// The time at which `--own-https` was last given. The cluster's own certificates then override
    /// any certificate that `admin https set` installed before that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    own_https_ms: Option<u64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    minio_compat: bool,
    /// The S3 address of each region.
    #[serde(rename = "address", skip_serializing_if = "BTreeMap::is_empty")]
    addresses: BTreeMap<String, Address>,
    /// The user's certificate and its key.
    #[serde(skip)]
    pem: Option<String>,
    #[serde(skip)]
    own: Option<OwnAuthority>,
    /// A DNS name from the user's certificate, for the clients' endpoint URL. It is set only if the
    /// certificate does not cover the first machine's IP address.
    #[serde(skip)]
    certified_name: Option<String>,
}

impl Edge {
    /// Combines the settings in `saved` with the changes of this run.
    pub(super) fn new(
        saved: Option<&Plan>,
        plan: &Plan,
        args: &EdgeArgs,
        out: &Path,
    ) -> anyhow::Result<Self> {
        let mut edge = saved.map(|it| it.edge.clone()).unwrap_or_default();
        edge.minio_compat = args.minio_compat.unwrap_or(edge.minio_compat);
        let (regions, mut regions_given) = (plan.regions(), BTreeSet::new());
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
                regions_given.insert(region),
                "--address is given twice for the region {region}"
            );
            match arg.address.clone() {
                Some(address) => edge.addresses.insert(region.to_string(), address),
                None => edge.addresses.remove(region.as_str()),
            };
        }
        address::check(&edge.addresses, &plan.machines)?;
        let has_user_certificate = !args.https.is_empty();
        let chooses_own_authority =
            args.own_https || (saved.is_none() && !has_user_certificate && !args.plain_http);
        if chooses_own_authority || has_user_certificate || args.plain_http {
            (edge.https, edge.own_https) = (!args.plain_http, chooses_own_authority);
            edge.own_https_ms = args.own_https.then(holdfast_admin_cli::text::dates::now_ms);
        }
        if edge.own_https {
            let creation = match chooses_own_authority {
                true => Creation::Allowed,
                false => Creation::Refused,
            };
            let cluster = format!("https-{}", &plan.id.to_string()[..8]);
            edge.own = Some(OwnAuthority::load(
                out,
                &cluster,
                &edge.domains(),
                creation,
            )?);
        } else if let Some(pair) = edge.read_pair(args, out)? {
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
            edge.pem = Some(pair.pem().to_owned());
        }
        Ok(edge)
    }

    /// Returns the DNS names for certificates from the cluster's own authority. `localhost` is for
    /// access through an SSH tunnel.
    fn domains(&self) -> Vec<String> {
        let named = self.addresses.values().filter(|it| it.has_name());
        let names = named.map(|it| it.host.as_str()).chain(["localhost"]);
        Vec::from_iter(BTreeSet::from_iter(names.map(str::to_owned)))
    }

    /// Returns the hosts for a machine's certificate. They include the names of all regions,
    /// because a failed region's name may be pointed at this machine.
    fn certificate_hosts(&self, machine: &Machine) -> Vec<String> {
        let mut hosts = BTreeSet::from(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
        hosts.insert(machine.address.to_string());
        for address in self.addresses.values() {
            hosts.insert(address.host.clone());
            hosts.extend(address.shared.map(|it| it.to_string()));
            hosts.extend(address.has_name().then(|| format!("*.{}", address.host)));
        }
        Vec::from_iter(hosts)
    }

    fn read_pair(&self, args: &EdgeArgs, out: &Path) -> anyhow::Result<Option<TlsPair>> {
        let read = |cert: &Path, key: &Path| {
            TlsPair::read(&TlsFiles {
                cert: cert.to_owned(),
                key: key.to_owned(),
            })
        };
        let [cert, key] = &args.https[..] else {
            // Don't check the saved certificate's expiry. A new machine fetches the current
            // certificate from the others before it serves S3.
            let saved = self
                .https
                .then(|| read(&out.join(HTTPS_PAIR_FILE), &out.join(HTTPS_PAIR_FILE)));
            return saved
                .transpose()
                .context("give the cluster's certificate again with --https");
        };
        let pair = read(cert, key).context("--https")?;
        warn_of_missing_chain(&pair, cert);
        if let Some(expiry) = Expiry::of(
            pair.begins_ms,
            pair.ends_ms,
            holdfast_admin_cli::text::dates::now_ms(),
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

    /// Returns the last lines of `[gateway]`, and the section `[tls]`.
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
                 [tls]\ncert = \"/etc/holdfast/{HTTPS_PAIR_FILE}\"\nkey = \"/etc/holdfast/{HTTPS_PAIR_FILE}\"\n"
            );
        }
        text
    }
}

/// The names and texts of the folder's HTTPS files that the machines keep a copy of.
pub(super) fn shared_files(plan: &Plan) -> impl Iterator<Item = (&'static str, &str)> {
    let pair = plan.edge.pem.as_deref().map(|it| (HTTPS_PAIR_FILE, it));
    let own = plan.edge.own.iter().flat_map(OwnAuthority::shared_files);
    own.chain(pair)
}

/// Writes the files outside the machines' folders.
pub(super) fn write(out: &Path, plan: &Plan) -> anyhow::Result<()> {
    if let Some(pem) = &plan.edge.pem {
        write_if_changed(&out.join(HTTPS_PAIR_FILE), pem, PRIVATE)?;
    }
    if let Some(own) = &plan.edge.own {
        own.write(out)?;
    }
    for region in plan.regions() {
        if let Some(address) = plan.edge.address(region).filter(|it| it.shared.is_none()) {
            write_if_changed(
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

pub(super) fn add_files(
    out: &Path,
    plan: &Plan,
    machine: &Machine,
    files: &mut Files,
) -> anyhow::Result<()> {
    files.add("install-edge.sh", include_str!("templates/install-edge.sh"));
    balancer::add_files(plan, machine, files);
    if !plan.nodes().contains(&machine) {
        return Ok(());
    }
    let (edge, path) = (&plan.edge, format!("etc/holdfast/{HTTPS_PAIR_FILE}"));
    let file = folder_of(out, machine).join(&path);
    if let Some(own) = &edge.own {
        let hosts = edge.certificate_hosts(machine);
        files.add(&path, &own.machine_pem(&file, &hosts, edge.own_https_ms)?);
    } else if let Some(pem) = &edge.pem {
        files.add(&path, pem);
    } else {
        durable::remove_if_exists(&file)
            .with_context(|| format!("can't delete {}", file.display()))?;
    }
    Ok(())
}

/// The file that clients must trust, if the cluster uses its own authority.
pub(super) fn authority_file(out: &Path, plan: &Plan) -> Option<String> {
    let file = out.join(own::AUTHORITY);
    let file = std::path::absolute(&file).unwrap_or(file);
    plan.edge.own_https.then(|| file.display().to_string())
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

/// Returns a warning for the printed proposal, if the new plan forces existing clients to change
/// their protocol or the authority that they trust.
pub(super) fn warning(plan: &Plan, saved: Option<&Plan>) -> &'static str {
    let protocol = |it: &Plan| (it.edge.https, it.edge.own_https);
    match protocol(plan) {
        new if saved.is_none_or(|it| protocol(it) == new) => "",
        (false, _) => {
            "\nWarning: once this is applied, all clients must use http://, which is not encrypted.\n"
        }
        (true, true) => {
            "\nWarning: once this is applied, all clients must use https:// and trust the cluster's own authority.\n"
        }
        (true, false) => {
            "\nWarning: once this is applied, all clients must use https:// and a name in your certificate.\n"
        }
    }
}

/// Describes the steps that the user must still take outside the machines.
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
    if let Some(file) = authority_file(out, plan) {
        text += &format!(
            "S3 and the console use HTTPS, with certificates that renew themselves. Clients and browsers must trust the cluster's\n\
             own authority. root-key.env has this line:\n  export AWS_CA_BUNDLE={}\n",
            shell_word(&file)
        );
    } else if edge.https {
        text += "To renew the HTTPS certificate, run on any machine: sudo holdfast admin https set fullchain.pem privkey.pem\n";
    }
    text
}

const fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

/// One file for the certificate and its key, so that they change together.
const HTTPS_PAIR_FILE: &str = "https.pem";
/// All names that [`shared_files`] may return.
pub(super) const SHARED_FILES: [&str; 3] = [HTTPS_PAIR_FILE, own::AUTHORITY, own::ISSUER];
