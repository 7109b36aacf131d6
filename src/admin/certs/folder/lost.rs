//! The replacement of an authority whose key is lost.
//!
//! The folder starts as after `replace switch`: a new authority issues, and the lost one is still trusted. But the
//! machines don't trust the new one yet. A marker file says so, until `holdfast cluster apply` has introduced it.

use anyhow::Context;
use holdfast_net::peers::{Authority, PeerCertificate};
use holdfast_runtime::durable;

use super::{AUTHORITY, AUTHORITY_OLD, CertsFolder, PUBLIC, REVOKED, make_folder, write};

impl CertsFolder {
    /// The certificates of the trusted authorities, and the list of revocations.
    pub(crate) fn trust(&self) -> anyhow::Result<(String, String)> {
        let authority = self.authority()?.context("the folder has no authority")?;
        Ok((self.trusted(&authority)?, self.revoked()?))
    }

    /// Fills an empty folder from what the machines trust and have revoked.
    pub(crate) fn replace_lost_authority(
        &self,
        trusted: &str,
        revoked: &str,
    ) -> anyhow::Result<()> {
        let cluster = PeerCertificate::read_pem(trusted)?.cluster;
        make_folder(&self.0)?;
        write(&self.at(MARKER), MARKER_TEXT, PUBLIC)?;
        write(&self.at(AUTHORITY_OLD), trusted, PUBLIC)?;
        write(&self.at(REVOKED), revoked, PUBLIC)?;
        let create = || Ok(Authority::create(&cluster)?.to_string());
        self.begin(AUTHORITY, create).map(drop)
    }

    pub(crate) fn is_replacing_lost_authority(&self) -> bool {
        self.at(MARKER).exists()
    }

    /// Call it once all machines have certificates of the new authority.
    pub(crate) fn drop_lost_authority(&self) -> anyhow::Result<()> {
        durable::remove_if_exists(&self.at(AUTHORITY_OLD))?;
        durable::remove_if_exists(&self.at(MARKER))?;
        self.share_with_all()
    }
}

const MARKER: &str = "authority-lost";
const MARKER_TEXT: &str = "The machines do not have the new authority yet. `holdfast cluster apply` replaces the lost one.\n";
