//! `holdfast cluster apply`: updates the machines to the state of the folder and to this command's
//! release.
//!
//! The *folder* is the output of `cluster init`: the cluster's plan, its keys, and the files of
//! each machine. The *cluster file* is the list of nodes, regions and policies for `holdfast admin
//! apply`. This command first examines all machines, and changes none if one is unreachable or has
//! a newer plan. It then updates one machine at a time. Each step is derived from the machines and
//! the folder, so after any failure the same command resumes. `install.sh` does the work on each
//! machine.

mod database_secrets;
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

use self::target::{Target, VERSION};
use super::folder::cluster_digest;
use super::machine::Machine;
use super::plan::Plan;
use super::secrets::CERTS;
use super::ssh::{Ssh, SshArgs};
use super::{UNAPPLIED_MARKER, plan_copy, rewrite};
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
    /// Replace the passwords and certificates of PostgreSQL, Patroni and etcd. Each machine restarts Holdfast twice.
    #[arg(long, conflicts_with = "new_database")]
    replace_database_secrets: bool,
    /// Examine the machines, show what would restart, and change none.
    #[arg(long)]
    dry_run: bool,
}

struct Run<'a> {
    args: &'a ApplyArgs,
    plan: &'a Plan,
    /// The machines, in the order of installation.
    targets: Vec<Target<'a>>,
}

pub(crate) fn run(args: &ApplyArgs) -> anyhow::Result<()> {
    let _lock = lock(&args.out)?;
    let (plan, ssh) = (rewrite(&args.out)?, Ssh::new(&args.ssh)?);
    let mut run = Run::examine(args, &plan, &ssh)?;
    run.check_removals()?;
    run.check_replacement()?;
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
        say!("\nAll machines have new certificates. Ending the trust in the lost authority.");
        certs.drop_lost_authority()?;
        rewrite(&args.out)?;
        run.install_all()?;
    }
    run.finish_server_change()?;
    if run.must_apply_cluster_file() {
        run.apply_cluster_file()?;
    }
    if !run.awaits_restore() {
        run.replace_database_secrets()?;
        run.record_applied()?;
    }
    run.report()
}

fn lock(out: &Path) -> anyhow::Result<File> {
    let name = out.display();
    ensure!(
        out.join(super::plan::FILE).exists(),
        "{name} has no plan: name the cluster's folder with --out. For a new cluster, run `holdfast cluster init` \
         first. If the folder is lost, `holdfast cluster recover MACHINE` rebuilds it"
    );
    let folder = File::open(out).with_context(|| format!("can't open {name}"))?;
    // Continue if locking fails, because some network file systems don't support it. Each machine
    // also has its own lock.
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
                .any(|it| it.check.leaving_servers.contains(&machine.name))
            {
                continue;
            }
            match examine(machine) {
                Ok(target) => targets.extend(Some(target).filter(Target::is_installed)),
                Err(error) => say!(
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
        // Order of installation. A machine that the last run broke comes first: if the change is
        // still faulty, the run stops there and breaks no other machine. Next come machines that
        // are down or have missed a change, because the other machines are not allowed to restart
        // while these are missing. Database servers come before other machines, because after a
        // manual failover the surviving server must learn of the new servers before they learn of
        // it.
        targets.sort_by_key(|it| {
            let is_up = it.is_running() || it.machine.is_witness();
            (
                !it.installation.is_broken,
                is_up,
                it.revision,
                !it.machine.database,
            )
        });
        Ok(Self {
            args,
            plan,
            targets,
        })
    }

    fn print_changes(&self, certs: &CertsFolder) {
        for target in &self.targets {
            say!("{}: {}", target.machine.name, target.change());
        }
        if certs.is_replacing_lost_authority() {
            say!("All machines get certificates from a new authority.");
        }
        if self.must_apply_cluster_file() {
            say!("The cluster file is applied.");
        }
        if self.args.replace_database_secrets {
            say!(
                "The database gets new passwords and certificates, with restarts of Holdfast and etcd on one machine at a time."
            );
        }
        say!("\nNo machine was changed (--dry-run).");
    }

    /// Makes all machines trust the new authority, which must happen before any gets a new
    /// certificate.
    fn trust_new_authority(&self) -> anyhow::Result<()> {
        let is_target = |name: &String| self.targets.iter().any(|it| it.machine.name == *name);
        if let Some(name) = self.online_nodes().iter().find(|it| !is_target(it)) {
            bail!(
                "the node {name} is skipped or not in the plan, and the new authority would cut it off while it serves: \
                 include it, or stop it. Nothing was changed"
            );
        }
        say!(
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
        for index in 0..count {
            let target = &self.targets[index];
            let left = time_left(began.elapsed(), index as u64, (count - index) as u64);
            let left = left.map(|it| format!(" (about {} left)", duration(it.as_secs())));
            let (name, change) = (&target.machine.name, target.change());
            say!(
                "\n[{}/{count}] {name}: {change}{}",
                index + 1,
                left.unwrap_or_default()
            );
            self.wait_until_safe_to_stop(target, target.restarts_holdfast())?;
            self.targets[index].install_package()?;
            // Don't wait for a broken machine, because the folder may contain its fix.
            if !self.targets[index].installation.is_broken {
                self.wait_until_serving(&self.targets[index])?;
            }
            self.install_folder(index, options)?;
        }
        Ok(())
    }

    fn install_folder(&mut self, index: usize, options: &[&str]) -> anyhow::Result<()> {
        self.targets[index].install(&self.args.out, options)?;
        self.wait_until_serving(&self.targets[index])?;
        self.targets[index].record_installed(self.plan, &self.args.out)
    }

    fn wait_until_serving(&self, target: &Target<'_>) -> anyhow::Result<()> {
        if self.args.force || self.args.new_database {
            return Ok(());
        }
        let name = &target.machine.name;
        let served = self.wait_for(target, &["serves_again"]);
        served.with_context(|| {
            format!(
                "{name} served before its change, so no other machine is changed without --force"
            )
        })
    }

    fn finish_server_change(&mut self) -> anyhow::Result<()> {
        for index in 0..self.targets.len() {
            let target = &self.targets[index];
            let (name, leaving_servers) = (
                &target.machine.name,
                target.check.leaving_servers.join(", "),
            );
            if leaving_servers.is_empty() || !self.plan.has_machine(name) {
                continue;
            }
            say!(
                "\n{name}: dropping the former database servers ({leaving_servers}) from its settings"
            );
            self.wait_until_safe_to_stop(target, true)?;
            self.install_folder(index, &["--finish"])?;
        }
        Ok(())
    }

    /// Returns whether the database is new although the drives hold data, so the metadata must be
    /// restored first.
    fn awaits_restore(&self) -> bool {
        self.args.new_database
            && self
                .targets
                .iter()
                .any(|it| it.installation.has_used_drives)
    }

    /// Returns whether the plan has changed since the cluster file was last applied. Applying it
    /// again otherwise would undo changes made with `holdfast admin`. The machines record the last
    /// applied plan. If none has a record, a marker file in the folder decides.
    fn must_apply_cluster_file(&self) -> bool {
        let records = Vec::from_iter(
            self.targets
                .iter()
                .filter_map(|it| it.installation.applied_digest.as_ref()),
        );
        let has_changed = match records[..] {
            [] => self.args.out.join(UNAPPLIED_MARKER).exists(),
            _ => records.iter().any(|it| **it != cluster_digest(self.plan)),
        };
        has_changed && !self.awaits_restore()
    }

    /// Applies the cluster file from one node of each region. Each region adds its own nodes, and
    /// the first region also adds the other regions.
    fn apply_cluster_file(&self) -> anyhow::Result<()> {
        // Invalidate the record of the earlier plan first, in case this run stops halfway.
        for target in self.targets.iter().filter(|it| it.is_node(self.plan)) {
            target.host.query(&["note_applied", "partly"], &[])?;
        }
        let mut regions = self.plan.regions();
        regions.sort_by_key(|it| **it != self.plan.region);
        let appliers = Vec::from_iter(regions.iter().filter_map(|it| self.nodes_in(it).next()));
        for (index, target) in appliers.iter().enumerate() {
            say!("\n{}: applying the cluster file", target.machine.name);
            self.wait_for(target, &["admin", "node", "list"])?;
            let mut action = vec!["admin", "apply", "/etc/holdfast/cluster.toml"];
            if index + 1 < regions.len() || !self.skipped_machines().is_empty() {
                action.push("--partial");
            }
            ensure!(
                target.host.perform(&action, std::io::empty())?,
                "all machines are installed, but the cluster file is not applied. Fix the cause above, then run this \
                 command again"
            );
        }
        for target in regions.iter().flat_map(|it| self.nodes_in(it)) {
            self.wait_for(target, &["ready", "--writes"])?;
        }
        Ok(())
    }

    /// Checks that all machines serve, and records the plan as applied. The plan is not recorded
    /// while a machine is skipped or has unmerged files (local edits that conflict with the plan),
    /// because that machine may still need the cluster file.
    fn record_applied(&self) -> anyhow::Result<()> {
        let is_complete = self.skipped_machines().is_empty()
            && self
                .targets
                .iter()
                .all(|it| it.check.unmerged_files.is_empty());
        for target in self.targets.iter().filter(|it| it.is_node(self.plan)) {
            self.wait_for(target, &["ready"])?;
            if is_complete {
                target
                    .host
                    .query(&["note_applied", &cluster_digest(self.plan)], &[])?;
            }
        }
        if is_complete {
            durable::remove_if_exists(&self.args.out.join(UNAPPLIED_MARKER))?;
        }
        Ok(())
    }

    fn skipped_machines(&self) -> Vec<&str> {
        let names = self.args.skip.iter().map(String::as_str);
        names.filter(|it| self.plan.has_machine(it)).collect()
    }

    fn nodes_in(&self, region: &Region) -> impl Iterator<Item = &Target<'a>> {
        let nodes = self.targets.iter().filter(|it| it.is_node(self.plan));
        nodes.filter(move |it| it.machine.region == *region)
    }

    fn wait_for(&self, target: &Target<'_>, action: &[&str]) -> anyhow::Result<()> {
        let describe = |error| format!("{} does not serve: {error}", target.machine.name);
        match self.wait(|| Ok(target.host.query(action, &[]).err().map(describe)))? {
            None => Ok(()),
            Some(cause) => bail!(
                "{cause}. Read `journalctl -u 'holdfast*'` there, fix the cause, and run this command again"
            ),
        }
    }

    /// Polls until `obstacle` returns `None` instead of a reason to keep waiting. Returns the last
    /// reason on timeout.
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
                say!("waiting: {cause}");
                next_report = began.elapsed() + REPORT_EVERY;
            }
            std::thread::sleep(POLL);
        }
        Ok(None)
    }

    fn report(&self) -> anyhow::Result<()> {
        say!("");
        for target in &self.targets {
            if let Some(folder) = &target.installation.leftover_folder {
                let (host, remove) = (
                    &target.host.destination,
                    format!("rm -r {}", shell_word(folder)),
                );
                say!(
                    "warning: {folder} on {} has keys of the cluster, and is no longer needed: ssh {host} {}",
                    target.machine.name,
                    shell_word(&remove)
                );
            }
        }
        let mut unmerged_files = Vec::new();
        for target in &self.targets {
            let files = target.check.unmerged_files.iter();
            unmerged_files.extend(files.map(|it| format!("{}:{it}", target.machine.name)));
        }
        ensure!(
            unmerged_files.is_empty(),
            "files that were edited on the machines lack changes of the plan, which are in {}. Merge each into the \
             file beside it, delete it, restart its service when the node may stop, and run this command again",
            unmerged_files.join(", ")
        );
        match self.skipped_machines().join(", ").as_str() {
            "" => say!("All machines have the plan and release {VERSION}."),
            skipped_machines => say!(
                "All machines but {skipped_machines} have the plan and release {VERSION}. Apply again later without --skip."
            ),
        }
        Ok(())
    }
}

/// Processes load changed certificates within five seconds.
const CERTIFICATE_RELOAD: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_secs(2);
const REPORT_EVERY: Duration = Duration::from_secs(20);
