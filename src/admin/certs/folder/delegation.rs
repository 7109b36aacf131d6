//! The keys that sign inside a cluster in place of the root: renewers and the intermediate authority.
//!
//! A *renewer* lets a worker renew the certificates of other processes, so that the root's key can
//! stay offline. The intermediate authority issues the certificates of the Helm chart.

use std::path::PathBuf;

use anyhow::bail;
use holdfast_net::peers::{Authority, PeerCertificate};

use super::{
    AUTHORITY, CertsFolder, Holder, PRIVATE, PUBLIC, REVOKED, TRUSTED, create_private_folder, read,
    write, write_if_changed,
};

impl CertsFolder {
    /// Creates the intermediate authority, and returns its folder. Later commands keep that folder up to date.
    pub(crate) fn add_intermediate(&self) -> anyhow::Result<PathBuf> {
        if !self.authority()?.is_some_and(|it| it.is_root()) {
            bail!(
                "{} has no root authority: name the folder of `holdfast admin certs init` with --dir",
                self.0.display()
            );
        }
        create_private_folder(&self.path_of(INTERMEDIATE))?;
        self.update_intermediate()?;
        Ok(self.path_of(INTERMEDIATE))
    }

    pub(crate) fn intermediate(&self) -> anyhow::Result<Option<PeerCertificate>> {
        let authority = Self(self.path_of(INTERMEDIATE)).authority()?;
        Ok(authority.map(|it| it.certificate().clone()))
    }

    /// Replaces an intermediate that is revoked or from an earlier root.
    pub(super) fn update_intermediate(&self) -> anyhow::Result<()> {
        let folder = self.path_of(INTERMEDIATE);
        let Some(root) = self.authority()?.filter(|_| folder.is_dir()) else {
            return Ok(());
        };
        let revoked = self.revocations()?;
        let is_current =
            |it: PeerCertificate| root.has_signed(&it) && !revoked.contains(&it.serial);
        if !self.intermediate()?.is_some_and(is_current) {
            write(
                &folder.join(AUTHORITY),
                &root.create_intermediate()?,
                PRIVATE,
            )?;
        }
        write_if_changed(&folder.join(TRUSTED), &self.trusted_roots(&root)?, PUBLIC)?;
        write_if_changed(&folder.join(REVOKED), &self.revoked()?, PUBLIC)
    }
}

/// Gives a worker or machine a renewer from `authority` unless it has one. Returns whether it did.
pub(super) fn add_renewer(authority: &Authority, holder: &Holder) -> anyhow::Result<bool> {
    if !holder.has_worker() || !authority.is_root() {
        return Ok(false);
    }
    let file = holder.files().renewer();
    let renewer = read(&file)?.and_then(|text| Authority::open(&text).ok());
    if renewer.is_some_and(|it| authority.has_signed(it.certificate())) {
        return Ok(false);
    }
    write(&file, &authority.create_renewer()?, PRIVATE)?;
    Ok(true)
}

const INTERMEDIATE: &str = "intermediate";
