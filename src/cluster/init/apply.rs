//! `holdfast cluster apply`: brings the machines to the state of the folder, and to this command's release.
//!
//! It first examines all machines, and changes none if one is unreachable or has a newer plan. Then it takes one
//! machine at a time. Each step is derived from the machines and the folder, so after any failure the same command
//! continues. `install.sh` does the work on a machine.

mod may_stop;
mod target;

use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use clap::Args;
use holdfast_admin_api::units::duration;
use holdfast_runtime::{durable, time_left};
use holdfast_types::{Region, shell_word};

use self::target::{Check, Target, VERSION};
use super::machine::Machine;
use super::plan::Plan;
use super::secrets::CERTS;
use super::ssh::{Ssh, SshArgs};
use super::{UNAPPLIED, plan_copy, rewrite};
use crate::admin::certs::CertsFolder;
use crate::cli::folder as folder_value;

#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    /// The folder of `holdfast cluster init`.
    #[arg(long, value_name = "DIR", default_value = "holdfast-cluster", value_parser = folder_value())]
    out: PathBuf,
    /// The folder with the Debian package of this release, for machines that lack it.
    #[arg(long, value_name = "DIR", default_value = ".", value_parser = folder_value())]
    packages: PathBuf,
    #[command(flatten)]
    ssh: SshArgs,
    /// Leave out a machine that is down. Apply again when it is back.
    #[arg(long, value_name = "NAME")]
    skip: Vec<String>,
    /// How long to wait until a machine may stop, or the cluster serves.
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u64,
    /// Restart machines even if objects become unreadable, or writes stop, while they do.
    #[arg(long)]
    force: bool,
    /// Install this folder even on machines that have changes from another copy of it. That undoes those changes.
    #[arg(long)]
    overwrite: bool,
    /// Create an empty database: after the loss of all its servers, or if the plan changed before the first installation.
    #[arg(long)]
    new_database: bool,
    /// Examine the machines, show what would restart, and change none.
    #[arg(long)]
    dry_run: bool,
}

struct Run<'a> {
    args: &'a ApplyArgs,
    plan: &'a Plan,
    /// In the order of installation.
    targets: Vec<Target<'a>>,
}

pub(crate) fn run(args: &ApplyArgs) -> anyhow::Result<()> {
    let _lock = lock(&args.out)?;
    let (plan, ssh) = (rewrite(&args.out)?, Ssh::new(&args.ssh)?);
    let mut run = Run::examine(args, &plan, &ssh)?;
    let certs = CertsFolder::new(args.out.join(CERTS));
    if args.dry_run {
        run.print_changes(&certs);
        return Ok(());
    }
    let replaces_authority = certs.is_replacing_lost_authority();
    if replaces_authority {
        run.trust_new_authority()?;
    }
    run.install_all()?;
    if replaces_authority {
        println!("\nAll machines have new certificates. Ending the trust in the lost authority.");
        certs.drop_lost_authority()?;
        rewrite(&args.out)?;
        run.install_all()?;
    }
    run.finish_change_of_servers()?;
    run.apply_cluster_file()?;
    run.print_result();
    Ok(())
}

fn lock(out: &Path) -> anyhow::Result<File> {
    let name = out.display();
    ensure!(
        out.join(super::plan::FILE).exists(),
        "{name} has no plan: name the cluster's folder with --out. For a new cluster, run `holdfast cluster init` \
         first. If the folder is lost, `holdfast cluster recover MACHINE` rebuilds it"
    );
    let folder = File::open(out).with_context(|| format!("can't open {name}"))?;
    // Some network file systems have no locks. Each machine has one of its own.
    if let Err(std::fs::TryLockError::WouldBlock) = folder.try_lock() {
        bail!("another `holdfast cluster apply` is using {name}");
    }
    Ok(folder)
}

impl<'a> Run<'a> {
    fn examine(args: &'a ApplyArgs, plan: &'a Plan, ssh: &'a Ssh) -> anyhow::Result<Self> {
        let removed = plan.removed_servers();
        let is_known =
            |name: &String| plan.has_machine(name) || removed.iter().any(|it| it.name == *name);
        if let Some(name) = args.skip.iter().find(|it| !is_known(it)) {
            bail!("--skip: the plan has no machine named {name}");
        }
        let history = plan_copy::read_history(&args.out)?;
        let examine = |machine| Target::examine(machine, plan, &history, ssh, args);
        let is_wanted = |machine: &&Machine| !args.skip.contains(&machine.name);
        let targets = plan.machines.iter().filter(is_wanted).map(examine);
        let mut targets = targets
            .collect::<anyhow::Result<Vec<_>>>()
            .context("nothing was changed")?;
        ensure!(!targets.is_empty(), "--skip leaves no machine");
        for machine in removed.into_iter().filter(is_wanted) {
            if !targets
                .iter()
                .any(|it| it.check.leaving.contains(&machine.name))
            {
                continue;
            }
            match examine(machine) {
                Ok(target) => targets.extend(Some(target).filter(Target::is_installed)),
                Err(error) => println!(
                    "Leaving out the removed server {}. If it is dead, keep it off. Cause: {}",
                    machine.name,
                    error.root_cause()
                ),
            }
        }
        ensure!(
            args.new_database
                || plan.server_changes.revision == 0
                || targets.iter().any(Target::is_installed),
            "no machine is installed, so there is no database to join: add --new-database"
        );
        // Machines that are down or have missed a change come first, because the others may have to wait for them.
        // After a takeover, the surviving database server must know the new ones before they know it.
        targets.sort_by_key(|it| {
            let is_up = it.is_running() || it.machine.is_witness();
            (is_up, it.revision, !it.machine.database)
        });
        Ok(Self {
            args,
            plan,
            targets,
        })
    }

    fn print_changes(&self, certs: &CertsFolder) {
        for target in &self.targets {
            println!("{}: {}", target.machine.name, target.change());
        }
        if certs.is_replacing_lost_authority() {
            println!("All machines get certificates from a new authority.");
        }
        if self.must_apply_cluster_file() {
            println!("The cluster file is applied.");
        }
        println!("\nNo machine was changed (--dry-run).");
    }

    /// No machine may get a new certificate before all trust its authority.
    fn trust_new_authority(&self) -> anyhow::Result<()> {
        for name in &self.args.skip {
            ensure!(
                !self.is_online(name),
                "{name} is serving, and the new authority would cut it off: make it reachable by ssh, or stop it. \
                 Nothing was changed"
            );
        }
        println!(
            "The authority's key is lost. Adding a new authority to those that the machines trust."
        );
        for target in self
            .targets
            .iter()
            .filter(|it| it.is_installed() && it.is_node(self.plan))
        {
            target.install(&self.args.out, &["--trust"])?;
        }
        std::thread::sleep(CERTIFICATE_RELOAD);
        Ok(())
    }

    fn install_all(&mut self) -> anyhow::Result<()> {
        let (count, began) = (self.targets.len(), Instant::now());
        let options: &[&str] = if self.args.new_database {
            &["--new-database"]
        } else {
            &[]
        };
        for at in 0..count {
            let target = &self.targets[at];
            let left = time_left(began.elapsed(), at as u64, (count - at) as u64);
            let left = left.map(|it| format!(" (about {} left)", duration(it.as_secs())));
            let (name, change) = (&target.machine.name, target.change());
            println!(
                "\n[{}/{count}] {name}: {change}{}",
                at + 1,
                left.unwrap_or_default()
            );
            self.wait_until_it_may_stop(target, target.restarts_holdfast())?;
            let target = &mut self.targets[at];
            target.install_package()?;
            target.install(&self.args.out, options)?;
            target.note_installed(self.plan, &self.args.out)?;
        }
        Ok(())
    }

    fn finish_change_of_servers(&mut self) -> anyhow::Result<()> {
        for at in 0..self.targets.len() {
            let target = &self.targets[at];
            let (name, leaving) = (&target.machine.name, target.check.leaving.join(", "));
            if leaving.is_empty() || !self.plan.has_machine(name) {
                continue;
            }
            println!(
                "\n{name}: dropping the former database servers ({leaving}) from its settings"
            );
            self.wait_until_it_may_stop(target, true)?;
            target.install(&self.args.out, &["--finish"])?;
            self.targets[at].check = Check::default();
        }
        Ok(())
    }

    /// Only after a change of the plan: otherwise it would undo what was set by `holdfast admin`. An empty database
    /// beside used drives waits for a restore.
    fn must_apply_cluster_file(&self) -> bool {
        let has_data = self
            .targets
            .iter()
            .any(|it| it.installation.has_used_drives);
        self.args.out.join(UNAPPLIED).exists() && !(self.args.new_database && has_data)
    }

    /// Each region adds its own nodes, and the first region adds the other regions.
    fn apply_cluster_file(&self) -> anyhow::Result<()> {
        if !self.must_apply_cluster_file() {
            return Ok(());
        }
        let mut regions = self.plan.regions();
        regions.sort_by_key(|it| **it != self.plan.region);
        let appliers = Vec::from_iter(regions.iter().filter_map(|it| self.nodes_in(it).next()));
        for (at, target) in appliers.iter().enumerate() {
            println!("\n{}: applying the cluster file", target.machine.name);
            self.wait_for(target, &["admin", "node", "list"])?;
            let mut action = vec!["admin", "apply", "/etc/holdfast/cluster.toml"];
            if at + 1 < regions.len() || !self.args.skip.is_empty() {
                action.push("--partial");
            }
            ensure!(
                target.host.perform(&action, std::io::empty())?,
                "all machines are installed, but the cluster file is not applied. Fix the cause above, then run this \
                 command again"
            );
        }
        for target in regions.iter().flat_map(|it| self.nodes_in(it)) {
            self.wait_for(target, &["admin", "ready", "--writes"])?;
        }
        if self.args.skip.is_empty() {
            durable::remove_if_exists(&self.args.out.join(UNAPPLIED))?;
        }
        Ok(())
    }

    fn nodes_in(&self, region: &Region) -> impl Iterator<Item = &Target<'a>> {
        let nodes = self.targets.iter().filter(|it| it.is_node(self.plan));
        nodes.filter(move |it| it.machine.region == *region)
    }

    fn wait_for(&self, target: &Target<'_>, action: &[&str]) -> anyhow::Result<()> {
        let obstacle = || {
            Ok(target
                .host
                .query(action, &[])
                .err()
                .map(|it| it.to_string()))
        };
        match self.wait(obstacle)? {
            None => Ok(()),
            Some(cause) => bail!(
                "{} does not serve: {cause}. Read `journalctl -u 'holdfast*'` there, then run this command again",
                target.machine.name
            ),
        }
    }

    /// Waits until there is no obstacle. Returns the last one if the time runs out.
    fn wait(
        &self,
        mut obstacle: impl FnMut() -> anyhow::Result<Option<String>>,
    ) -> anyhow::Result<Option<String>> {
        let (began, mut next_report) = (Instant::now(), Duration::ZERO);
        while let Some(cause) = obstacle()? {
            if began.elapsed().as_secs() >= self.args.timeout {
                return Ok(Some(cause));
            }
            if began.elapsed() >= next_report {
                println!("waiting: {cause}");
                next_report = began.elapsed() + REPORT_EVERY;
            }
            std::thread::sleep(POLL);
        }
        Ok(None)
    }

    fn print_result(&self) {
        println!();
        for target in &self.targets {
            if let Some(folder) = &target.installation.leftover {
                let (host, remove) = (
                    &target.host.destination,
                    format!("rm -r {}", shell_word(folder)),
                );
                println!(
                    "warning: {folder} on {} has keys of the cluster, and is no longer needed: ssh {host} {}",
                    target.machine.name,
                    shell_word(&remove)
                );
            }
        }
        let skipped = Vec::from_iter(
            self.args
                .skip
                .iter()
                .filter(|it| self.plan.has_machine(it))
                .map(String::as_str),
        );
        match skipped[..] {
            [] => println!("All machines have the plan and release {VERSION}."),
            _ => println!(
                "All machines but {} have the plan and release {VERSION}. Apply again when they are back.",
                skipped.join(", ")
            ),
        }
    }
}

/// Processes load changed certificates within five seconds.
const CERTIFICATE_RELOAD: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_secs(20);
