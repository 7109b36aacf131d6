//! Replaces a cluster's certificate authority whose key is lost.
//!
//! The folder starts in the same state as after `replace switch`: a new authority issues
//! certificates, and the lost one is still trusted. However, the machines don't trust the new
//! authority yet. A marker file records this state until `holdfast cluster apply` has distributed
//! the new authority.

use anyhow::Context;
use holdfast_net::peers::{Authority, PeerCertificate};
use holdfast_runtime::durable;

use super::{AUTHORITY, AUTHORITY_OLD, CertsFolder, PUBLIC, REVOKED, create_private_folder, write};

impl CertsFolder {
    /// The certificates of the trusted authorities, and the list of revocations.
    pub(crate) fn trust_files(&self) -> anyhow::Result<(String, String)> {
        let authority = self.authority()?.context("the folder has no authority")?;
        Ok((self.trusted_roots(&authority)?, self.revoked()?))
    }

    /// Initializes an empty folder with a new authority. `trusted_roots` and `revoked` are the
    /// files that the machines currently use.
    pub(crate) fn replace_lost_authority(
        &self,
        trusted_roots: &str,
        revoked: &str,
    ) -> anyhow::Result<()> {
        let cluster = PeerCertificate::read_pem(trusted_roots)?.cluster;
        create_private_folder(&self.0)?;
        write(&self.path_of(MARKER), MARKER_TEXT, PUBLIC)?;
        write(&self.path_of(AUTHORITY_OLD), trusted_roots, PUBLIC)?;
        write(&self.path_of(REVOKED), revoked, PUBLIC)?;
        let create = || Ok(Authority::create(&cluster)?.to_string());
        self.create_once(AUTHORITY, create).map(drop)
    }

    pub(crate) fn is_replacing_lost_authority(&self) -> bool {
        self.path_of(MARKER).exists()
    }

    /// Stops trusting the lost authority. Call this once all machines have certificates from the
    /// new one.
    pub(crate) fn drop_lost_authority(&self) -> anyhow::Result<()> {
        durable::remove_if_exists(&self.path_of(AUTHORITY_OLD))?;
        durable::remove_if_exists(&self.path_of(MARKER))?;
        self.distribute_to_all()
    }
}

const MARKER: &str = "authority-lost";
const MARKER_TEXT: &str = "The machines do not have the new authority yet. `holdfast cluster apply` replaces the lost one.\n";
