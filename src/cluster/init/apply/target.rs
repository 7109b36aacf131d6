//! One machine (a *target*) in a run of `cluster apply`: its installed state, the changes that it
//! needs, and the steps that make them.
//!
//! The *plan* is the description of the cluster that `cluster init` writes. Each machine keeps a
//! copy of it, with a *history* of one digest for each version so far.

use std::cmp::Ordering;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use holdfast_types::release::{OLDEST_PEER, at_least};

use super::ApplyArgs;
use crate::cluster::init::folder::folder_of;
use crate::cluster::init::machine::Machine;
use crate::cluster::init::plan::Plan;
use crate::cluster::init::ssh::{Host, Installation, Ssh};

pub(super) const VERSION: &str = env!("CARGO_PKG_VERSION");

pub(super) struct Target<'a> {
    pub(super) machine: &'a Machine,
    pub(super) host: Host<'a>,
    pub(super) installation: Installation,
    pub(super) check: InstallCheck,
    /// The number of plan versions that the machine had seen when the run began.
    pub(super) revision: usize,
    /// The cluster's machines according to this machine's copy of the plan, when the run began.
    pub(super) earlier_machines: Vec<Machine>,
    /// The package to install, if the machine lacks this release.
    package: Option<PathBuf>,
}

/// The report of `install.sh --check`.
#[derive(Debug, Default)]
pub(super) struct InstallCheck {
    restarts_holdfast: bool,
    pub(super) restarts_etcd: bool,
    /// The reason why the machine's etcd member may not restart now.
    pub(super) etcd_obstacle: Option<String>,
    /// The former database servers that the machine's settings still name.
    pub(super) leaving_servers: Vec<String>,
    /// The files that were edited on the machine and therefore not overwritten. These are the paths
    /// of their new versions, which the operator must merge.
    pub(super) unmerged_files: Vec<String>,
}

impl<'a> Target<'a> {
    pub(super) fn examine(
        machine: &'a Machine,
        plan: &Plan,
        history: &[String],
        ssh: &'a Ssh,
        args: &ApplyArgs,
    ) -> anyhow::Result<Self> {
        let name = &machine.name;
        let host = ssh.connect_to("", machine);
        let host = host.map_err(|error| match plan.has_machine(name) {
            true => anyhow::anyhow!("{error:#}. If it is down, add --skip {name}"),
            false => error,
        })?;
        let installation = host.installation(name, &machine.drives)?;
        if let Some((cluster, installed_name)) = &installation.identity {
            ensure!(
                *cluster == plan.id.to_string(),
                "{name} belongs to another cluster than {}: name the right folder with --out",
                args.out.display()
            );
            ensure!(
                installed_name == name,
                "the machine with the address of {name} is installed as {installed_name}"
            );
        }
        // Treat a damaged copy of the plan as missing. The installation replaces it.
        let copy = installation.copy().ok().flatten();
        let earlier_plan = copy.as_ref().and_then(|it| it.plan().ok());
        let installed_history = copy.map(|it| it.history).unwrap_or_default();
        ensure!(
            args.overwrite || history.starts_with(&installed_history),
            "{name} has changes that {} lacks, from another copy of that folder. Use that copy, or move this one away \
             and run `holdfast cluster recover {name}`. To undo those changes instead, add --overwrite",
            args.out.display()
        );
        let mut target = Self {
            package: package_for(name, &installation, &args.packages)?,
            check: InstallCheck::default(),
            revision: installed_history.len(),
            earlier_machines: earlier_plan.map(|it| it.machines).unwrap_or_default(),
            machine,
            host,
            installation,
        };
        target.check = target.run_check(&args.out)?;
        Ok(target)
    }

    /// Runs `install.sh --check`. The script needs the package, so a machine without it is checked
    /// later.
    pub(super) fn run_check(&self, out: &Path) -> anyhow::Result<InstallCheck> {
        if self.installation.version.is_none() {
            return Ok(InstallCheck::default());
        }
        let report = self
            .host
            .query(&["install", "--check"], &self.archive(out)?);
        let report = report.with_context(|| self.machine.name.clone())?;
        let values = |kind| {
            report
                .lines()
                .filter_map(move |it| it.strip_prefix(kind))
                .map(str::to_owned)
        };
        Ok(InstallCheck {
            restarts_holdfast: values("restarts: ").any(|it| it == "holdfast-cluster"),
            restarts_etcd: values("restarts: ").any(|it| it == "holdfast-etcd"),
            etcd_obstacle: values("obstacle: ").next(),
            leaving_servers: values("leaving: ").collect(),
            unmerged_files: values("unmerged: ").collect(),
        })
    }

    pub(super) const fn is_installed(&self) -> bool {
        self.installation.identity.is_some()
    }

    /// Returns whether Holdfast is running on the machine.
    pub(super) const fn is_running(&self) -> bool {
        self.installation.is_running
    }

    pub(super) fn is_node(&self, plan: &Plan) -> bool {
        plan.nodes().contains(&self.machine)
    }

    pub(super) const fn restarts_holdfast(&self) -> bool {
        self.is_running() && (self.package.is_some() || self.check.restarts_holdfast)
    }

    pub(super) fn change(&self) -> String {
        let action = match (&self.installation.version, &self.package) {
            _ if !self.is_installed() => return "first installation".to_owned(),
            (Some(version), Some(_)) => format!("upgrade from {version} to {VERSION}"),
            _ => "update".to_owned(),
        };
        let restarts = match (self.restarts_holdfast(), self.check.restarts_etcd) {
            (true, true) => "with a restart of Holdfast and etcd",
            (true, false) => "with a restart of Holdfast",
            (false, true) => "with a restart of etcd",
            (false, false) => "without a restart of Holdfast or etcd",
        };
        format!("{action}, {restarts}")
    }

    pub(super) fn install_package(&mut self) -> anyhow::Result<()> {
        let Some(file) = self.package.take() else {
            return Ok(());
        };
        say!("Installing {}", file.display());
        let package =
            File::open(&file).with_context(|| format!("can't read {}", file.display()))?;
        self.ensure_succeeded(self.host.perform(&["package", VERSION], package)?)
    }

    pub(super) fn install(&self, out: &Path, options: &[&str]) -> anyhow::Result<()> {
        let (action, archive) = ([&["install"], options].concat(), self.archive(out)?);
        self.ensure_succeeded(self.host.perform(&action, archive.as_slice())?)
    }

    pub(super) fn record_installed(&mut self, plan: &Plan, out: &Path) -> anyhow::Result<()> {
        self.installation.identity = Some((plan.id.to_string(), self.machine.name.clone()));
        self.installation.version = Some(VERSION.to_owned());
        self.installation.is_running = self.is_node(plan);
        self.installation.is_broken = false;
        self.check = self.run_check(out)?;
        Ok(())
    }

    fn ensure_succeeded(&self, has_succeeded: bool) -> anyhow::Result<()> {
        ensure!(
            has_succeeded,
            "stopped at {}, and left the following machines as they are. Fix the cause above, then run this command again",
            self.machine.name
        );
        Ok(())
    }

    fn archive(&self, out: &Path) -> anyhow::Result<Vec<u8>> {
        let (folder, mut archive) = (folder_of(out, self.machine), tar::Builder::new(Vec::new()));
        let packed = archive
            .append_dir_all(".", &folder)
            .and_then(|()| archive.into_inner());
        packed.with_context(|| format!("can't read {}", folder.display()))
    }
}

/// Returns the package to install, unless the machine has this release. The releases must match,
/// because the folder may have settings that an older release rejects, or lack settings that a
/// newer one needs.
fn package_for(
    name: &str,
    installation: &Installation,
    packages: &Path,
) -> anyhow::Result<Option<PathBuf>> {
    let parse_version =
        |version: &str| Vec::from_iter(version.split('.').map(|it| it.parse::<u64>().ok()));
    let state = match &installation.version {
        None => "does not have Holdfast".to_owned(),
        Some(version) => match parse_version(version).cmp(&parse_version(VERSION)) {
            Ordering::Equal => return Ok(None),
            Ordering::Less if installation.is_running && !at_least(version, OLDEST_PEER) => bail!(
                "{name} runs release {version}, and only {OLDEST_PEER} and newer upgrade one machine at a time. Run `sudo \
                 systemctl stop holdfast-cluster` on all machines, then repeat this command. Nothing was changed"
            ),
            Ordering::Less => format!("has release {version}"),
            Ordering::Greater => bail!(
                "{name} has release {version}, and this command is {VERSION}: use the command of {version}"
            ),
        },
    };
    let file = packages.join(format!(
        "holdfast_{VERSION}_{}.deb",
        installation.architecture
    ));
    ensure!(
        file.exists(),
        "{name} {state}, and {} is missing: put that package there, or name its folder with --packages",
        file.display()
    );
    Ok(Some(file))
}
