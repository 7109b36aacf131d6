//! Findings about the disks of the database machines.
//!
//! Each database machine runs a monitor script, which reports low space to every PostgreSQL server.
//! So the report stays available if the machine's own PostgreSQL stops. See
//! `packaging/database/holdfast_database/disk.py`.

use std::collections::BTreeMap;

use holdfast_admin_api::findings::Severity::Warning;
use holdfast_admin_api::findings::{Code, Finding};
use holdfast_admin_api::units::bytes;
use holdfast_metadata::DatabaseProbe;

use super::server_subject;
use crate::findings::facts::Facts;

/// Free space below which a disk counts as full, as in `disk.py`.
const FULL_MIB: u64 = 256;

struct Disk {
    free_mib: u64,
    total_mib: u64,
}

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let disks = facts.database.iter().flat_map(low_disks);
    disks.map(|(name, disk)| finding(name, &disk)).collect()
}

pub(crate) fn count_full(probe: &DatabaseProbe) -> usize {
    low_disks(probe)
        .values()
        .filter(|it| it.free_mib < FULL_MIB)
        .count()
}

/// Returns the disks that are low on space, by the machine's name.
fn low_disks(probe: &DatabaseProbe) -> BTreeMap<&str, Disk> {
    let reports = probe.servers.iter().flat_map(|it| &it.monitor_report);
    reports
        .flat_map(|it| it.split(' '))
        .filter_map(parse)
        .collect()
}

fn parse(word: &str) -> Option<(&str, Disk)> {
    let mut fields = word.strip_prefix("holdfast-disk=")?.splitn(3, '/');
    let disk = Disk {
        free_mib: fields.next()?.parse().ok()?,
        total_mib: fields.next()?.parse().ok()?,
    };
    Some((fields.next()?, disk))
}

fn finding(name: &str, disk: &Disk) -> Finding {
    let state = if disk.free_mib < FULL_MIB {
        "full"
    } else {
        "nearly full"
    };
    let (free, total) = (bytes(disk.free_mib << 20), bytes(disk.total_mib << 20));
    let finding = Finding::new(
        Warning,
        Code::DatabaseSpaceLow,
        format!("the database's disk on {name} is {state}: {free} of {total} free"),
        "A database server fails on a full disk. Writes then stop, unless two other servers have space.",
        format!(
            "Free space on {name}, or enlarge the disk: with cluster init, it is the one that holds \
             /var/lib/holdfast-database. Delete nothing in the database's folder. Its services recover by themselves."
        ),
    );
    finding.about(server_subject(name, None))
}
