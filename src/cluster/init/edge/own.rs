//! HTTPS certificates from the cluster's own authority.
//!
//! The authority's key is only in the operator's output folder of `cluster init`. The machines get
//! the key of an *issuer*, an intermediate authority that is limited to the cluster's DNS names. If
//! the folder is lost, `cluster recover` gets the issuer back from the machines. That is enough to
//! add machines, so a new authority is needed only for a new DNS name.

use std::path::Path;

use anyhow::{Context, bail};
use holdfast_net::peers::{Authority, PeerCertificate, Signer};
use holdfast_net::server::TlsPair;

use crate::admin::certs::folder::{PRIVATE, PUBLIC, read, write_if_changed};
use crate::cluster::init::secrets::read_existing;

/// The contents of the authority's files in the folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct OwnAuthority {
    authority: String,
    /// The authority's key, if the authority was just created.
    new_key: Option<String>,
    issuer: String,
}

/// Whether this run may create an authority. Every client must then be given the new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Creation {
    Allowed,
    Refused,
}

impl OwnAuthority {
    /// Reads the folder, and creates in memory any missing authority or issuer for `domains`.
    pub(super) fn load(
        out: &Path,
        cluster: &str,
        domains: &[String],
        creation: Creation,
    ) -> anyhow::Result<Self> {
        let saved = |name: &str| {
            let file = out.join(name);
            file.exists().then(|| read_existing(&file)).transpose()
        };
        let (authority, issuer) = (saved(AUTHORITY)?, saved(ISSUER)?);
        let mut uncovered = domains.to_vec();
        if let Some((authority, issuer)) = authority.zip(issuer)
            && has_signed(&authority, &issuer)
        {
            let covered = TlsPair::parse(&issuer, &out.join(ISSUER).to_string_lossy())?.names;
            uncovered.retain(|it| !covered.contains(it));
            if uncovered.is_empty() {
                return Ok(Self {
                    authority,
                    new_key: None,
                    issuer,
                });
            }
        }
        let (key, is_new) = match (saved(AUTHORITY_KEY)?, creation) {
            (Some(key), _) => (key, false),
            (None, Creation::Allowed) => (Authority::create_for_https(cluster)?.to_string(), true),
            (None, Creation::Refused) => bail!(
                "{} is missing, as it is after `cluster recover`, so there can be no HTTPS certificate for {}. Restore it from your \
                 backup, or bring a certificate with --https, or add --own-https for a new authority that every client must then trust",
                out.join(AUTHORITY_KEY).display(),
                uncovered.join(", ")
            ),
        };
        let root = Authority::open(&key);
        let root = root.with_context(|| out.join(AUTHORITY_KEY).display().to_string())?;
        Ok(Self {
            authority: root.pem().to_owned(),
            issuer: root.create_https_issuer(domains)?.to_string(),
            new_key: is_new.then_some(key),
        })
    }

    /// The files that the machines keep a copy of.
    pub(super) fn shared_files(&self) -> [(&'static str, &str); 2] {
        [(AUTHORITY, &self.authority), (ISSUER, &self.issuer)]
    }

    /// Writes the files. The key is written first, so that the next run can complete an interrupted
    /// one.
    pub(super) fn write(&self, out: &Path) -> anyhow::Result<()> {
        if let Some(key) = &self.new_key {
            write_if_changed(&out.join(AUTHORITY_KEY), key, PRIVATE)?;
        }
        write_if_changed(&out.join(AUTHORITY), &self.authority, PUBLIC)?;
        write_if_changed(&out.join(ISSUER), &self.issuer, PRIVATE)
    }

    /// Returns a machine's certificate and key, followed by the issuer's. `set_ms` is the time at
    /// which the operator chose `--own-https`. The content of `file` is kept if it has the same
    /// issuer, hosts and `set_ms`. It is kept even if the certificate has expired, because the
    /// machine renews it itself.
    pub(super) fn machine_pem(
        &self,
        file: &Path,
        hosts: &[String],
        set_ms: Option<u64>,
    ) -> anyhow::Result<String> {
        let is_reusable = |pem: &String| {
            let pair = TlsPair::parse(pem, "").ok();
            pem.ends_with(&self.issuer)
                && pair.is_some_and(|it| {
                    it.set_ms == set_ms
                        && it.hosts().len() == hosts.len()
                        && hosts.iter().all(|host| it.covers(host))
                })
        };
        if let Some(pem) = read(file)?.filter(is_reusable) {
            return Ok(pem);
        }
        let issuer = Authority::open(&self.issuer).context(ISSUER)?;
        let issued = issuer.issue_for_https(hosts)?;
        let certificate = issued.certificate.trim_end_matches(issuer.pem());
        let first_line = set_ms.map_or_else(String::new, |it| format!("set-ms {it}\n"));
        Ok([&first_line, certificate, &issued.key, &self.issuer].concat())
    }
}

fn has_signed(authority: &str, issuer: &str) -> bool {
    let [authority, issuer] = [authority, issuer].map(|it| PeerCertificate::read_pem(it).ok());
    let both = authority.zip(issuer);
    both.is_some_and(|(authority, issuer)| issuer.signer == Signer::Authority(authority.serial))
}

/// The certificate that clients trust.
pub(super) const AUTHORITY: &str = "https-authority.pem";
pub(super) const ISSUER: &str = "https-issuer.pem";
const AUTHORITY_KEY: &str = "https-authority-key.pem";
