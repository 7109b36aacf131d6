//! `holdfast cluster recover`: rebuilds the lost output folder of `cluster init` from the copies on
//! the machines, without changing any machine.
//!
//! No machine has the key of the cluster's certificate authority. So the folder gets a new
//! authority, which `cluster apply` then distributes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use clap::Args;
use holdfast_types::shell_word;

use super::plan_copy::{self, PlanCopy};
use super::secrets::{
    CERTS, DATABASE, ENVIRONMENT, MASTER_KEYS, master_keys, variable, with_variable,
};
use super::ssh::{Host, Installation, Ssh, SshArgs};
use crate::admin::certs::CertsFolder;
use crate::admin::certs::folder::{PRIVATE, create_private_folder, write_if_changed};
use crate::cli::folder as folder_value;

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Any machine of the cluster, as ssh knows it: [USER@]HOST.
    #[arg(value_name = "MACHINE")]
    machine: String,
    /// The folder to create.
    #[arg(long, value_name = "DIR", default_value = "holdfast-cluster", value_parser = folder_value())]
    out: PathBuf,
    #[command(flatten)]
    ssh: SshArgs,
}

pub(crate) fn run(args: &RecoverArgs) -> anyhow::Result<()> {
    let out = &args.out;
    ensure!(
        !out.exists() || fs::read_dir(out).is_ok_and(|mut it| it.next().is_none()),
        "{} exists already: move it away, or name a new folder with --out",
        out.display()
    );
    let sources = collect(&Ssh::new(&args.ssh)?, &args.machine)?;
    // Build the folder in a staging area, so that it appears atomically.
    let parent = out
        .parent()
        .filter(|it| *it != Path::new(""))
        .unwrap_or(Path::new("."));
    create_private_folder(parent)?;
    let staging = tempfile::TempDir::with_prefix_in(".holdfast-recover-", parent);
    let staging = staging.with_context(|| format!("can't write to {}", parent.display()))?;
    let folder = staging.path().join("folder");
    write(&folder, &sources)?;
    crate::start::ignore_in_git(&folder);
    let plan = super::rewrite(&folder)
        .context("the machines that were reached do not have the whole plan")?;
    fs::rename(&folder, out).with_context(|| format!("can't create {}", out.display()))?;
    // Rewrite after the rename, because root-key.env contains the folder's path.
    super::rewrite(out)?;
    let names = Vec::from_iter(plan.machines.iter().map(|it| it.name.as_str()));
    say!(
        "Wrote {} for {}. It holds all keys of the cluster: back it up and keep it private.\n\n\
         The authority's key was only in the lost folder. To replace the authority while the cluster serves, run:\n  \
         holdfast cluster apply --out {}",
        out.display(),
        names.join(", "),
        shell_word(&out.to_string_lossy())
    );
    Ok(())
}

/// The plan and keys of one machine.
struct Source {
    name: String,
    copy: PlanCopy,
    /// This and the following fields are the files in use on the machine, which may have been
    /// edited. They are empty for a witness (a machine that runs only the database).
    environment: String,
    authorities: String,
    revoked: String,
}

impl Source {
    fn read(host: &Host<'_>, installation: &Installation, name: &str) -> anyhow::Result<Self> {
        let copy = installation.copy()?;
        let files = host.query(&["keys"], &[])?;
        let mut files = files.split('\0').skip(1).map(str::to_owned);
        let mut next = || files.next().unwrap_or_default();
        Ok(Self {
            name: name.to_owned(),
            copy: copy.context("it was installed from a folder of a release before 0.20.0")?,
            environment: next(),
            authorities: next(),
            revoked: next(),
        })
    }
}

/// Collects the copies of all reachable machines, newest plan first.
fn collect(ssh: &Ssh, destination: &str) -> anyhow::Result<Vec<Source>> {
    let host = ssh.connect(destination)?;
    let installation = host.installation("-", &[])?;
    let Some((cluster, name)) = &installation.identity else {
        bail!(
            "{destination} was not installed from a folder of `holdfast cluster init`: name another machine"
        );
    };
    let first = Source::read(&host, &installation, name);
    let first = first.with_context(|| format!("can't get the plan from {destination}"))?;
    let login = destination.rfind('@').map_or("", |at| &destination[..=at]);
    let (mut sources, mut contacted) = (vec![first], BTreeSet::from([name.clone()]));
    loop {
        sources.sort_by_key(|it| std::cmp::Reverse(it.copy.history.len()));
        let mut machines = sources[0].copy.plan()?.machines.into_iter();
        let Some(machine) = machines.find(|it| contacted.insert(it.name.clone())) else {
            return Ok(sources);
        };
        let name = &machine.name;
        let source = ssh.connect_to(login, &machine).and_then(|host| {
            let installation = host.installation(name, &[])?;
            let is_member = installation
                .identity
                .as_ref()
                .is_some_and(|it| it.0 == *cluster);
            ensure!(is_member, "it is not installed in this cluster");
            Source::read(&host, &installation, name)
        });
        match source {
            Ok(source) => sources.push(source),
            Err(error) => say!(
                "warning: continuing without {name}: {error:#}. A change that reached only {name} is missing."
            ),
        }
    }
}

/// Writes the folder. Each file comes from the newest copy that has it. The root key and the master
/// keys come from the files that the machines actually use.
fn write(folder: &Path, sources: &[Source]) -> anyhow::Result<()> {
    let (newest, files) = (
        &sources[0].copy,
        sources.iter().rev().flat_map(|it| it.copy.files.clone()),
    );
    let mut files = BTreeMap::from_iter(files.filter(|it| plan_copy::is_copied(&it.0)));
    let environment = files.get_mut(ENVIRONMENT);
    let environment = environment.context(
        "a witness has no master keys: start another machine, then run this command again",
    )?;
    *environment = with_keys_in_use(environment, sources);
    ensure!(
        newest.plan()?.database_machines().is_empty()
            || files.keys().any(|it| it.starts_with(DATABASE)),
        "only a database server has the database's passwords: start one, then run this command again"
    );
    for (path, text) in files {
        let file = folder.join(path);
        create_private_folder(file.parent().unwrap_or(folder))?;
        write_if_changed(&file, &text, PRIVATE)?;
    }
    plan_copy::write_history(folder, &newest.history)?;
    for Source { name, .. } in sources
        .iter()
        .filter(|it| !newest.history.starts_with(&it.copy.history))
    {
        say!(
            "warning: {name} has a change that the newer plan of {} lacks. `holdfast cluster apply --overwrite` undoes it.",
            sources[0].name
        );
    }
    // Merge the trusted authorities and revocations of all machines, because they differ halfway
    // through a replacement of the authority.
    let authorities = distinct(
        sources
            .iter()
            .flat_map(|it| it.authorities.split_inclusive(END_OF_CERTIFICATE)),
    );
    let revoked = distinct(sources.iter().flat_map(|it| it.revoked.lines()));
    let certs = CertsFolder::new(folder.join(CERTS));
    certs.replace_lost_authority(
        &(authorities.join("\n") + "\n"),
        &(revoked.join("\n") + "\n"),
    )
}

/// Returns `environment` with the root key of the machine with the newest plan, and the master keys
/// of all machines.
fn with_keys_in_use(environment: &str, sources: &[Source]) -> String {
    let mut environments = Vec::from_iter(
        sources
            .iter()
            .map(|it| it.environment.as_str())
            .filter(|it| !it.is_empty()),
    );
    let mut environment = environment.to_owned();
    for name in ["HOLDFAST_ACCESS_KEY", "HOLDFAST_SECRET_KEY"] {
        let value = variable(environments.first().copied().unwrap_or_default(), name);
        if !value.is_empty() && value != variable(&environment, name) {
            environment = with_variable(&environment, name, &shell_word(&value));
        }
    }
    // Halfway through a rotation of the master key, only some machines have the new key. Take the
    // longest list first, which begins with that key.
    environments.sort_by_key(|it| std::cmp::Reverse(master_keys(it).len()));
    let listed = Vec::from_iter(environments.into_iter().flat_map(master_keys));
    let keys = distinct(listed.iter().map(String::as_str));
    match keys.is_empty() || keys == master_keys(&environment) {
        true => environment,
        false => with_variable(&environment, MASTER_KEYS, &keys.join(",")),
    }
}

/// Returns the distinct trimmed texts, in order of first appearance.
fn distinct<'a>(texts: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut seen = BTreeSet::from([""]);
    texts.map(str::trim).filter(|it| seen.insert(it)).collect()
}

const END_OF_CERTIFICATE: &str = "-----END CERTIFICATE-----";
