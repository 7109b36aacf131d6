//! What `cluster init` prints: the proposal, and the commands to run next.

use std::path::Path;

use comfy_table::{Table, presets};
use holdfast_types::{Layout, SizeRule, shell_word};

use super::folder::folder_of;
use super::layout::{Failure, Topology};
use super::machine::Machine;
use super::plan::Plan;
use super::{regions, sites};

pub(super) fn proposal(plan: &Plan, saved: Option<&Plan>) -> String {
    let mut parts = vec![machines(plan)];
    match &regions::group(&plan.machines)[..] {
        [only] => parts.push(region(plan, only)),
        several => parts.extend(several_regions(plan, several)),
    }
    if plan.database_machines().is_empty() {
        parts.push(
            "The table assumes that your database stays available. It holds the only index of all objects:\n\
             replicate it and back it up."
                .to_owned(),
        );
    }
    if plan.shared_disk {
        parts.push(
            "Warning: with --shared-disk, one disk failure can take several drives at once."
                .to_owned(),
        );
    }
    parts.extend(
        saved
            .into_iter()
            .flat_map(|saved| removal_notes(plan, saved)),
    );
    parts.extend(saved.and_then(|saved| sites::server_changes(plan, saved)));
    parts.join("\n\n") + "\n"
}

fn region(plan: &Plan, machines: &[Machine]) -> String {
    let (region, topology) = (&machines[0].region, Topology::new(machines, plan.protect));
    let layout = plan.layout_in(region);
    let option = |layout| regions::layout_option(plan.regions().len(), region, layout);
    let mut parts = vec![
        cost_text(layout, &topology),
        failures(plan, layout, &topology),
    ];
    parts.extend(layout_advice(layout, &topology, option));
    parts.extend(unequal_machines_warning(layout, machines));
    parts.join("\n\n")
}

fn several_regions(plan: &Plan, groups: &[Vec<Machine>]) -> Vec<String> {
    let texts: Vec<_> = groups
        .iter()
        .map(|it| (it[0].region.as_str(), region(plan, it)))
        .collect();
    let alike = texts.chunk_by(|one, other| one.1 == other.1).map(|alike| {
        let names: Vec<_> = alike.iter().map(|it| it.0).collect();
        format!(
            "In {}, before an object is copied:\n{}",
            names.join(" and in "),
            alike[0].1
        )
    });
    let total = plan
        .regions()
        .into_iter()
        .map(|it| overhead(plan.layout_in(it)))
        .sum();
    let copies = format!(
        "Each object is copied to every region after it is acknowledged, so 1 TB takes {} TB in all.",
        rounded(total)
    );
    alike.chain([copies, sites::failures(plan)]).collect()
}

fn overhead(layout: Layout) -> f64 {
    f64::from(layout.width()) / f64::from(layout.k())
}

fn machines(plan: &Plan) -> String {
    let has_sites = plan.regions().len() > 1;
    let rows = plan.machines.iter().map(|it| {
        let runs = match it.database {
            true if it.is_witness() => "PostgreSQL, Patroni, etcd",
            true => "Holdfast, PostgreSQL, Patroni, etcd",
            false => "Holdfast",
        };
        let drives = it.drives.len().to_string();
        let mut row = vec![
            it.name.clone(),
            it.address.to_string(),
            it.zone.clone(),
            drives,
            runs.to_owned(),
        ];
        if has_sites {
            row.insert(2, it.region.to_string());
        }
        row
    });
    let mut header = vec!["MACHINE", "ADDRESS", "ZONE", "DRIVES", "RUNS"];
    if has_sites {
        header.insert(2, "SITE");
    }
    table(&header, rows)
}

fn cost_text(layout: Layout, topology: &Topology<'_>) -> String {
    let small = SizeRule::new(layout).layout_for(1).width();
    let shape = match layout {
        Layout::Copies { n } => format!("{n} copies of each object"),
        Layout::Erasure { k, m, .. } => {
            format!(
                "{k} data and {m} parity fragments, or {small} copies of an object up to 64 KiB"
            )
        }
    };
    format!(
        "Layout {layout}: {shape}.\n\
         1 TB of objects takes {} TB. The {} drives hold {} TB of objects if each has 1 TB.",
        rounded(overhead(layout)),
        topology.drives(),
        rounded(topology.capacity_in_drives(layout))
    )
}

pub(super) fn rounded(number: f64) -> f64 {
    (number * 100.0).round() / 100.0
}

fn failures(plan: &Plan, layout: Layout, topology: &Topology<'_>) -> String {
    let mut failures = vec![
        ("one drive", Failure::Drive),
        ("two drives", Failure::TwoDrives),
        ("one machine", Failure::Machine),
        ("one machine and another drive", Failure::MachineAndDrive),
        ("two machines", Failure::TwoMachines),
    ];
    if topology.zones() > 1 {
        failures.push(("one zone", Failure::Zone));
        failures.push(("one zone and another drive", Failure::ZoneAndDrive));
    }
    let rows = failures.into_iter().map(|(name, failure)| {
        let effect = topology.effect(layout, failure);
        let has_database =
            !sites::needs_takeover(plan) || matches!(failure, Failure::Drive | Failure::TwoDrives);
        let service = |continues| {
            if continues && has_database {
                "continue"
            } else {
                "may stop"
            }
        };
        let is_zone = matches!(failure, Failure::Zone | Failure::ZoneAndDrive);
        let data = match effect.reads {
            true if is_zone && !topology.protects_zones() => "recent writes may be lost",
            true => "nothing is lost",
            false => "data may be lost",
        };
        let row = [name, service(effect.reads), service(effect.writes), data];
        row.map(str::to_owned).to_vec()
    });
    let (unit, advice) = match topology.zones() {
        ..3 => ("machine", ""),
        _ if topology.protects_zones() => ("zone", ""),
        _ => (
            "machine",
            " With --protect zone, every acknowledged write survives the loss of a zone.",
        ),
    };
    format!(
        "{}\nA write survives the loss of one {unit} as soon as it is acknowledged. The other rows hold once all\n\
         its fragments are written.{advice}",
        table(
            &["IF THIS FAILS", "READS", "WRITES", "IF IT NEVER RETURNS"],
            rows
        )
    )
}

/// Suggests a better layout than one that the user gave, or that was chosen before the cluster
/// grew.
fn layout_advice(
    layout: Layout,
    topology: &Topology<'_>,
    option: impl Fn(Layout) -> String,
) -> Option<String> {
    let proposed = topology.propose();
    let option = option(proposed);
    let effect = topology.effect(layout, Failure::Machine);
    let capacity = topology.capacity_in_drives(proposed);
    if !(effect.reads && effect.writes) {
        Some(format!(
            "Warning: with the layout {layout}, writes may stop when one machine is down. With {option} they continue."
        ))
    } else if capacity > topology.capacity_in_drives(layout) {
        Some(format!(
            "With {option}, these drives would hold {} TB.",
            rounded(capacity)
        ))
    } else {
        None
    }
}

/// Warns if the machines have unequal numbers of drives, and there are no more machines than an
/// object has fragments. Then even the smallest machine stores a fragment of every object.
fn unequal_machines_warning(layout: Layout, machines: &[Machine]) -> Option<String> {
    let smallest = machines.iter().min_by_key(|it| it.drives.len())?;
    let is_larger = |it: &Machine| it.drives.len() > smallest.drives.len();
    let has_few_machines = machines.len() <= usize::from(layout.width());
    (has_few_machines && machines.iter().any(is_larger)).then(|| {
        format!(
            "The table holds while all machines have free space, and {} has the fewest drives. Once it is full, the\n\
             loss of one machine may stop writes, and the loss of another drive may then lose data.",
            smallest.name
        )
    })
}

fn removal_notes(plan: &Plan, saved: &Plan) -> Vec<String> {
    let mut notes = Vec::new();
    for old in saved.nodes() {
        let name = &old.name;
        if !plan.regions().contains(&&old.region) {
            notes.push(format!(
                "The region {0} is no longer in the plan. Keep it running until `holdfast admin region plan {0}`\n\
                 shows no loss. Then follow \"A region that is gone for good\" in regions.md.",
                old.region
            ));
            notes.dedup();
            continue;
        }
        let Some(new) = plan.machines.iter().find(|it| it.name == *name) else {
            notes.push(format!(
                "{name} is no longer in the plan. Keep it running until `holdfast admin node drain {name}` has\n\
                 emptied it and `holdfast admin node remove {name}` has succeeded."
            ));
            continue;
        };
        for drive in old.drives.iter().filter(|it| !new.drives.contains(it)) {
            notes.push(format!(
                "Warning: {name} no longer has the drive {drive}. If it is in use, drain and remove it with\n\
                 `holdfast admin drive` before you install {name} again."
            ));
        }
    }
    notes
}

pub(super) fn next_steps(
    out: &Path,
    plan: &Plan,
    saved: Option<&Plan>,
    changed: &[&Machine],
) -> String {
    let leaving = saved.map_or(Vec::new(), |it| sites::leaving(plan, it));
    let mut changed = changed.to_vec();
    changed
        .retain(|it| plan.has_machine(&it.name) || leaving.iter().any(|old| old.name == it.name));
    let mut text = format!(
        "\nWrote {}. It holds all keys of the cluster: back it up and keep it private.\n",
        out.display()
    );
    if changed.iter().any(|it| it.database) {
        text.push_str(
            "install.sh gets PostgreSQL and etcd with apt, and Patroni 4 from PyPI (Debian 12's is too old).\n",
        );
    }
    let folder = match out == Path::new("holdfast-cluster") {
        true => String::new(),
        false => format!(" --out {}", shell_word(&out.to_string_lossy())),
    };
    text.push_str(&format!(
        "\nWith the Holdfast package in the current folder, run:\n  holdfast cluster apply{folder}\n"
    ));
    text.push_str(match changed[..] {
        [] => "\nNo machine's settings changed. If you changed the layout or --protect, this does the same by hand:\n",
        _ => "\nOr do the same by hand, with the package installed on the machines:\n",
    });
    let appliers = appliers(plan, &changed);
    let unchanged = appliers.iter().filter(|it| !changed.contains(it));
    for machine in changed.iter().chain(unchanged) {
        let folder = shell_word(&folder_of(out, machine).to_string_lossy());
        let (name, host, address) = (&machine.name, shell_word(&machine.host()), machine.address);
        text.push_str(&format!(
            "  scp -r {folder} {host}: && ssh -t {address} sudo {name}/install.sh\n"
        ));
    }
    // Print the `--finish` step for any former database server, not only for the servers that this
    // run removes. A server that an earlier run removed may not have left the database yet.
    let changes = &plan.server_changes;
    let servers_change = saved.is_some_and(|it| it.server_changes.revision != changes.revision);
    let must_finish = servers_change && !changes.former.is_empty();
    for machine in plan.machines.iter().filter(|_| must_finish) {
        let (address, name) = (machine.address, &machine.name);
        text.push_str(&format!(
            "  ssh -t {address} sudo {name}/install.sh --finish\n"
        ));
    }
    for (index, machine) in appliers.iter().enumerate() {
        let partial = if index + 1 < appliers.len() {
            " --partial"
        } else {
            ""
        };
        text.push_str(&format!(
            "  ssh -t {} sudo holdfast admin apply /etc/holdfast/cluster.toml{partial}\n",
            machine.address
        ));
    }
    if servers_change {
        text.push_str("If no machine of the cluster is installed yet, give `cluster apply` or each first install.sh the option --new-database.\n");
    } else if saved.is_some() {
        text.push_str(
            "By hand, first run the commands that earlier runs printed, if you have not yet.\n",
        );
    }
    for machine in leaving.iter().filter(|it| !plan.has_machine(&it.name)) {
        text.push_str(&format!(
            "If {} is dead, skip its command and keep it off.\n",
            machine.name
        ));
    }
    text.push_str(&format!(
        "\nEvery machine with drives serves S3 on port 9000. The root key is in {}.\n",
        out.join("root-key.env").display()
    ));
    text
}

/// Returns the machines on which to run `holdfast admin apply`: one in each region that changed.
/// The first region always has one, because it adds the other regions.
fn appliers<'a>(plan: &'a Plan, changed: &[&Machine]) -> Vec<&'a Machine> {
    let mut regions = plan.regions();
    regions.sort_by_key(|it| **it != plan.region);
    let machine_in = |(index, region)| {
        let nodes = plan.nodes_in(region);
        let installed = nodes.iter().find(|it| changed.contains(it));
        installed.or(nodes.first().filter(|_| index == 0)).copied()
    };
    regions
        .into_iter()
        .enumerate()
        .filter_map(machine_in)
        .collect()
}

pub(super) fn table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header.to_vec()).add_rows(rows);
    table.trim_fmt()
}
