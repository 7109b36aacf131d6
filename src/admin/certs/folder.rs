//! The folder that holds the credentials of a cluster's processes.
//!
//! ```text
//! authority-key.pem        the current certificate authority, with its key
//! authority-key-next.pem   the authority that will replace it
//! authority-old.pem        the previous authority, without its key
//! authority-lost           exists while `cluster apply` must replace an authority whose key is lost
//! secret, secret-next, secret-old     the same for the cluster's secret
//! revoked                  revoked processes and serial numbers
//! replaced                 lines of `NEW OLD`: the serial numbers of certificates and of their predecessors
//! intermediate/            a folder like this one, with an intermediate authority in place of the root
//! node-n1/                 the files that node n1 needs, and nothing else
//! machine-m1/              the files of the node m1 and the gateway m1, for `holdfast cluster run`
//! ```
//!
//! A *holder* is a node, gateway or worker that has a subfolder here. A *renewer* is a signing key
//! with which a worker renews the certificates of others. A cluster has an authority, a secret, or
//! both. Every file is written atomically, and an interrupted command can be repeated. A process
//! that reads its folder during a change at worst finds a certificate without its key, and retries.

mod delegation;
mod lost;

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use holdfast_net::peers::{Authority, ClusterSecret, Peer, PeerCertificate, PeerRole, revocable};
use holdfast_runtime::durable;
use holdfast_runtime::read_text;
use uuid::Uuid;

use self::delegation::add_renewer;
use super::holder::{Holder, MACHINE};

/// A folder initialized by `certs init` or `certs secret`.
pub(crate) struct CertsFolder(PathBuf);

/// Whether a command created its file, or found it already there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Creation {
    Created,
    AlreadyExisted,
}

impl CertsFolder {
    /// Refers to a folder that may not exist yet.
    pub(crate) const fn new(folder: PathBuf) -> Self {
        Self(folder)
    }

    /// Opens an initialized folder.
    pub(super) fn open(folder: PathBuf) -> anyhow::Result<Self> {
        let it = Self(folder);
        if !it.path_of(AUTHORITY).exists() && !it.path_of(SECRET).exists() {
            bail!(
                "{} has no certificate authority and no secret: run `holdfast admin certs init` \
                 first, or name the right folder with --dir",
                it.0.display()
            );
        }
        Ok(it)
    }

    /// Creates the authority, and certificates for the existing processes.
    pub(crate) fn create_authority(&self) -> anyhow::Result<Creation> {
        let cluster = format!("holdfast-{}", &Uuid::new_v4().simple().to_string()[..8]);
        let created =
            self.create_once(AUTHORITY, || Ok(Authority::create(&cluster)?.to_string()))?;
        self.renew(|_| false)?;
        Ok(created)
    }

    /// Creates the secret, and keys for the existing processes.
    pub(super) fn create_secret(&self) -> anyhow::Result<Creation> {
        let created =
            self.create_once(SECRET, || Ok(ClusterSecret::generate().line().to_string()))?;
        self.distribute_to_all()?;
        Ok(created)
    }

    /// Writes the private file `name` with the text from `generate`, unless it exists.
    fn create_once(
        &self,
        name: &str,
        generate: impl FnOnce() -> anyhow::Result<String>,
    ) -> anyhow::Result<Creation> {
        if !self.0.exists() {
            create_private_folder(&self.0)?;
            crate::start::ignore_in_git(&self.0);
        }
        if self.path_of(name).exists() {
            return Ok(Creation::AlreadyExisted);
        }
        write(&self.path_of(name), &generate()?, PRIVATE)?;
        Ok(Creation::Created)
    }

    /// Returns the issuing authority, if there is one.
    pub(super) fn authority(&self) -> anyhow::Result<Option<Authority>> {
        self.authority_in(AUTHORITY)
    }

    fn authority_in(&self, name: &str) -> anyhow::Result<Option<Authority>> {
        let Some(text) = self.read(name)? else {
            return Ok(None);
        };
        let authority = Authority::open(&text);
        authority
            .map(Some)
            .with_context(|| self.path_of(name).display().to_string())
    }

    /// All holders that have a folder, ordered by role and name.
    pub(super) fn holders(&self) -> anyhow::Result<Vec<Holder>> {
        let entries = fs::read_dir(&self.0).with_context(|| self.0.display().to_string())?;
        let mut holders = Vec::new();
        for entry in entries {
            let entry = entry?;
            // An archive such as machine-m1.tar has a valid name too.
            if entry.path().is_dir() {
                let name = entry.file_name();
                holders.extend(Holder::in_subfolder(&self.0, &name.to_string_lossy()));
            }
        }
        holders.sort_by_key(|it| (it.peer.clone(), it.folder.clone()));
        Ok(holders)
    }

    pub(super) fn process(&self, peer: Peer) -> Holder {
        Holder::process(&self.0, peer)
    }

    pub(super) fn machine(&self, name: &str) -> anyhow::Result<[Holder; 2]> {
        Holder::machine(&self.0, name).with_context(|| format!("invalid machine name `{name}`"))
    }

    /// A holder's certificate, if it has one.
    pub(super) fn certificate(&self, holder: &Holder) -> anyhow::Result<Option<PeerCertificate>> {
        let file = holder.files().cert;
        let Some(text) = read(&file)? else {
            return Ok(None);
        };
        let certificate = PeerCertificate::read_pem(&text);
        certificate
            .map(Some)
            .with_context(|| file.display().to_string())
    }

    /// Creates the missing files of a machine for `holdfast cluster run`, and returns its folder.
    pub(crate) fn add_machine(&self, name: &str) -> anyhow::Result<PathBuf> {
        let [node, gateway] = self.machine(name)?;
        self.add(&node)?;
        self.add(&gateway)?;
        Ok(node.folder)
    }

    /// Creates the missing files of a holder.
    pub(super) fn add(&self, holder: &Holder) -> anyhow::Result<()> {
        create_private_folder(&holder.folder)?;
        if let Some(authority) = self.authority()? {
            if self.certificate(holder)?.is_none() {
                self.issue(&authority, holder)?;
            }
            // An expired authority can't create a renewer. Skip that instead of failing, because
            // `cluster init` must work while an expired authority is being replaced.
            if authority.certificate().ends > super::now() {
                add_renewer(&authority, holder)?;
            }
        }
        self.distribute_to(holder)
    }

    /// Issues certificates to holders that have none or whose certificate `is_due`, and adds
    /// missing renewers. Returns the holders whose folders changed.
    pub(super) fn renew(
        &self,
        is_due: impl Fn(&PeerCertificate) -> bool,
    ) -> anyhow::Result<Vec<Holder>> {
        let mut renewed = Vec::new();
        if let Some(authority) = self.authority()? {
            for holder in self.holders()? {
                let needs_certificate = self.certificate(&holder)?.as_ref().is_none_or(&is_due);
                if needs_certificate {
                    self.issue(&authority, &holder)?;
                }
                if add_renewer(&authority, &holder)? || needs_certificate {
                    renewed.push(holder);
                }
            }
        }
        self.distribute_to_all()?;
        Ok(renewed)
    }

    fn issue(&self, authority: &Authority, holder: &Holder) -> anyhow::Result<()> {
        let (issued, files) = (authority.issue(&holder.peer)?, holder.files());
        if let Some(old) = self.certificate(holder)? {
            let new = PeerCertificate::read_pem(&issued.certificate)?;
            let earlier = self.read(REPLACED)?.unwrap_or_default();
            let text = format!("{} {}\n{earlier}", new.serial, old.serial);
            write(&self.path_of(REPLACED), &text, PUBLIC)?;
        }
        write(&files.key, &issued.key, PRIVATE)?;
        write(&files.cert, &issued.certificate, PUBLIC)
    }

    /// Returns a certificate's serial number and the serial numbers of the certificates that it
    /// replaced. All of them must be revoked together, because a machine that never received the
    /// newer files still uses an older certificate, which the workers keep renewing.
    fn with_predecessors(&self, serial: String) -> anyhow::Result<Vec<String>> {
        let (mut serials, replaced) = (vec![serial], self.read(REPLACED)?.unwrap_or_default());
        // The newest line comes first.
        for (new, old) in replaced.lines().filter_map(|it| it.split_once(' ')) {
            if serials.iter().any(|it| it == new) {
                serials.push(old.to_owned());
            }
        }
        Ok(serials)
    }

    /// Revokes a machine's certificates and deletes its folder, so that its name can be used again. Returns whether it
    /// had a folder.
    pub(crate) fn remove_machine(&self, name: &str) -> anyhow::Result<bool> {
        let holders = self.machine(name)?;
        let folder = &holders[0].folder;
        if !folder.exists() {
            return Ok(false);
        }
        for holder in &holders {
            if let Some(certificate) = self.certificate(holder)? {
                self.revoke(&certificate.serial)?;
            }
        }
        fs::remove_dir_all(folder).with_context(|| format!("can't delete {}", folder.display()))?;
        Ok(true)
    }

    /// Revokes a process, both processes of a machine, or one certificate by its serial number.
    pub(super) fn revoke(&self, target: &str) -> anyhow::Result<()> {
        let entries = match (target.split_once('/'), revocable(target)) {
            (Some((MACHINE, name)), _) => self.machine(name)?.map(|it| it.peer.to_string()).into(),
            (_, Some(entry)) => self.with_predecessors(entry)?,
            (_, None) => bail!(
                "can't revoke `{target}`: name a process (node/n1), a machine (machine/m1), or a \
                 serial number from `holdfast admin certs list`"
            ),
        };
        if self.authority()?.is_none() {
            bail!("this cluster has no certificates: replace its secret instead");
        }
        let mut revoked = self.revoked()?;
        for entry in entries {
            if !revoked.lines().any(|line| line == entry) {
                // An editor may have left the last line without a newline.
                if !revoked.is_empty() && !revoked.ends_with('\n') {
                    revoked.push('\n');
                }
                revoked.push_str(&entry);
                revoked.push('\n');
            }
        }
        write_if_changed(&self.path_of(REVOKED), &revoked, PUBLIC)?;
        self.distribute_to_all()
    }

    /// Returns the revoked processes and serial numbers.
    pub(super) fn revocations(&self) -> anyhow::Result<Vec<String>> {
        let revoked = self.revoked()?;
        let entry = |line: &str| revocable(line.split('#').next()?.trim());
        Ok(revoked.lines().filter_map(entry).collect())
    }

    fn revoked(&self) -> anyhow::Result<String> {
        Ok(self
            .read(REVOKED)?
            .unwrap_or_else(|| REVOKED_HEADER.to_owned()))
    }

    /// Creates the next authority and the next secret, which are trusted but not used yet.
    pub(super) fn begin_replacement(&self) -> anyhow::Result<()> {
        for old in [AUTHORITY_OLD, SECRET_OLD] {
            if self.path_of(old).exists() {
                bail!(
                    "the last replacement is not finished: run `holdfast admin certs replace finish` first"
                );
            }
        }
        if let Some(authority) = self.authority()? {
            if !authority.is_root() {
                bail!("this is an intermediate authority: name the root's folder with --dir");
            }
            let cluster = &authority.certificate().cluster;
            self.create_once(AUTHORITY_NEXT, || {
                Ok(Authority::create(cluster)?.to_string())
            })?;
        }
        if self.path_of(SECRET).exists() {
            self.create_once(SECRET_NEXT, || {
                Ok(ClusterSecret::generate().line().to_string())
            })?;
        }
        self.distribute_to_all()
    }

    /// Switches to the next authority and the next secret. The old ones remain trusted.
    pub(super) fn switch_replacement(&self) -> anyhow::Result<()> {
        let has_begun = self.path_of(AUTHORITY_NEXT).exists() || self.path_of(SECRET_NEXT).exists();
        if !has_begun && !self.is_half_switched()? {
            bail!("no replacement has begun: run `holdfast admin certs replace begin` first");
        }
        if let (Some(old), true) = (self.authority()?, self.path_of(AUTHORITY_NEXT).exists()) {
            write(&self.path_of(AUTHORITY_OLD), old.pem(), PUBLIC)?;
            fs::rename(self.path_of(AUTHORITY_NEXT), self.path_of(AUTHORITY))?;
        }
        if let (Some(old), true) = (self.read(SECRET)?, self.path_of(SECRET_NEXT).exists()) {
            write(&self.path_of(SECRET_OLD), &old, PRIVATE)?;
            fs::rename(self.path_of(SECRET_NEXT), self.path_of(SECRET))?;
        }
        self.renew(|_| true).map(drop)
    }

    /// Whether an interrupted switch has left a certificate of the old authority.
    fn is_half_switched(&self) -> anyhow::Result<bool> {
        let Some(new) = self
            .authority()?
            .filter(|_| self.path_of(AUTHORITY_OLD).exists())
        else {
            return Ok(false);
        };
        for holder in self.holders()? {
            if self
                .certificate(&holder)?
                .is_some_and(|it| !new.has_signed(&it))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Stops trusting every authority and secret except the current ones.
    pub(super) fn finish_replacement(&self) -> anyhow::Result<()> {
        if self.is_half_switched()? {
            bail!(
                "some certificates are still from the old authority: run `holdfast admin certs replace switch` again"
            );
        }
        for name in [AUTHORITY_NEXT, AUTHORITY_OLD, SECRET_NEXT, SECRET_OLD] {
            durable::remove_if_exists(&self.path_of(name))?;
        }
        self.distribute_to_all()
    }

    fn distribute_to_all(&self) -> anyhow::Result<()> {
        self.update_intermediate()?;
        let holders = self.holders()?;
        holders.iter().try_for_each(|it| self.distribute_to(it))
    }

    /// Writes the shared files into a holder's folder: the trusted authorities, the revocations,
    /// and its secret or derived key.
    fn distribute_to(&self, holder: &Holder) -> anyhow::Result<()> {
        let (folder, peer, files) = (&holder.folder, &holder.peer, holder.files());
        if let Some(authority) = self.authority()? {
            write_if_changed(&files.authority, &self.trusted_roots(&authority)?, PUBLIC)?;
            write_if_changed(&folder.join(REVOKED), &self.revoked()?, PUBLIC)?;
        }
        let mut lines = String::new();
        for name in [SECRET, SECRET_NEXT, SECRET_OLD] {
            let Some(text) = self.read(name)? else {
                continue;
            };
            let secrets = ClusterSecret::parse_file(&text);
            for secret in secrets.with_context(|| self.path_of(name).display().to_string())? {
                lines.push_str(&match peer.role {
                    PeerRole::Gateway | PeerRole::Worker => secret.line(),
                    PeerRole::Node => secret.node_key(&peer.name).line(&peer.name),
                });
            }
        }
        if !lines.is_empty() {
            write_if_changed(&holder.secret_file(), &lines, PRIVATE)?;
        }
        Ok(())
    }

    /// The certificates of all trusted roots.
    fn trusted_roots(&self, authority: &Authority) -> anyhow::Result<String> {
        if !authority.is_root() {
            let missing = || {
                format!(
                    "{} is missing: copy the intermediate's whole folder",
                    self.path_of(TRUSTED).display()
                )
            };
            return self.read(TRUSTED)?.with_context(missing);
        }
        let mut trusted_roots = authority.pem().to_owned();
        if let Some(next) = self.authority_in(AUTHORITY_NEXT)? {
            trusted_roots.push_str(next.pem());
        }
        Ok(trusted_roots + &self.read(AUTHORITY_OLD)?.unwrap_or_default())
    }

    fn path_of(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    fn read(&self, name: &str) -> anyhow::Result<Option<String>> {
        read(&self.path_of(name))
    }
}

/// Reads a file. Returns `None` if it does not exist.
pub(crate) fn read(file: &Path) -> anyhow::Result<Option<String>> {
    match read_text(file) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("can't read {}", file.display())),
    }
}

pub(crate) fn create_private_folder(folder: &Path) -> anyhow::Result<()> {
    let created = fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder);
    created.with_context(|| format!("can't create {}", folder.display()))
}

/// Whether a file has exactly the bytes of `text`. A copy with a byte order mark does not, because
/// shells and systemd would read the mark.
pub(crate) fn has_content(file: &Path, text: &str) -> anyhow::Result<bool> {
    match fs::read(file) {
        Ok(bytes) => Ok(bytes == text.as_bytes()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error).with_context(|| format!("can't read {}", file.display())),
    }
}

pub(crate) fn write_if_changed(file: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    if has_content(file, text)? {
        return Ok(());
    }
    write(file, text, mode)
}

/// Writes a file atomically. A private file is never readable by others, even briefly.
fn write(file: &Path, text: &str, mode: u32) -> anyhow::Result<()> {
    durable::replace(file, text.as_bytes(), mode)
        .with_context(|| format!("can't write {}", file.display()))
}

pub(crate) const PRIVATE: u32 = 0o600;
pub(crate) const PUBLIC: u32 = 0o644;

const AUTHORITY: &str = "authority-key.pem";
const AUTHORITY_NEXT: &str = "authority-key-next.pem";
const AUTHORITY_OLD: &str = "authority-old.pem";
const SECRET: &str = "secret";
const SECRET_NEXT: &str = "secret-next";
const SECRET_OLD: &str = "secret-old";
const REVOKED: &str = "revoked";
const REPLACED: &str = "replaced";
/// The trusted roots, in the folder of an intermediate authority.
const TRUSTED: &str = "authority.pem";

const REVOKED_HEADER: &str =
    "# Revoked processes (node/n1) and certificate serial numbers, one per line.\n";

#[cfg(test)]
mod tests {
    #[test]
    fn a_generated_file_that_gained_a_byte_order_mark_is_rewritten() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("install.sh");
        std::fs::write(&file, "\u{feff}#!/bin/sh\n").unwrap();
        super::write_if_changed(&file, "#!/bin/sh\n", 0o700).unwrap();
        assert_eq!(std::fs::read(&file).unwrap(), b"#!/bin/sh\n");
    }
}
