//! Local copies of a process's renewed certificate, so that a restart needs neither a worker nor the database.
//!
//! The certificate folder is usually read-only, and a storage node has no data folder. So the copies are in the data
//! folder and on each drive. They contain no secret, and each is validated when it is read.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_net::peers::{PeerIdentity, PeerRole};
use holdfast_storage_node::read_identity;

use crate::admin::certs::folder::{PUBLIC, write_if_changed};

pub(crate) struct SavedCertificate {
    peers: PeerIdentity,
    locations: Vec<CopyLocation>,
}

#[derive(Clone)]
struct CopyLocation {
    folder: PathBuf,
    is_drive: bool,
}

impl SavedCertificate {
    /// Loads the newest saved copy into `peers`. Blocks for at most [`READ_DEADLINE`], even if a
    /// drive hangs.
    pub(crate) fn load(peers: &PeerIdentity, data: Option<&Path>, drives: &[PathBuf]) -> Self {
        let location = |folder: &Path, is_drive| CopyLocation {
            folder: folder.to_owned(),
            is_drive,
        };
        let mut locations: Vec<_> = drives.iter().map(|it| location(it, true)).collect();
        locations.extend(data.map(|it| location(it, false)));
        if let Some(own) = peers.certificate_status().filter(|it| it.wants_renewal) {
            let (reading, finished) = mpsc::channel::<()>();
            for location in &locations {
                let (file, peers, reading) =
                    (location.file(own.peer.role), peers.clone(), reading.clone());
                std::thread::spawn(move || {
                    if let Ok(chain) = std::fs::read_to_string(&file)
                        && let Err(error) = peers.accept_renewal(&chain)
                    {
                        tracing::debug!("ignoring {}: {error}", file.display());
                    }
                    drop(reading);
                });
            }
            drop(reading);
            let _finished_or_timed_out = finished.recv_timeout(READ_DEADLINE);
        }
        Self {
            peers: peers.clone(),
            locations,
        }
    }

    /// Reloads the certificate folder and saves each renewal, until it is cancelled.
    pub(super) async fn watch(self) {
        let saving: Vec<_> = self
            .locations
            .into_iter()
            .map(|it| it.save_renewals(self.peers.clone()))
            .collect();
        tokio::join!(self.peers.watch(), join_all(saving));
    }
}

impl CopyLocation {
    fn file(&self, role: PeerRole) -> PathBuf {
        self.folder.join(format!("renewed-{}.pem", role.as_str()))
    }

    async fn save_renewals(self, peers: PeerIdentity) {
        let mut saved_generation = None;
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let generation = Some(peers.generation());
            if saved_generation == generation {
                continue;
            }
            let (location, peers) = (self.clone(), peers.clone());
            match tokio::task::spawn_blocking(move || location.save(&peers)).await {
                Ok(Err(error)) => {
                    tracing::debug!("can't save the renewed certificate: {error:#}");
                    tokio::time::sleep(RETRY_AFTER).await;
                }
                _ => saved_generation = generation,
            }
        }
    }

    fn save(&self, peers: &PeerIdentity) -> anyhow::Result<()> {
        let renewed = peers.certificate_status().filter(|it| it.is_renewed);
        let Some((own, chain)) = renewed.zip(peers.certificate_chain()) else {
            return Ok(());
        };
        if self.is_drive {
            // A folder that is not a drive yet must stay empty.
            read_identity(&self.folder)?;
        }
        write_if_changed(&self.file(own.peer.role), &chain, PUBLIC)
    }
}

const READ_DEADLINE: Duration = Duration::from_secs(2);
const CHECK_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_secs(600);
