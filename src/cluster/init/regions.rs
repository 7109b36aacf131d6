//! The regions in the plan of `cluster init`: which combinations of machines are valid, and the
//! layout (erasure code or number of copies) of each region.
//!
//! A *witness* is a machine at a third site that runs only the database.

use std::collections::BTreeMap;
use std::str::FromStr;

use anyhow::{bail, ensure};
use holdfast_types::{FailureDomain, Layout, Region};
use serde::{Deserialize, Serialize};

use super::layout::Topology;
use super::machine::{DEFAULT_ZONE, Machine, region_name};
use super::plan::Plan;
use crate::config::layout_text;

/// The value of `--layout`: `[REGION=]LAYOUT`.
#[derive(Debug, Clone)]
pub(super) struct LayoutArg {
    region: Option<Region>,
    layout: Layout,
}

impl FromStr for LayoutArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (region, layout) = match text.split_once('=') {
            Some((region, layout)) => (Some(region_name(region)?), layout),
            None => (None, text),
        };
        let layout = layout.parse::<Layout>().map_err(|it| it.to_string())?;
        Ok(Self { region, layout })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct RegionLayout(#[serde(with = "layout_text")] Layout);

impl Plan {
    pub(super) fn layout_in(&self, region: &Region) -> Layout {
        let region_layout = self.region_layouts.get(region.as_str());
        region_layout.map_or(self.layout, |it| it.0)
    }

    /// Checks the region that an option names.
    pub(super) fn check_region(&self, option: &str, region: &Region) -> anyhow::Result<()> {
        let names: Vec<_> = self.regions().into_iter().map(Region::as_str).collect();
        ensure!(
            names.contains(&region.as_str()),
            "{option}: no machine is in the region {region}. The regions are: {}",
            names.join(", ")
        );
        Ok(())
    }
}

/// The machines of each region, in the order in which the regions were named.
pub(super) fn group(machines: &[Machine]) -> Vec<Vec<Machine>> {
    let mut groups: Vec<Vec<Machine>> = Vec::new();
    for machine in machines.iter().filter(|it| !it.is_witness()) {
        match groups.iter_mut().find(|it| it[0].region == machine.region) {
            Some(group) => group.push(machine.clone()),
            None => groups.push(vec![machine.clone()]),
        }
    }
    groups
}

pub(super) fn check(machines: &[Machine]) -> anyhow::Result<()> {
    let groups = group(machines);
    let witnesses: Vec<_> = machines.iter().filter(|it| it.is_witness()).collect();
    match witnesses[..] {
        [one, other, ..] => bail!(
            "{} and {} are both witnesses, and a cluster has one at most. To replace one, add --remove {0}",
            one.name,
            other.name
        ),
        [one] if groups.len() < 2 => bail!(
            "the witness {} needs two regions to decide between: add machines with `,region=NAME`, or remove it",
            one.name
        ),
        _ => {}
    }
    for group in &groups {
        ensure!(
            group.len() >= 3,
            "the region {} needs three machines to keep writing while one is down, and has only {}",
            group[0].region,
            group
                .iter()
                .map(|it| it.name.as_str())
                .collect::<Vec<_>>()
                .join(" and ")
        );
        let (zoneless, zoned): (Vec<_>, Vec<_>) =
            group.iter().partition(|it| it.zone == DEFAULT_ZONE);
        if let (Some(zoneless), Some(zoned)) = (zoneless.first(), zoned.first()) {
            bail!(
                "{} has a zone and {} has none: give a zone to every machine of a region or to none",
                zoned.name,
                zoneless.name
            );
        }
    }
    Ok(())
}

/// Returns the layout of the first region, and the layouts of the other regions that differ from
/// it. A region keeps its saved layout unless `args` gives it a new one.
pub(super) fn layouts(
    machines: &[Machine],
    protect: FailureDomain,
    saved: Option<&Plan>,
    args: &[LayoutArg],
) -> anyhow::Result<(Layout, BTreeMap<String, RegionLayout>)> {
    let groups = group(machines);
    for region in args.iter().filter_map(|it| it.region.as_ref()) {
        let is_known = groups.iter().any(|it| it[0].region == *region);
        ensure!(is_known, "--layout: no machine is in the region {region}");
    }
    let mut all = Vec::new();
    for group in &groups {
        let (region, topology) = (&group[0].region, Topology::new(group, protect));
        let protects_zones = protect == FailureDomain::Zone;
        ensure!(
            !protects_zones || topology.zones() >= 3,
            "--protect zone needs three zones in {region}: add machines with `,zone=NAME`, or use --protect node"
        );
        let given_for = |region| args.iter().rfind(|it| it.region.as_ref() == region);
        let given = given_for(Some(region)).or(given_for(None));
        let saved_plan = saved.filter(|it| it.regions().contains(&region));
        let layout = given
            .map(|it| it.layout)
            .or(saved_plan.map(|it| it.layout_in(region)));
        let layout = layout.unwrap_or_else(|| topology.propose());
        ensure!(
            topology.fits(layout),
            "the machines of {region} can't store the layout {layout} so that it survives the loss of one {}. \
             Use {}",
            if protects_zones { "zone" } else { "of them" },
            layout_option(groups.len(), region, topology.propose())
        );
        all.push((region.to_string(), RegionLayout(layout)));
    }
    let first = all[0].1;
    Ok((
        first.0,
        all.into_iter().filter(|it| it.1 != first).collect(),
    ))
}

/// The option that gives `layout` to `region` alone.
pub(super) fn layout_option(region_count: usize, region: &Region, layout: Layout) -> String {
    match region_count {
        1 => format!("--layout {layout}"),
        _ => format!("--layout {region}={layout}"),
    }
}
