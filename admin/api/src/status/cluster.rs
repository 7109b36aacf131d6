//! The status of regions, nodes, processes and the database.
//!
//! The *journal* is a continuous backup of the metadata on the drives. A *drill* rehearses the
//! recovery of the metadata from it.

use serde::{Deserialize, Serialize};

use super::DriveCount;
use crate::findings::RegionState;

/// A region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RegionStatus {
    /// Its name.
    pub name: String,
    /// The state of its drives.
    pub state: RegionState,
    /// Whether an operator has declared it down.
    pub declared_down: bool,
    /// With several regions: its blobs with missing or unreachable fragments; `null` if none was found.
    pub at_risk: Option<u64>,
    /// Its drives.
    pub drive_count: DriveCount,
}

/// A storage node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeStatus {
    /// Its name.
    pub name: String,
    /// Its region; `null` if it is offline and has no drives.
    pub region: Option<String>,
    /// Its zone; `null` if it is offline and has no drives.
    pub zone: Option<String>,
    /// Whether it responds.
    pub online: bool,
    /// Why it is offline; empty if it is online.
    pub reason: String,
    /// Its version; `null` if it is offline.
    pub version: Option<String>,
    /// The number of its drives.
    pub drives: u64,
}

/// A gateway or worker. One that stopped cleanly or was restarted is not listed; one that died is listed for a day.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProcessStatus {
    /// Its process id and host.
    pub name: String,
    /// `gateway`, `worker` or both.
    pub roles: Vec<String>,
    /// Its region.
    pub region: String,
    /// Its version.
    pub version: String,
    /// The URL of its admin listener.
    pub address: String,
    /// Whether it has sent a heartbeat in the last 20 seconds.
    pub online: bool,
    /// The age of its last heartbeat.
    pub last_seen_seconds: u64,
}

/// A PostgreSQL server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DatabaseStatus {
    /// Its name in `[metadata] servers`, or else its address.
    pub name: String,
    /// Its region in `[metadata] servers`.
    pub region: Option<String>,
    /// Its role now.
    pub role: DatabaseRole,
    /// For a standby: the bytes of the leader's log that it has not replayed; `null` if unknown.
    pub lag_bytes: Option<u64>,
    /// For the leader: the names of the standbys that are connected to it.
    pub standbys: Vec<String>,
    /// Why it is offline; empty if it is online.
    pub reason: String,
    /// Its role is `offline` only because a new connection failed, as with a wrong password. It may be running and in use.
    pub connection_failed: bool,
}

/// The role of a PostgreSQL server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum DatabaseRole {
    /// It accepts writes.
    Leader,
    /// It receives the leader's log.
    Standby,
    /// A standby that receives no log.
    Disconnected,
    /// It does not respond.
    Offline,
}

impl std::fmt::Display for DatabaseRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// The drills of one region. A drill replays the journal on its drives, and compares the result with the database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DrillView {
    /// The region.
    pub region: String,
    /// When a drill last passed.
    pub passed_ms: Option<u64>,
    /// The rows and tables that it covered, in words.
    pub covered: Option<String>,
    /// When the drills last reached the end of the database. A large one takes several.
    pub completed_ms: Option<u64>,
    /// The cause, if the last drill failed.
    pub failure: Option<String>,
}

/// How much of the database one region's drives can rebuild.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RecoveryPointView {
    /// The region.
    pub region: String,
    /// The age of the oldest change that they lack, or 0. `null` if they can't rebuild the database.
    pub age_ms: Option<u64>,
}
