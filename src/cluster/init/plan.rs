//! The plan of a cluster: its machines, drives, regions and layouts.
//!
//! Each run of `cluster init` reads `plan.toml`, applies its arguments, validates the result and
//! saves it. A *witness* is a machine at a third site that runs only the database.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use holdfast_admin_api::DEFAULT_REGION;
use holdfast_types::{FailureDomain, Layout, Region};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::edge::Edge;
use super::machine::{DEFAULT_ZONE, Machine, MachineArg, checked_name, drive_folder};
use super::regions::{self, RegionLayout};
use super::servers::{self, ServerChanges};
use super::{InitArgs, secrets};
use crate::admin::certs::folder::{PRIVATE, read, write_if_changed};
use crate::config::layout_text;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    /// The cluster's id, which lets a machine reject the folder of another cluster.
    pub(super) id: Uuid,
    /// The region in which the cluster is created. Clients of every region may use its name as the
    /// signing region.
    pub(super) region: Region,
    /// The preferred region for the database's leader, from `--leader`.
    pub(super) leader: Option<Region>,
    #[serde(with = "layout_text")]
    pub(super) layout: Layout,
    #[serde(default = "default_protection")]
    pub(super) protect: FailureDomain,
    pub(super) shared_disk: bool,
    #[serde(default, skip_serializing_if = "Edge::is_unused")]
    pub(super) edge: Edge,
    /// The layouts of the regions that don't use `layout`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) region_layouts: BTreeMap<String, RegionLayout>,
    #[serde(default)]
    pub(super) server_changes: ServerChanges,
    #[serde(rename = "machine")]
    pub(super) machines: Vec<Machine>,
}

impl Plan {
    /// Reads the saved plan. Returns `None` if `out` is unused and can hold a new cluster.
    pub(super) fn read(out: &Path) -> anyhow::Result<Option<Self>> {
        let file = out.join(FILE);
        let Some(text) = read(&file)? else {
            secrets::check_unused(out)?;
            return Ok(None);
        };
        let plan = Self::parse(&text);
        plan.with_context(|| format!("{} is damaged: restore it from your backup", file.display()))
            .map(Some)
    }

    /// Parses a plan. In plans from earlier releases machines have no region, so they get the
    /// plan's.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let mut plan: toml::Table = toml::from_str(text)?;
        let region = plan.get("region").context("it has no region")?.clone();
        let machines = plan.get_mut("machine").and_then(|it| it.as_array_mut());
        for machine in machines.into_iter().flatten() {
            if let Some(machine) = machine.as_table_mut() {
                machine.entry("region").or_insert_with(|| region.clone());
            }
        }
        Ok(plan.try_into()?)
    }

    pub(super) fn write(&self, out: &Path) -> anyhow::Result<()> {
        let text = format!("{HEADER}{}", toml::to_string(self)?);
        write_if_changed(&out.join(FILE), &text, PRIVATE)
    }

    pub(super) fn new(saved: Option<Self>, args: &InitArgs) -> anyhow::Result<Self> {
        let mut machines = saved.as_ref().map_or(Vec::new(), |it| it.machines.clone());
        for name in &args.remove {
            remove(&mut machines, name)?;
        }
        ensure!(
            args.drives.is_empty() || !args.machines.is_empty(),
            "--drive applies to the machines named in the same command: name them as NAME=IP"
        );
        let default_region = default_region(saved.as_ref(), args)?;
        let mut named = BTreeSet::new();
        for arg in &args.machines {
            ensure!(named.insert(&arg.name), "{} is named twice", arg.name);
            add_or_update(&mut machines, arg, &args.drives, default_region.as_ref())?;
        }
        check(&machines)?;
        let installs_database = saved.as_ref().map_or(args.database.is_none(), |it| {
            !it.database_machines().is_empty()
        });
        match installs_database {
            true => servers::choose(&mut machines, &args.machines)?,
            false => servers::check_no_database_roles(&args.machines)?,
        }
        ensure!(
            installs_database || args.leader.is_none(),
            "--leader has no effect on your own database: choose its leader with its own tools"
        );
        servers::check_forget_args(saved.as_ref(), args)?;
        let server_changes = saved
            .as_ref()
            .map(|it| ServerChanges::after(it, &machines, &args.forget));
        let protect = args.protect.or(saved.as_ref().map(|it| it.protect));
        let protect = protect.unwrap_or_else(default_protection);
        let (layout, region_layouts) =
            regions::layouts(&machines, protect, saved.as_ref(), &args.layout)?;
        let leader = saved.as_ref().and_then(|it| it.leader.clone());
        let leader = leader.filter(|leader| machines.iter().any(|it| it.region == *leader));
        let region = saved
            .as_ref()
            .map(|it| it.region.clone())
            .or(args.region.clone());
        let region = region.unwrap_or_else(|| regions::group(&machines)[0][0].region.clone());
        let plan = Self {
            id: saved.as_ref().map_or_else(Uuid::new_v4, |it| it.id),
            region,
            leader: args.leader.clone().or(leader),
            layout,
            protect,
            region_layouts,
            server_changes: server_changes.transpose()?.unwrap_or_default(),
            edge: Edge::default(),
            shared_disk: args.shared_disk || saved.is_some_and(|it| it.shared_disk),
            machines,
        };
        for (option, region) in [("--region", &args.region), ("--leader", &args.leader)] {
            region
                .iter()
                .try_for_each(|it| plan.check_region(option, it))?;
        }
        Ok(plan)
    }

    pub(super) fn has_machine(&self, name: &str) -> bool {
        self.machines.iter().any(|it| it.name == name)
    }

    /// The machines that run Holdfast: all but a witness.
    pub(super) fn nodes(&self) -> Vec<&Machine> {
        self.machines.iter().filter(|it| !it.is_witness()).collect()
    }

    pub(super) fn nodes_in(&self, region: &Region) -> Vec<&Machine> {
        let nodes = self.nodes().into_iter();
        nodes.filter(|it| it.region == *region).collect()
    }

    /// Returns the regions in the order in which they were named.
    pub(super) fn regions(&self) -> Vec<&Region> {
        let mut seen = BTreeSet::new();
        let all = self.nodes().into_iter().map(|it| &it.region);
        all.filter(|it| seen.insert(it.as_str())).collect()
    }

    /// Returns the machines that run the database. There are none with `--database`.
    pub(super) fn database_machines(&self) -> Vec<&Machine> {
        self.machines.iter().filter(|it| it.database).collect()
    }
}

const fn default_protection() -> FailureDomain {
    FailureDomain::Node
}

/// Returns the default region for a new machine, or `None` if the machine must name one.
fn default_region(saved: Option<&Plan>, args: &InitArgs) -> anyhow::Result<Option<Region>> {
    Ok(match (saved, &args.region) {
        (Some(saved), Some(region)) if saved.region != *region => bail!(
            "the first region is {} and can't change. To add a region, write its machines as \
             NAME=IP,region={region}. {START_OVER_HINT}",
            saved.region
        ),
        (_, Some(region)) => Some(region.clone()),
        (Some(saved), None) => match saved.regions()[..] {
            [only] => Some(only.clone()),
            _ => None,
        },
        (None, None) => Some(Region::parse(DEFAULT_REGION)?),
    })
}

fn remove(machines: &mut Vec<Machine>, name: &str) -> anyhow::Result<()> {
    let Some(index) = machines.iter().position(|it| it.name == name) else {
        bail!("the cluster has no machine named {name}");
    };
    machines.remove(index);
    Ok(())
}

fn add_or_update(
    machines: &mut Vec<Machine>,
    arg: &MachineArg,
    common_drives: &[String],
    default_region: Option<&Region>,
) -> anyhow::Result<()> {
    let is_witness = arg.is_witness()
        || machines
            .iter()
            .any(|it| it.name == arg.name && it.is_witness());
    let drives = match arg.drives.is_empty() && !is_witness {
        true => common_drives.to_vec(),
        false => arg.drives.clone(),
    };
    let name = &arg.name;
    let Some(existing) = machines.iter_mut().find(|it| it.name == *name) else {
        let Some(region) = arg.region.as_ref().or(default_region) else {
            bail!(
                "the cluster has several regions: write {name}={},region=NAME",
                arg.address
            );
        };
        machines.push(Machine {
            name: name.clone(),
            address: arg.address,
            region: region.clone(),
            zone: arg.zone.as_deref().unwrap_or(DEFAULT_ZONE).to_owned(),
            drives,
            database: false,
        });
        return Ok(());
    };
    let advice = format!("If {name} is not installed yet, add --remove {name} to plan it again");
    ensure!(
        existing.address == arg.address,
        "{name} has the address {}, which can't change. {advice}",
        existing.address
    );
    ensure!(
        arg.zone.as_ref().is_none_or(|zone| *zone == existing.zone),
        "{name} is in the zone {}, which can't change. {advice}",
        existing.zone
    );
    ensure!(
        arg.region.as_ref().is_none_or(|it| *it == existing.region),
        "{name} is at the site {}, which can't change or be renamed. {advice}",
        existing.region
    );
    if !drives.is_empty() {
        existing.drives = drives;
    }
    Ok(())
}

fn check(machines: &[Machine]) -> anyhow::Result<()> {
    match machines.len() {
        0 => bail!(
            "name the machines, such as: holdfast cluster init m1=10.0.0.1 m2=10.0.0.2 m3=10.0.0.3 \
             --drive /srv/disk1"
        ),
        1 => bail!(
            "a cluster needs three machines. On one machine, use `holdfast serve`; its store can move \
             into a cluster later. To add this machine to a cluster, name that cluster's folder with --out"
        ),
        2 => bail!(
            "a cluster needs three machines: a write must reach two of them, so with two, writes would \
             stop whenever one is down. Add a third machine (one drive is enough), or use `holdfast serve` on one"
        ),
        _ => {}
    }
    let (mut names, mut addresses) = (BTreeMap::new(), BTreeMap::new());
    for machine in machines {
        let name = &machine.name;
        check_machine(machine)?;
        if let Some(other) = names.insert(machine.slot_name(), name) {
            bail!(
                "the names {other} and {name} are too similar: they must differ in more than case, `-`, `_` and `.`"
            );
        }
        if let Some(other) = addresses.insert(machine.address, name) {
            bail!(
                "{other} and {name} have the same address, {}",
                machine.address
            );
        }
        // etcd and PostgreSQL accept a machine only from the address that it has in the plan.
        ensure!(
            machine.address.is_ipv4() == machines[0].address.is_ipv4(),
            "{} and {name} mix IPv4 and IPv6: give all machines addresses of one kind",
            machines[0].name
        );
    }
    regions::check(machines)
}

/// The saved plan may have been edited, so this repeats the checks of the command line.
fn check_machine(machine: &Machine) -> anyhow::Result<()> {
    let name = checked_name("machine", &machine.name).map_err(|it| anyhow!(it))?;
    checked_name("zone", &machine.zone).map_err(|it| anyhow!(it))?;
    if machine.is_witness() {
        ensure!(
            machine.drives.is_empty(),
            "{name} is a witness and stores no objects: omit its drives"
        );
        return Ok(());
    }
    ensure!(
        !machine.drives.is_empty(),
        "{name} has no drives: add --drive FOLDER for each mounted disk"
    );
    for (index, one) in machine.drives.iter().enumerate() {
        drive_folder(one).map_err(|it| anyhow!(it))?;
        for other in &machine.drives[..index] {
            ensure!(one != other, "{name} has the drive {one} twice");
            ensure!(
                !Path::new(one).starts_with(other) && !Path::new(other).starts_with(one),
                "the drives {other} and {one} of {name} overlap: one is inside the other"
            );
        }
    }
    Ok(())
}

pub(super) const FILE: &str = "plan.toml";
const HEADER: &str =
    "# Written by `holdfast cluster init`. Run that command again to change it.\n\n";
pub(super) const START_OVER_HINT: &str =
    "If no machine is installed yet, start over in a new folder with --out";
