//! Drives with their locations and states, and the placement of a blob on them.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::id::{BlobId, DriveId, FragmentId, FragmentIndex, Generation, InvalidId, Region};
use crate::layout::Layout;
use crate::pool::DriveClass;

/// The observed state of a drive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum DriveState {
    /// Accepts reads and writes.
    Online,
    /// Healthy, but being emptied at an operator's request. Accepts reads and deletes, but no new
    /// fragments.
    Draining,
    /// Accepts only reads, because it is full or a write or sync failed. Its data counts as
    /// durable.
    ReadOnly,
    /// A call to the disk has been hanging for a long time. The drive is not read or written until
    /// the call returns.
    NotResponding,
    /// Untrusted: reads fail, or the identity file is foreign, too new or unreadable.
    Faulty,
    /// The drive's folder or identity file does not exist.
    Missing,
}

impl DriveState {
    /// All states, the healthiest first.
    pub const ALL: [Self; 6] = [
        Self::Online,
        Self::Draining,
        Self::ReadOnly,
        Self::NotResponding,
        Self::Faulty,
        Self::Missing,
    ];

    /// Returns whether fragments can be read in this state.
    pub const fn readable(self) -> bool {
        matches!(self, Self::Online | Self::Draining | Self::ReadOnly)
    }

    /// Returns whether the drive is healthy, even if it is draining. Its reports of present and
    /// missing fragments can then be trusted.
    pub const fn is_online_or_draining(self) -> bool {
        matches!(self, Self::Online | Self::Draining)
    }

    /// Returns the state's name as shown to users and in APIs.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Online => "online",
            Self::Draining => "draining",
            Self::ReadOnly => "read-only",
            Self::NotResponding => "not-responding",
            Self::Faulty => "faulty",
            Self::Missing => "missing",
        }
    }
}

impl fmt::Display for DriveState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for DriveState {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        Self::ALL
            .into_iter()
            .find(|state| state.as_str() == text)
            .ok_or_else(|| InvalidId {
                what: "drive state",
                text: text.to_owned(),
            })
    }
}

/// Fragment bytes transferred between this process and the drives of one zone since the process
/// started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ZoneTraffic {
    /// The zone of this process, if one is configured.
    pub own_zone: Option<String>,
    /// The zone of the drives.
    pub node_zone: String,
    /// Bytes read from that zone.
    pub read_bytes: u64,
    /// Bytes written to that zone.
    pub written_bytes: u64,
}

/// One drive as placement sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drive {
    /// The drive's id.
    pub id: DriveId,
    /// The drive's region.
    pub region: Region,
    /// The drive's zone.
    pub zone: String,
    /// The drive's node.
    pub node: String,
    /// Its class. The metadata decides it: a storage node reports `default` for all its drives.
    #[serde(default, skip_serializing_if = "DriveClass::is_default")]
    pub class: DriveClass,
    /// The drive's state.
    pub state: DriveState,
    /// The reason for the state, for an operator. Empty for an online drive, unless it is damaged
    /// or low on inodes.
    pub reason: String,
    /// The drive's path on its node. For display only, never used to find a fragment.
    pub path: String,
    /// Bytes that its file system can hold.
    pub capacity_bytes: u64,
    /// Bytes that are free now, including the reserve.
    pub free_bytes: u64,
    /// The space that writes must leave free, in bytes. 0 if the drive's node runs a release that
    /// does not report it.
    #[serde(default)]
    pub reserve_bytes: u64,
}

impl Drive {
    /// Prefix of the `reason` of a drive that is read-only because it is full.
    pub const FULL: &str = "full: ";
    /// Prefix of the `reason` of a damaged drive. This is not a separate state, so that older
    /// releases can parse it.
    pub const DAMAGED: &str = "damaged: ";
    /// The reason of a drive that is full because it can't create files. It begins with [`Drive::FULL`].
    pub const NO_INODES: &str = "full: its file system has no inodes left";
    /// Prefix of the `reason` of an online drive whose file system has few inodes left.
    pub const LOW_INODES: &str = "low on inodes: ";

    /// The free bytes above the reserve.
    pub const fn usable_bytes(&self) -> u64 {
        self.free_bytes.saturating_sub(self.reserve_bytes)
    }

    /// Returns whether the drive works but has lost many fragments, so that new ones should go to
    /// other drives.
    pub fn is_damaged(&self) -> bool {
        self.state == DriveState::Online && self.reason.starts_with(Self::DAMAGED)
    }

    /// Returns whether the drive refuses writes because it has no free space.
    pub fn is_full(&self) -> bool {
        self.state == DriveState::ReadOnly && self.reason.starts_with(Self::FULL)
    }
}

/// A set of drives that may fail together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureDomain {
    /// One drive.
    Drive,
    /// All drives of a node.
    Node,
    /// All drives of a zone.
    Zone,
}

/// All drives that are known, in any state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Topology {
    /// The drives, in the order of their ids.
    pub drives: Vec<Drive>,
}

impl Topology {
    /// The drive with this id.
    pub fn drive(&self, id: DriveId) -> Option<&Drive> {
        self.drives.iter().find(|drive| drive.id == id)
    }
}

/// Which drives hold a blob's fragments in one region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The region.
    pub region: Region,
    /// The generation. A decode uses fragments of one generation only.
    pub generation: Generation,
    /// The layout of the fragments. All placements of a blob decode to the same bytes.
    pub layout: Layout,
    /// The drive of each of the `layout.width()` fragments. `None` means that the fragment was not
    /// written and awaits repair.
    pub drives: Vec<Option<DriveId>>,
}

impl Placement {
    /// The identity of fragment `index` of `blob` in this placement.
    pub fn fragment_id(&self, blob: BlobId, index: FragmentIndex) -> FragmentId {
        FragmentId {
            blob,
            region: self.region.clone(),
            generation: self.generation,
            index,
        }
    }
}
