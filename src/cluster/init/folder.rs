//! Writes the folder of each machine for `cluster init`: its configuration, certificates and
//! install scripts.
//!
//! Below that folder, a file has the path that `install.sh` gives it on the machine. The *cluster
//! file* lists the nodes, regions and policies for `holdfast admin apply`. `edge` has the settings
//! by which clients reach the cluster: HTTPS and the shared S3 address.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use holdfast_types::{FailureDomain, shell_word};
use sha2::{Digest, Sha256};

use super::database::{MAX_CONNECTIONS, MEMBERSHIP, servers_setting};
use super::edge;
use super::machine::Machine;
use super::plan::Plan;
use super::plan_copy::{self, PlanCopy};
use super::secrets::Secrets;
use crate::admin::certs::folder::{PRIVATE, create_private_folder, has_content, write_if_changed};

const INSTALL: &str = "install.sh";
const CLUSTER_FILE: &str = "etc/holdfast/cluster.toml";

/// The files of one machine, by relative path.
#[derive(Default)]
pub(super) struct Files(BTreeMap<String, String>);

impl Files {
    pub(super) fn add(&mut self, path: &str, text: &str) {
        self.0.insert(path.to_owned(), text.to_owned());
    }

    /// Writes the files, and returns whether the machine must be reinstalled.
    ///
    /// Changes to three files don't count. The cluster file is applied from one machine only. The
    /// copy of the plan is not a setting. A change of [`MEMBERSHIP`] (the list of database servers)
    /// also shows in other files, unless it only adds a node.
    fn write(&self, folder: &Path) -> anyhow::Result<bool> {
        let mut is_changed = false;
        for (path, text) in &self.0 {
            let file = folder.join(path);
            is_changed |= ![CLUSTER_FILE, MEMBERSHIP, plan_copy::PLAN_COPY_PATH]
                .contains(&path.as_str())
                && !has_content(&file, text)?;
            create_private_folder(file.parent().unwrap_or(folder))?;
            write_if_changed(&file, text, if path == INSTALL { 0o700 } else { PRIVATE })?;
        }
        Ok(is_changed)
    }
}

pub(super) fn folder_of(out: &Path, machine: &Machine) -> PathBuf {
    out.join("machines").join(&machine.name)
}

/// Writes all folders and `root-key.env`, and returns the machines that must be installed.
pub(super) fn write_all<'a>(
    out: &Path,
    plan: &'a Plan,
    secrets: &Secrets,
) -> anyhow::Result<Vec<&'a Machine>> {
    let (mut changed, copy) = (Vec::new(), PlanCopy::record(out, plan, secrets)?);
    for machine in plan.machines.iter().chain(plan.removed_servers()) {
        let mut files = files(out, plan, machine, secrets)?;
        if plan.has_machine(&machine.name) {
            files.add(plan_copy::PLAN_COPY_PATH, &copy.text_for(machine)?);
        }
        if files.write(&folder_of(out, machine))? {
            changed.push(machine);
        }
    }
    write_if_changed(
        &out.join("root-key.env"),
        &client_variables(out, plan, secrets),
        PRIVATE,
    )?;
    Ok(changed)
}

fn files(out: &Path, plan: &Plan, machine: &Machine, secrets: &Secrets) -> anyhow::Result<Files> {
    let mut files = Files::default();
    files.add(INSTALL, include_str!("templates/install.sh"));
    files.add(
        "install-database.sh",
        include_str!("templates/install-database.sh"),
    );
    edge::add_files(out, plan, machine, &mut files)?;
    files.add("machine.sh", &install_variables(plan, machine, secrets)?);
    files.add(
        "install-servers.sh",
        include_str!("templates/install-servers.sh"),
    );
    if let Some(database) = &secrets.database {
        database.add_files(plan, machine, &mut files);
    }
    if !plan.nodes().contains(&machine) {
        return Ok(files);
    }
    files.add("etc/holdfast/holdfast.toml", &configuration(plan, machine));
    files.add("etc/holdfast/environment", &secrets.environment);
    files.add(CLUSTER_FILE, &cluster_file(plan));
    let certs = secrets.certs.add_machine(&machine.name)?;
    super::peers::write_revision(&certs)?;
    let unreadable = |path: &Path| format!("can't read {}", path.display());
    for entry in fs::read_dir(&certs).with_context(|| unreadable(&certs))? {
        let entry = entry?;
        let text = fs::read_to_string(entry.path()).with_context(|| unreadable(&entry.path()))?;
        files.add(
            &format!("etc/holdfast/peers/{}", entry.file_name().display()),
            &text,
        );
    }
    Ok(files)
}

fn configuration(plan: &Plan, machine: &Machine) -> String {
    let Machine {
        name,
        zone,
        address,
        ..
    } = machine;
    let (region, host) = (&machine.region, machine.host());
    let wait = match *region == plan.region {
        true => "",
        false => "wait_for_region = true\n",
    };
    let servers = servers_setting(plan);
    let all_addresses = if machine.address.is_ipv4() {
        "0.0.0.0"
    } else {
        "[::]"
    };
    let drives = toml::Value::from(machine.drives.clone());
    let shared_disk = if plan.shared_disk {
        "shared_disk = true\n"
    } else {
        ""
    };
    let edge = plan.edge.settings(&machine.region);
    let connections = connections(plan);
    format!(
        r#"# Written by `holdfast cluster init`. You may edit it on the machine: install.sh keeps your changes.

[cluster]
region = "{region}"
{wait}data = "/var/lib/holdfast"

# The URL is in /etc/holdfast/environment.
[metadata]
{servers}connections = {connections}

[gateway]
listen = "{all_addresses}:9000"
{edge}
[admin]
listen = "{host}:9001"
# With its own address, `holdfast admin status` on this machine has findings even while the database is down.
metrics_networks = ["{address}"]

[storage_node]
node = "{name}"
zone = "{zone}"
listen = "{host}:9100"
drives = {drives}
{shared_disk}
[peers]
certs = "/etc/holdfast/peers"
"#
    )
}

/// Returns the size of each machine's connection pool, such that all pools fit within the
/// database's connection limit. The size is halved when necessary instead of being fitted exactly,
/// because each change of it restarts every machine.
fn connections(plan: &Plan) -> usize {
    // With several sites, a process has a second pool for reads in its own region. Each pool counts
    // with two extra connections, and 20 are left for Patroni and the operator.
    let pools = plan.nodes().len() * (1 + usize::from(plan.has_database_sites()));
    let fits = |pool: &usize| (pool + 2) * pools + 20 <= MAX_CONNECTIONS;
    match plan.database_machines().is_empty() {
        // The user's own database server often has PostgreSQL's default limit of 100 connections.
        true => 16,
        false => [32, 16, 8].into_iter().find(fits).unwrap_or(4),
    }
}

/// Returns a digest that differs between two plans if `holdfast admin apply` has changes to make.
pub(super) fn cluster_digest(plan: &Plan) -> String {
    let drives = plan
        .nodes()
        .into_iter()
        .map(|it| it.drives.join("\n") + "\0");
    let text = cluster_file(plan) + &drives.collect::<String>();
    hex::encode(&Sha256::digest(text)[..8])
}

fn cluster_file(plan: &Plan) -> String {
    let mut text = "# For `holdfast admin apply`. Written by `holdfast cluster init`.\n".to_owned();
    let regions = plan.regions();
    let has_regions = regions != [&plan.region];
    for region in regions.iter().filter(|_| has_regions) {
        let _infallible = write!(text, "\n[[region]]\nname = \"{region}\"\n");
    }
    for machine in plan.nodes() {
        let (name, host, zone) = (&machine.name, machine.host(), &machine.zone);
        let _infallible = write!(
            text,
            "\n[[node]]\nname = \"{name}\"\naddress = \"{host}:9100\"\nzone = \"{zone}\"\n"
        );
        if has_regions {
            let _infallible = writeln!(text, "region = \"{}\"", machine.region);
        }
    }
    let layout = plan.layout;
    let copies = regions.iter().map(|region| match plan.layout_in(region) {
        region_layout if region_layout == layout => region.to_string(),
        region_layout => format!("{region}={region_layout}"),
    });
    let copies = match regions.len() {
        1 => String::new(),
        _ => format!(
            "region_copies = {}\n",
            toml::Value::from(copies.collect::<Vec<_>>())
        ),
    };
    let protect = match plan.protect {
        FailureDomain::Zone => "zone",
        FailureDomain::Node | FailureDomain::Drive => "node",
    };
    format!(
        "{text}\n[[policy]]\nname = \"default\"\nlayout = \"{layout}\"\nprotect = \"{protect}\"\n{copies}"
    )
}

fn install_variables(plan: &Plan, machine: &Machine, secrets: &Secrets) -> anyhow::Result<String> {
    let etcd_url = |machine: &Machine, port: u16| format!("https://{}:{port}", machine.host());
    let others = plan
        .database_machines()
        .into_iter()
        .filter(|it| *it != machine);
    let others: Vec<_> = others.map(|it| etcd_url(it, 2379)).collect();
    let variables = [
        ("cluster_id", plan.id.to_string()),
        ("name", machine.name.clone()),
        ("address", machine.address.to_string()),
        ("runs_holdfast", plan.nodes().contains(&machine).to_string()),
        ("is_server", machine.database.to_string()),
        (
            "database_revision",
            plan.server_changes.revision.to_string(),
        ),
        ("shared_disk", plan.shared_disk.to_string()),
        (
            "has_new_authority",
            secrets.certs.is_replacing_lost_authority().to_string(),
        ),
        ("etcd_client_url", etcd_url(machine, 2379)),
        ("etcd_peer_url", etcd_url(machine, 2380)),
        ("etcd_other_urls", others.join(",")),
    ];
    let lines = variables.map(|(name, value)| format!("{name}={}\n", shell_word(&value)));
    let server = |it: &Machine| format!("{} {} {}", it.name, it.host(), it.region);
    let former = plan.server_changes.former.iter();
    let former = former.map(|it| format!("{} {}", server(&it.machine), it.shared_site));
    let lists: [(&str, Vec<String>); 4] = [
        ("master_key_ids", secrets.master_key_ids()?),
        ("drives", machine.drives.clone()),
        (
            "planned_servers",
            plan.database_machines().into_iter().map(server).collect(),
        ),
        ("former_servers", former.collect()),
    ];
    let lists = lists.map(|(name, items)| {
        let words: Vec<_> = items.iter().map(|it| shell_word(it)).collect();
        format!("{name}=({})\n", words.join(" "))
    });
    Ok(format!(
        "# Read by install.sh.\n{}{}",
        lines.concat(),
        lists.concat()
    ))
}

fn client_variables(out: &Path, plan: &Plan, secrets: &Secrets) -> String {
    let endpoint = edge::endpoint(plan);
    let access_key = secrets.variable("HOLDFAST_ACCESS_KEY");
    let secret_key = secrets.variable("HOLDFAST_SECRET_KEY");
    let variables = [
        ("AWS_ACCESS_KEY_ID", access_key.as_str()),
        ("AWS_SECRET_ACCESS_KEY", secret_key.as_str()),
        ("AWS_DEFAULT_REGION", plan.region.as_str()),
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
    ];
    let authority = edge::authority_file(out, plan);
    let trust = authority
        .iter()
        .flat_map(|file| ["AWS_CA_BUNDLE", "HOLDFAST_CA_FILE"].map(|name| (name, file.as_str())));
    let line = |(name, value)| format!("export {name}={}\n", shell_word(value));
    variables.into_iter().chain(trust).map(line).collect()
}
