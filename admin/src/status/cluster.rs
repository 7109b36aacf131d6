//! The parts of a cluster in `GET /admin/v1/status`: regions, nodes, processes and database servers.
//!
//! Each gateway and worker has a row in the metadata, which its heartbeat updates. [`Facts`] is the
//! snapshot of those rows and of the other state that the status shows.

pub(crate) mod successors;

use holdfast_admin_api::findings::RegionState;
use holdfast_admin_api::status::DriveCount;
use holdfast_admin_api::status::cluster::{
    DatabaseRole, DatabaseStatus, ProcessStatus, RegionStatus,
};
use holdfast_metadata::cluster::{ClusterProcess, ProcessHeartbeat, ProcessRole};
use holdfast_metadata::{DatabaseProbe, ServerProbe, ServerState};
use holdfast_types::{DriveState, Region};

use self::successors::{replaces, without_replaced};
use crate::findings::facts::Facts;

/// A process that has sent no heartbeat for this long has missed at least three.
pub(super) const HEARTBEAT_LIMIT_MS: u64 = 20_000;

impl Facts {
    pub(crate) fn region_statuses(&self) -> Vec<RegionStatus> {
        let status = |region: &Region| RegionStatus {
            name: region.to_string(),
            state: RegionState::of(region, &self.drives),
            declared_down: self.declared_down_ms(region).is_some(),
            drive_count: self.drive_count(region),
            at_risk: self
                .availability()
                .and_then(|it| it.at_risk.get(region).copied()),
        };
        self.regions().into_iter().map(status).collect()
    }

    fn drive_count(&self, region: &Region) -> DriveCount {
        let drives = || self.drives.iter().filter(|it| it.region == *region);
        DriveCount {
            total: drives().count() as u64,
            online: drives().filter(|it| it.state == DriveState::Online).count() as u64,
        }
    }

    /// Returns one entry per process. A process with two roles has two rows, which are merged.
    pub(crate) fn process_statuses(&self) -> Vec<ProcessStatus> {
        let rows = self.heartbeats();
        let mut all: Vec<ProcessStatus> = Vec::new();
        for row in without_replaced(rows) {
            let status_of_row = process_status(row, &self.first_region);
            let same = all.iter_mut().find(|it| {
                (&it.name, &it.address, it.online)
                    == (
                        &status_of_row.name,
                        &status_of_row.address,
                        status_of_row.online,
                    )
            });
            match same {
                Some(same) => {
                    same.roles.extend(status_of_row.roles);
                    same.roles.sort();
                }
                None => all.push(status_of_row),
            }
        }
        all.sort_by(|a, b| {
            (&a.region, &a.roles, &a.address).cmp(&(&b.region, &b.roles, &b.address))
        });
        all
    }

    /// Returns the last heartbeats of the running processes, one for each role.
    pub(crate) fn online_processes(&self) -> Vec<&ClusterProcess> {
        let rows = || self.heartbeats().iter();
        rows()
            .filter(|row| row.seen_ms_ago <= HEARTBEAT_LIMIT_MS)
            .filter(|row| !rows().any(|new| replaces(new, row)))
            .map(|row| &row.process)
            .collect()
    }

    pub(crate) fn database_statuses(&self) -> Vec<DatabaseStatus> {
        self.database.iter().flat_map(server_statuses).collect()
    }
}

pub(crate) fn server_statuses(probe: &DatabaseProbe) -> Vec<DatabaseStatus> {
    let servers = probe.servers.iter();
    servers.map(|it| database_status(it, probe)).collect()
}

fn process_status(row: &ProcessHeartbeat, first_region: &Region) -> ProcessStatus {
    let process = &row.process;
    let role = match process.role {
        ProcessRole::Gateway => "gateway",
        ProcessRole::Worker => "worker",
    };
    ProcessStatus {
        name: process.name.clone(),
        roles: vec![role.to_owned()],
        region: process.region.as_ref().unwrap_or(first_region).to_string(),
        version: process.version.clone(),
        address: process.admin_address.clone(),
        online: row.seen_ms_ago <= HEARTBEAT_LIMIT_MS,
        last_seen_seconds: row.seen_ms_ago / 1000,
    }
}

pub(crate) fn database_status(server: &ServerProbe, probe: &DatabaseProbe) -> DatabaseStatus {
    let leader = probe.servers.iter().find_map(|it| match &it.state {
        ServerState::Leader {
            position, standbys, ..
        } => Some((*position, standbys)),
        _ => None,
    });
    let mut status = DatabaseStatus {
        name: server.name.clone(),
        region: server.region.as_ref().map(Region::to_string),
        role: DatabaseRole::Standby,
        lag_bytes: None,
        standbys: Vec::new(),
        reason: String::new(),
        connection_failed: false,
    };
    match &server.state {
        ServerState::Leader { standbys, .. } => {
            status.role = DatabaseRole::Leader;
            status.standbys.clone_from(standbys);
        }
        ServerState::Standby {
            position,
            is_streaming,
        } => {
            let positions = leader.and_then(|it| it.0).zip(*position);
            status.lag_bytes = positions.map(|(leader, standby)| leader.saturating_sub(standby));
            if !is_streaming {
                status.role = DatabaseRole::Disconnected;
            }
        }
        ServerState::Unreachable(reason) => {
            // This process need not reach a standby that is not in its database URL. Such a standby
            // counts as online if it is connected to the leader.
            let mut connected = leader.into_iter().flat_map(|it| it.1);
            if server.is_in_url || !connected.any(|it| it.eq_ignore_ascii_case(&server.name)) {
                status.role = DatabaseRole::Offline;
                status.reason.clone_from(reason);
                status.connection_failed = server.failure.is_some();
            }
        }
    }
    status
}
