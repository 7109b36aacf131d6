//! `holdfast cluster recover`: rebuilds a lost folder from the copies on the machines, and changes none of them.
//!
//! No machine has the key of the authority. The folder gets a new authority, which `cluster apply` then introduces.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::Args;
use holdfast_types::shell_word;

use super::plan_copy::{self, PlanCopy};
use super::secrets::{CERTS, DATABASE, ENVIRONMENT};
use super::ssh::{Ssh, SshArgs};
use crate::admin::certs::CertsFolder;
use crate::admin::certs::folder::{PRIVATE, make_folder, write_changed};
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
    let copies = collect(&Ssh::new(&args.ssh)?, &args.machine)?;
    // The folder appears complete or not at all.
    let parent = out
        .parent()
        .filter(|it| *it != Path::new(""))
        .unwrap_or(Path::new("."));
    make_folder(parent)?;
    let staging = tempfile::TempDir::with_prefix_in(".holdfast-recover-", parent);
    let staging = staging.with_context(|| format!("can't write to {}", parent.display()))?;
    let folder = staging.path().join("folder");
    write(&folder, &copies)?;
    let plan = super::rewrite(&folder)
        .context("the machines that were reached do not have the whole plan")?;
    fs::rename(&folder, out).with_context(|| format!("can't create {}", out.display()))?;
    let names = Vec::from_iter(plan.machines.iter().map(|it| it.name.as_str()));
    println!(
        "Wrote {} for {}. It holds all keys of the cluster: back it up and keep it private.\n\n\
         The authority's key was only in the lost folder. To replace the authority while the cluster serves, run:\n  \
         holdfast cluster apply --out {}",
        out.display(),
        names.join(", "),
        shell_word(&out.to_string_lossy())
    );
    Ok(())
}

/// The copies of all machines that can be reached, the newest first. Machines that were skipped have older ones.
fn collect(ssh: &Ssh, destination: &str) -> anyhow::Result<Vec<PlanCopy>> {
    let installation = ssh.connect(destination)?.installation("-", &[])?;
    let Some((cluster, name)) = installation.identity.clone() else {
        anyhow::bail!(
            "{destination} was not installed from a folder of `holdfast cluster init`: name another machine"
        );
    };
    let first = installation
        .copy()
        .and_then(|it| it.context("it was installed from a folder of a release before 0.20.0"));
    let first = first
        .with_context(|| format!("{destination} has no copy of the plan. Try another machine"))?;
    let login = destination.rfind('@').map_or("", |at| &destination[..=at]);
    let (mut copies, mut asked) = (vec![first], BTreeSet::from([name]));
    loop {
        copies.sort_by_key(|it| std::cmp::Reverse(it.history.len()));
        let mut machines = copies[0].plan()?.machines.into_iter();
        let Some(machine) = machines.find(|it| asked.insert(it.name.clone())) else {
            return Ok(copies);
        };
        let copy = ssh.connect_to(login, &machine).and_then(|host| {
            let installation = host.installation(&machine.name, &[])?;
            let is_member = installation
                .identity
                .as_ref()
                .is_some_and(|it| it.0 == cluster);
            ensure!(is_member, "it is not installed in this cluster");
            installation.copy()
        });
        match copy {
            Ok(copy) => copies.extend(copy),
            Err(error) => println!(
                "warning: continuing without {}: {error:#}. If only it had the last change, that change is missing.",
                machine.name
            ),
        }
    }
}

/// Takes each file from the newest copy that has it.
fn write(folder: &Path, copies: &[PlanCopy]) -> anyhow::Result<()> {
    let (newest, files) = (&copies[0], copies.iter().rev().flat_map(|it| &it.files));
    let files = BTreeMap::from_iter(files.filter(|it| plan_copy::is_copied(it.0)));
    ensure!(
        files.contains_key(&ENVIRONMENT.to_owned()),
        "a witness has no master keys: start another machine, then run this command again"
    );
    ensure!(
        newest.plan()?.database_machines().is_empty()
            || files.keys().any(|it| it.starts_with(DATABASE)),
        "only a database server has the database's passwords: start one, then run this command again"
    );
    for (path, text) in files {
        let file = folder.join(path);
        make_folder(file.parent().unwrap_or(folder))?;
        write_changed(&file, text, PRIVATE)?;
    }
    plan_copy::write_history(folder, &newest.history)?;
    CertsFolder::new(folder.join(CERTS))
        .replace_lost_authority(&newest.authorities, &newest.revoked)
}
