//! Chooses the machines that run the database, and remembers those that ran it before.
//!
//! Patroni lets any one standby confirm a commit. With several sites, each site therefore has
//! exactly one server, so that the confirming standby is always at another site. Every acknowledged
//! commit is then stored at two sites. With three sites, etcd also keeps its majority if any one is
//! lost. A *witness* is a machine at such a third site that runs only the database.

use anyhow::{bail, ensure};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

use super::InitArgs;
use super::machine::{Machine, MachineArg};
use super::plan::Plan;

/// The minimum number of servers in a cluster with one site.
const SERVERS_IN_ONE_SITE: usize = 3;

/// How the set of database servers has changed since the first plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ServerChanges {
    /// The number of changes to the set. Once it is above 0, a server without data always joins the
    /// others, and never creates a new database.
    pub(super) revision: u32,
    /// The machines that used to run the database. They stay listed until the operator drops them
    /// with `--forget`, because `cluster init` contacts no machine and can't know whether they have
    /// left.
    pub(super) former: Vec<FormerServer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FormerServer {
    /// Whether the other servers were at the same site.
    pub(super) shared_site: bool,
    pub(super) machine: Machine,
}

impl ServerChanges {
    pub(super) fn after(
        saved: &Plan,
        machines: &[Machine],
        forgotten: &[String],
    ) -> anyhow::Result<Self> {
        let old = saved.database_machines();
        let new: Vec<_> = machines.iter().filter(|it| it.database).collect();
        let is_planned = |server: &Machine| new.iter().any(|it| it.name == server.name);
        let is_kept = |server: &Machine| !forgotten.contains(&server.name);
        for server in saved.all_servers().into_iter().filter(|it| is_kept(it)) {
            machines
                .iter()
                .try_for_each(|it| check_distinct(server, it))?;
        }
        let leaving: Vec<_> = old
            .iter()
            .filter(|it| !is_planned(it) || !is_kept(it))
            .collect();
        ensure!(
            !saved.has_database_sites() || leaving.len() < old.len(),
            "the leader needs one site whose database server stays: move the servers in two steps"
        );
        let mut changes = saved.server_changes.clone();
        changes.revision += u32::from(!leaving.is_empty() || old.len() != new.len());
        changes.former.retain(|it| !is_planned(&it.machine));
        changes
            .former
            .extend(leaving.into_iter().map(|it| FormerServer {
                shared_site: !saved.has_database_sites(),
                machine: Machine {
                    database: false,
                    ..(*it).clone()
                },
            }));
        changes.former.retain(|it| is_kept(&it.machine));
        Ok(changes)
    }
}

pub(super) fn check_forget_args(saved: Option<&Plan>, args: &InitArgs) -> anyhow::Result<()> {
    let servers = saved.map(Plan::all_servers).unwrap_or_default();
    for name in &args.forget {
        let Some(server) = servers.iter().find(|it| it.name == *name) else {
            bail!("--forget: the plan has no former database server named {name}");
        };
        ensure!(
            !server.database || args.remove.contains(name),
            "--forget: {name} is a planned database server. If it was never installed, add --remove {name}"
        );
    }
    Ok(())
}

/// Checks that `machine` either is `server` or shares neither its name nor its address. etcd
/// identifies a server by its address, and Patroni by its name.
fn check_distinct(server: &Machine, machine: &Machine) -> anyhow::Result<()> {
    let Machine {
        name,
        address,
        region,
        ..
    } = server;
    let is_same = (name, address, region) == (&machine.name, &machine.address, &machine.region);
    ensure!(
        is_same || (server.slot_name() != machine.slot_name() && *address != machine.address),
        "the database may still know {name} as its server at {address} in {region}: give {} all three of these, \
         or another name and address. If {name} was never installed, or has left and `install.sh --finish` has run \
         on all machines, add --forget {name}",
        machine.name
    );
    Ok(())
}

impl Plan {
    /// Whether `cluster init` installs the database at more than one site.
    pub(super) fn has_database_sites(&self) -> bool {
        self.regions().len() > 1 && !self.database_machines().is_empty()
    }

    /// The planned database servers, then the former ones.
    pub(super) fn all_servers(&self) -> Vec<&Machine> {
        let former = self.server_changes.former.iter().map(|it| &it.machine);
        self.database_machines().into_iter().chain(former).collect()
    }

    /// Returns the former database servers that were removed from the cluster. They still get their
    /// files, because they need one more installation to leave the database cleanly.
    pub(super) fn removed_servers(&self) -> Vec<&Machine> {
        let all = self.all_servers().into_iter();
        all.filter(|it| !self.has_machine(&it.name)).collect()
    }

    pub(super) fn leader_region(&self) -> &Region {
        self.leader.as_ref().unwrap_or_else(|| self.regions()[0])
    }

    /// Returns Patroni's `failover_priority`. Even a witness gets more than 0, because it may have
    /// the only surviving copy of a commit and must then be able to become the leader.
    pub(super) fn priority(&self, machine: &Machine) -> u8 {
        if machine.is_witness() || !machine.database {
            1
        } else if machine.region == *self.leader_region() {
            3
        } else {
            2
        }
    }
}

/// Decides which machines run the database. It follows `,database` and `,no-database` in `args`,
/// and otherwise changes as few machines as possible.
pub(super) fn choose(machines: &mut [Machine], args: &[MachineArg]) -> anyhow::Result<()> {
    let requested_role =
        |machine: &Machine| args.iter().find(|it| it.name == machine.name)?.database;
    for machine in machines.iter_mut() {
        machine.database = requested_role(machine).unwrap_or(machine.database);
    }
    let mut sites: Vec<_> = machines.iter().map(|it| it.region.clone()).collect();
    sites.sort();
    sites.dedup();
    if sites.len() == 1 {
        return fill_one_site(machines, |it| requested_role(it) != Some(false));
    }
    for site in sites {
        let mut at_site: Vec<_> = machines.iter_mut().filter(|it| it.region == site).collect();
        at_site.sort_by_key(|it| {
            (
                requested_role(it) != Some(true),
                !it.database,
                requested_role(it) == Some(false),
            )
        });
        let requested_count = at_site
            .iter()
            .filter(|it| requested_role(it) == Some(true))
            .count();
        ensure!(
            requested_count <= 1 && requested_role(at_site[0]) != Some(false),
            "{site} needs exactly one database server, so that each commit reaches another site: \
             add `,database` to one of its machines"
        );
        for (index, machine) in at_site.into_iter().enumerate() {
            machine.database = index == 0;
        }
    }
    Ok(())
}

/// Adds database servers until there are three, spread over as many zones as possible.
fn fill_one_site(
    machines: &mut [Machine],
    is_allowed: impl Fn(&Machine) -> bool,
) -> anyhow::Result<()> {
    while machines.iter().filter(|it| it.database).count() < SERVERS_IN_ONE_SITE {
        let servers_in = |zone: &str| {
            machines
                .iter()
                .filter(|it| it.database && it.zone == zone)
                .count()
        };
        let candidates = (0..machines.len())
            .filter(|&index| !machines[index].database && is_allowed(&machines[index]));
        let Some(index) = candidates.min_by_key(|&index| servers_in(&machines[index].zone)) else {
            bail!("one region needs three database servers: add a machine, or omit `,no-database`");
        };
        machines[index].database = true;
    }
    Ok(())
}

pub(super) fn check_no_database_roles(args: &[MachineArg]) -> anyhow::Result<()> {
    for arg in args {
        ensure!(
            !arg.is_witness() && arg.database != Some(true),
            "{} can't be a witness or a database server, because this cluster uses your own database",
            arg.name
        );
    }
    Ok(())
}
