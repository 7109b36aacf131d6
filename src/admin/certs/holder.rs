//! The *holder* of a certificate, which is a node, gateway or worker, and the location of its
//! files.
//!
//! A process's folder has one holder. A machine's folder has two, because its storage node needs a
//! server certificate and its gateway a client certificate. One combined certificate would be a new
//! kind, and older releases accept only these two.

use std::path::{Path, PathBuf};

use holdfast_net::peers::{Peer, PeerFiles, PeerNameError, PeerRole};

use crate::config::{MACHINE_GATEWAY_SECRET, machine_gateway_files};

/// A node, gateway or worker that has a certificate, and its folder.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Holder {
    pub(super) folder: PathBuf,
    pub(super) peer: Peer,
    is_machine: bool,
}

impl Holder {
    /// A process with a folder of its own below `root`.
    pub(super) fn process(root: &Path, peer: Peer) -> Self {
        Self {
            folder: root.join(format!("{}-{}", peer.role.as_str(), peer.name)),
            peer,
            is_machine: false,
        }
    }

    /// The node and the gateway of a machine.
    pub(super) fn machine(root: &Path, name: &str) -> Result<[Self; 2], PeerNameError> {
        let holder = |role| {
            Ok(Self {
                folder: root.join(format!("{MACHINE}-{name}")),
                peer: Peer::new(role, name)?,
                is_machine: true,
            })
        };
        Ok([holder(PeerRole::Node)?, holder(PeerRole::Gateway)?])
    }

    /// Returns the holders in the subfolder `entry` of `root`, or none if it is not the folder of a
    /// process or a machine.
    pub(super) fn in_subfolder(root: &Path, entry: &str) -> Vec<Self> {
        match entry.split_once('-') {
            Some((MACHINE, name)) => Self::machine(root, name).map_or(Vec::new(), Vec::from),
            Some((role, name)) => {
                let peer = format!("{role}/{name}").parse().into_iter();
                peer.map(|peer| Self::process(root, peer)).collect()
            }
            None => Vec::new(),
        }
    }

    /// Returns the folder's owner, such as `node/n1` or `machine/m1`.
    pub(super) fn owner(&self) -> String {
        if self.is_machine {
            format!("{MACHINE}/{}", self.peer.name)
        } else {
            self.peer.to_string()
        }
    }

    pub(super) fn files(&self) -> PeerFiles {
        if self.is_machine_gateway() {
            machine_gateway_files(&self.folder)
        } else {
            PeerFiles::in_folder(&self.folder)
        }
    }

    pub(super) fn secret_file(&self) -> PathBuf {
        self.folder.join(if self.is_machine_gateway() {
            MACHINE_GATEWAY_SECRET
        } else {
            "secret"
        })
    }

    pub(super) fn has_worker(&self) -> bool {
        self.peer.role == PeerRole::Worker || self.is_machine_gateway()
    }

    fn is_machine_gateway(&self) -> bool {
        self.is_machine && self.peer.role == PeerRole::Gateway
    }
}

pub(super) const MACHINE: &str = "machine";
