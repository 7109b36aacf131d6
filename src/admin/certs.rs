//! `holdfast admin certs`: creates the certificates and secrets with which a cluster's processes
//! authenticate. It works on a folder and needs no server. [`folder`] describes the contents. A
//! `Holder` is a node, gateway or worker that has credentials in the folder.

pub(crate) mod folder;
mod holder;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use clap::{Args, Subcommand};
use holdfast_admin_cli::text::dates;
use holdfast_admin_cli::text::show::headed;
use holdfast_net::peers::{Peer, PeerCertificate, PeerRole};
use holdfast_types::shell_word;
use serde::Serialize;

pub(crate) use self::folder::CertsFolder;
use self::folder::Creation;
use self::holder::Holder;
use crate::cli::folder as folder_value;

#[derive(Debug, Args)]
pub(crate) struct CertsArgs {
    /// The folder with the authority or the secret [default: holdfast-certs, or else holdfast-cluster/certs].
    #[arg(
        long = "dir",
        id = "certs-dir",
        global = true,
        value_name = "DIR",
        value_parser = folder_value()
    )]
    folder: Option<PathBuf>,
    #[command(subcommand)]
    command: CertsCommand,
}

#[derive(Debug, Subcommand)]
enum CertsCommand {
    /// Create the cluster's certificate authority. Its key gives full access to the storage nodes.
    Init(FolderArgs),
    /// Create a shared secret instead, for a cluster in a service mesh that provides TLS.
    Secret(FolderArgs),
    /// Create the certificate folder of a machine that runs `holdfast cluster run`. NAME is its
    /// `storage_node.node`.
    Machine(NameArgs),
    /// Create the certificate folder of a gateway.
    Gateway(NameArgs),
    /// Create the certificate folder of a worker.
    Worker(NameArgs),
    /// Create the certificate folder of a storage node. NAME is its `storage_node.node`.
    Node(NameArgs),
    /// Create an intermediate authority for the Helm chart, so that the root's key stays off the cluster.
    Intermediate,
    /// List the certificates and their expiry dates.
    List,
    /// Turn on automatic renewal, and reissue certificates that are in the last third of their lifetime
    /// or whose serial number is revoked.
    Renew(RenewArgs),
    /// Revoke a process, a machine or one certificate.
    Revoke(RevokeArgs),
    /// Replace the authority and the secret while the cluster runs, in three steps.
    #[command(subcommand)]
    Replace(ReplaceCommand),
}

#[derive(Debug, Args)]
struct FolderArgs {
    /// The folder to create [default: holdfast-certs].
    #[arg(value_name = "DIR", value_parser = folder_value())]
    to: Option<PathBuf>,
}

#[derive(Debug, Args)]
struct NameArgs {
    /// The name: letters, digits, `-`, `_` and `.`.
    #[arg(value_name = "NAME")]
    name: String,
}

#[derive(Debug, Args)]
struct RenewArgs {
    /// Renew every certificate, not only those that are due.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Args)]
struct RevokeArgs {
    /// A process (node/n1), a machine (machine/m1), or a certificate's serial number from `list`.
    #[arg(value_name = "TARGET")]
    whom: String,
}

#[derive(Debug, Clone, Copy, Subcommand)]
enum ReplaceCommand {
    /// Step 1: create a new authority or secret. It is trusted but not used yet.
    Begin,
    /// Step 2: use the new one and renew all certificates. The old one is still trusted.
    Switch,
    /// Step 3: stop trusting the old one.
    Finish,
}

/// Runs one command. Returns the message for the user: what was done, and the next step.
pub(super) fn run(args: &CertsArgs, as_json: bool) -> anyhow::Result<String> {
    let given_folder = args.folder.clone().unwrap_or_else(|| DEFAULT_FOLDER.into());
    let uses_init_folder =
        args.folder.is_none() && !given_folder.exists() && Path::new(CLUSTER_INIT_FOLDER).exists();
    let existing = if uses_init_folder {
        Path::new(CLUSTER_INIT_FOLDER)
    } else {
        given_folder.as_path()
    };
    let open = || CertsFolder::open(existing.to_owned());
    let with_delivery = |text: String| Ok(text + &delivery_advice(existing, &open()?)?);
    match &args.command {
        CertsCommand::Init(to) => {
            let to = to.to.as_ref().unwrap_or(&given_folder);
            let done = CertsFolder::new(to.clone()).create_authority()?;
            Ok(creation_message(done, "a certificate authority", to))
        }
        CertsCommand::Secret(to) => {
            let to = to.to.as_ref().unwrap_or(&given_folder);
            let done = CertsFolder::new(to.clone()).create_secret()?;
            Ok(creation_message(done, "a secret", to))
        }
        CertsCommand::Machine(it) => add_machine(&open()?, &it.name),
        CertsCommand::Gateway(it) => add(&open()?, PeerRole::Gateway, &it.name),
        CertsCommand::Worker(it) => add(&open()?, PeerRole::Worker, &it.name),
        CertsCommand::Node(it) => add(&open()?, PeerRole::Node, &it.name),
        CertsCommand::Intermediate => Ok(format!(
            "The intermediate authority is in {}. Create the chart's peers Secret from that folder.\n",
            open()?.add_intermediate()?.display()
        )),
        CertsCommand::List => list(&open()?, as_json),
        CertsCommand::Renew(RenewArgs { all }) => with_delivery(renew(&open()?, *all)?),
        CertsCommand::Revoke(RevokeArgs { whom }) => with_delivery(revoke(&open()?, whom)?),
        CertsCommand::Replace(step) => with_delivery(replace(&open()?, *step)?),
    }
}

/// Returns extra instructions for delivering changed files, for a cluster that is managed by
/// `cluster apply` or runs on Kubernetes.
fn delivery_advice(path: &Path, folder: &CertsFolder) -> anyhow::Result<String> {
    let mut text = String::new();
    if let Some(out) = path.parent().filter(|it| it.join("plan.toml").exists()) {
        let out = shell_word(&Path::new(".").join(out).to_string_lossy());
        text = format!("To copy the files, run `holdfast cluster apply --out {out}`.\n");
    }
    if folder.intermediate()?.is_some() {
        let from = path.join("intermediate");
        text += &format!(
            "For Kubernetes, update the peers Secret from {}.\n",
            from.display()
        );
    }
    Ok(text)
}

fn creation_message(done: Creation, credential: &str, folder: &Path) -> String {
    let folder = folder.display();
    match done {
        Creation::Created => format!(
            "Created {credential} in {folder}. It gives full access to the storage nodes: back the folder \
             up and keep it off the cluster's machines.\n"
        ),
        Creation::AlreadyExisted => format!("{folder} already has {credential}\n"),
    }
}

fn add(folder: &CertsFolder, role: PeerRole, name: &str) -> anyhow::Result<String> {
    let holder = folder.process(Peer::new(role, name)?);
    let existed = holder.folder.exists();
    folder.add(&holder)?;
    added_message(folder, &holder, existed)
}

fn add_machine(folder: &CertsFolder, name: &str) -> anyhow::Result<String> {
    let [node, _] = folder.machine(name)?;
    let existed = node.folder.exists();
    folder.add_machine(name)?;
    added_message(folder, &node, existed)
}

fn added_message(folder: &CertsFolder, holder: &Holder, existed: bool) -> anyhow::Result<String> {
    let until = match folder.certificate(holder)? {
        Some(certificate) => format!(", valid until {}", day(certificate.ends)),
        None => String::new(),
    };
    let (owner, holder_folder) = (holder.owner(), holder.folder.display());
    Ok(if existed {
        format!("{owner} already exists in {holder_folder}{until}\n")
    } else {
        format!("{owner}{until}: copy {holder_folder} to its machine\n")
    })
}

fn renew(folder: &CertsFolder, all: bool) -> anyhow::Result<String> {
    let (now, revoked) = (now(), folder.revocations()?);
    let mut renewed = folder.renew(|certificate| {
        all || certificate.is_due(now) || revoked.contains(&certificate.serial)
    })?;
    if renewed.is_empty() {
        return Ok(
            "No certificate is due for renewal. Use --all to renew them anyway. If a machine has older files, copy its \
             folder again.\n".to_owned(),
        );
    }
    renewed.sort();
    renewed.dedup_by(|a, b| a.folder == b.folder);
    let line = |it: &Holder| {
        format!(
            "{}: copy {} to its machine\n",
            it.owner(),
            it.folder.display()
        )
    };
    Ok(renewed.iter().map(line).collect())
}

fn revoke(folder: &CertsFolder, target: &str) -> anyhow::Result<String> {
    folder.revoke(target)?;
    let mut text = format!("{target} is revoked. Copy the file `revoked` to all machines.\n");
    let (holders, revoked) = (folder.holders()?, folder.revocations()?);
    let is_revoked = |holder: &Holder| -> anyhow::Result<bool> {
        let serial = folder.certificate(holder)?.map(|it| it.serial);
        Ok(revoked.contains(&holder.peer.to_string())
            || serial.is_some_and(|serial| revoked.contains(&serial)))
    };
    let is_named = |it: &Holder| it.owner() == target || it.peer.to_string() == target;
    if target.contains('/') && !holders.iter().any(is_named) {
        text.push_str(&format!(
            "This folder has no certificate for {target}: check the name with `holdfast admin certs list`.\n"
        ));
    }
    // Both keys of a machine are in one folder, so they are stolen together.
    for holder in &holders {
        let partner = |it: &&Holder| it.folder == holder.folder && it.peer != holder.peer;
        if let Some(partner) = holders.iter().find(partner)
            && is_revoked(partner)?
            && !is_revoked(holder)?
        {
            text.push_str(&format!(
                "{} is in the same folder as {} and is still trusted. If the folder was stolen, \
                 revoke that certificate too.\n",
                holder.peer, partner.peer
            ));
        }
    }
    Ok(text)
}

fn replace(folder: &CertsFolder, step: ReplaceCommand) -> anyhow::Result<String> {
    anyhow::ensure!(
        !folder.is_replacing_lost_authority(),
        "the lost authority is not replaced yet: run `holdfast cluster apply`"
    );
    let next = match step {
        ReplaceCommand::Begin => {
            folder.begin_replacement()?;
            "Copy all folders to their machines, then run `holdfast admin certs replace switch`."
        }
        ReplaceCommand::Switch => {
            folder.switch_replacement()?;
            "Copy all folders to their machines, then run `holdfast admin certs replace finish`."
        }
        ReplaceCommand::Finish => {
            folder.finish_replacement()?;
            "Copy all folders to their machines: after that the old authority and secret are no longer trusted."
        }
    };
    Ok(format!("{next}\n"))
}

/// A line of `certs list`.
#[derive(Debug, Serialize)]
struct CertificateView {
    /// `node/n1`, `authority` or `intermediate`.
    peer: String,
    /// `None` for a process that has no certificate, only a shared secret or node key.
    serial: Option<String>,
    /// The expiry time, in seconds since 1970.
    ends: Option<i64>,
    state: &'static str,
    /// The folder to copy; `None` for the authority.
    folder: Option<String>,
}

impl CertificateView {
    fn new(peer: String, certificate: Option<&PeerCertificate>) -> Self {
        let now = now();
        Self {
            peer,
            folder: None,
            serial: certificate.map(|it| it.serial.clone()),
            ends: certificate.map(|it| it.ends),
            state: match certificate {
                None => "has a key",
                Some(it) if it.left(now).is_zero() => "ended",
                Some(it) if it.is_due(now) => "to be renewed",
                Some(_) => "good",
            },
        }
    }
}

fn list(folder: &CertsFolder, as_json: bool) -> anyhow::Result<String> {
    let mut views = Vec::new();
    if let Some(authority) = folder.authority()? {
        let certificate = Some(authority.certificate());
        views.push(CertificateView::new("authority".to_owned(), certificate));
    }
    if let Some(certificate) = folder.intermediate()? {
        views.push(CertificateView::new(
            "intermediate".to_owned(),
            Some(&certificate),
        ));
    }
    let revoked = folder.revocations()?;
    for holder in folder.holders()? {
        let certificate = folder.certificate(&holder)?;
        let mut view = CertificateView::new(holder.peer.to_string(), certificate.as_ref());
        let name = holder.folder.file_name();
        view.folder = name.map(|name| name.to_string_lossy().into_owned());
        if revoked.contains(&view.peer)
            || view.serial.as_ref().is_some_and(|it| revoked.contains(it))
        {
            view.state = "revoked";
        }
        views.push(view);
    }
    if as_json {
        return Ok(format!("{}\n", serde_json::to_string(&views)?));
    }
    let needs_renewal =
        |it: &CertificateView| it.folder.is_some() && matches!(it.state, "ended" | "to be renewed");
    let note = if views.iter().any(needs_renewal) {
        "These dates do not include renewals by the workers. `holdfast admin status` reports a certificate that expires.\n"
    } else {
        ""
    };
    let mut table = headed(&["NAME", "SERIAL NUMBER", "VALID UNTIL", "STATE", "FOLDER"]);
    for view in views {
        table.add_row([
            view.peer,
            view.serial.unwrap_or_default(),
            view.ends.map(day).unwrap_or_default(),
            view.state.to_owned(),
            view.folder.unwrap_or_default(),
        ]);
    }
    Ok(format!("{table}\n{note}"))
}

fn day(seconds: i64) -> String {
    dates::day(u64::try_from(seconds).unwrap_or(0) * 1000)
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs() as i64)
}

const DEFAULT_FOLDER: &str = "holdfast-certs";
/// The default location of the folder that `holdfast cluster init` creates.
const CLUSTER_INIT_FOLDER: &str = "holdfast-cluster/certs";
