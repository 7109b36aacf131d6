//! A machine of the cluster, and its notation on the command line: `NAME=IP[,OPTION]...`.
//!
//! A *witness* is a machine at a third site that runs only the database. It keeps etcd's majority
//! when one of two regions fails.

use std::net::IpAddr;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

use holdfast_net::peers::{Peer, PeerRole};
use holdfast_types::Region;
use serde::{Deserialize, Serialize};

/// The one zone that all machines share if none is given. Repair waits a day before it rebuilds the
/// data of an offline zone, so a zone for each machine would delay every repair.
pub(super) const DEFAULT_ZONE: &str = "default";

/// The site of a witness. No region may have this name.
pub(super) const WITNESS: &str = "witness";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) address: IpAddr,
    /// The machine's region, or [`WITNESS`] for a witness.
    pub(super) region: Region,
    pub(super) zone: String,
    pub(super) drives: Vec<String>,
    /// Whether the machine runs PostgreSQL, Patroni and etcd.
    pub(super) database: bool,
}

impl Machine {
    /// A witness runs only the database, at a site of its own.
    pub(super) fn is_witness(&self) -> bool {
        self.region.as_str() == WITNESS
    }

    /// The name of its replication slot, as Patroni derives it.
    pub(super) fn slot_name(&self) -> String {
        self.name.to_lowercase().replace(['-', '.'], "_")
    }

    /// Returns the address in the form used before `:PORT`.
    pub(super) fn host(&self) -> String {
        match self.address {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("[{address}]"),
        }
    }
}

/// One machine as given on the command line.
#[derive(Debug, Clone)]
pub(super) struct MachineArg {
    pub(super) name: String,
    pub(super) address: IpAddr,
    pub(super) region: Option<Region>,
    pub(super) zone: Option<String>,
    pub(super) drives: Vec<String>,
    pub(super) database: Option<bool>,
}

impl MachineArg {
    pub(super) fn is_witness(&self) -> bool {
        self.region
            .as_ref()
            .is_some_and(|it| it.as_str() == WITNESS)
    }

    fn set_region(&mut self, region: Region) -> Result<(), String> {
        match self.region.replace(region) {
            None => Ok(()),
            Some(_) => {
                Err("a machine is in one region, or is a witness at a site of its own".to_owned())
            }
        }
    }
}

impl FromStr for MachineArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.starts_with('/') {
            return Err("write --drive before each folder".to_owned());
        }
        let mut parts = text.split(',').map(str::trim);
        let Some((name, address)) = parts.next().and_then(|it| it.split_once('=')) else {
            return Err("write a machine as NAME=IP, such as m1=10.0.0.1".to_owned());
        };
        let mut machine = Self {
            name: checked_name("machine", name)?,
            address: ip_address(address)?,
            region: None,
            database: None,
            zone: None,
            drives: Vec::new(),
        };
        for part in parts {
            match part.split_once('=') {
                Some(("zone", _)) if machine.zone.is_some() => {
                    return Err("a machine has only one zone".to_owned());
                }
                Some(("zone", zone)) => machine.zone = Some(checked_name("zone", zone)?),
                Some(("drive", folder)) => machine.drives.push(drive_folder(folder)?),
                Some(("region", region)) => machine.set_region(region_name(region)?)?,
                None if part == WITNESS => {
                    machine.set_region(Region::parse(WITNESS).expect("the name is valid"))?
                }
                None if part == "database" => machine.database = Some(true),
                None if part == "no-database" => machine.database = Some(false),
                _ => {
                    return Err(format!(
                        "`{part}` is none of region=NAME, zone=ZONE, drive=FOLDER, witness, database and \
                         no-database. Separate machines with spaces"
                    ));
                }
            }
        }
        Ok(machine)
    }
}

pub(super) fn region_name(text: &str) -> Result<Region, String> {
    match text {
        WITNESS => Err(
            "`witness` can't be the name of a region: write a witness as NAME=IP,witness"
                .to_owned(),
        ),
        _ => {
            Region::parse(text).map_err(|it| format!("{it}: use lowercase letters, digits and `-`"))
        }
    }
}

/// Validates a name, which is used in certificates, file names and the configuration of etcd and
/// Patroni.
pub(super) fn checked_name(kind: &str, name: &str) -> Result<String, String> {
    match Peer::new(PeerRole::Node, name) {
        Ok(peer) => Ok(peer.name),
        Err(_) => Err(format!(
            "`{name}` can't be the name of a {kind}: use up to 63 letters, digits, `-`, `_` and `.`, \
             starting with a letter or digit"
        )),
    }
}

pub(super) fn ip_address(text: &str) -> Result<IpAddr, String> {
    let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    let Ok(address) = bare.unwrap_or(text).parse::<IpAddr>() else {
        return Err(format!(
            "`{text}` is not an IP address. Give the fixed address at which the other machines reach \
             this one, without a port"
        ));
    };
    let address = address.to_canonical();
    let is_link_local = matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
    if address.is_loopback() || address.is_unspecified() || address.is_multicast() || is_link_local
    {
        return Err(format!(
            "other machines can't reach this one at {address}: give its address in their network"
        ));
    }
    Ok(address)
}

/// Validates the folder of a drive and returns it without redundant slashes.
pub(super) fn drive_folder(text: &str) -> Result<String, String> {
    let path: PathBuf = Path::new(text).components().collect();
    let has_parent_step = path.components().any(|it| it == Component::ParentDir);
    if !path.is_absolute() || has_parent_step || text.chars().any(char::is_control) {
        return Err(format!(
            "{text:?} can't be a drive: give an absolute path, such as /srv/disk1"
        ));
    }
    if path.starts_with("/dev") {
        return Err(format!(
            "{text} is a device: create a file system on it, mount it, and give the folder"
        ));
    }
    let is_reserved = RESERVED_FOLDERS.iter().any(|it| path.starts_with(it));
    if is_reserved || Path::new("/var/lib/holdfast").starts_with(&path) {
        return Err(format!(
            "the service can't use {text} as a drive: mount the disk elsewhere, such as /srv/disk1"
        ));
    }
    Ok(path.to_string_lossy().into_owned())
}

/// Folders that the systemd unit hides or makes read-only, and those that a cluster uses for other things.
const RESERVED_FOLDERS: [&str; 11] = [
    "/boot",
    "/efi",
    "/etc",
    "/home",
    "/proc",
    "/root",
    "/run/user",
    "/sys",
    "/usr",
    "/var/lib/holdfast",
    "/var/lib/holdfast-database",
];
