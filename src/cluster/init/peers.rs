//! Maintains the peer certificates in the folder of `cluster init`. The cluster's processes use
//! them to authenticate to each other.

use std::fs;
use std::path::Path;

use sha2::{Digest, Sha256};
use time::OffsetDateTime;

use crate::admin::certs::CertsFolder;
use crate::admin::certs::folder::{PUBLIC, read, write_if_changed};

/// Revokes the certificates of removed machines, which could otherwise keep renewing them. Returns
/// the message for the user.
pub(super) fn revoke_removed(certs: &CertsFolder, names: &[String]) -> anyhow::Result<String> {
    let mut text = String::new();
    for name in names {
        if certs.remove_machine(name)? {
            text.push_str(&format!(
                "\nThe certificates of {name} are revoked. A machine that you install again can't read the drives of \
                 {name}, so finish `holdfast admin node remove {name}` first.\n"
            ));
        }
    }
    Ok(text)
}

/// Updates the file `revision` in a machine's certificate folder: a number that rises with each
/// change, and a digest of the files. `install.sh` compares the number, so that installing an older
/// copy of the folder can't undo a revocation or the replacement of the authority.
pub(super) fn write_revision(folder: &Path) -> anyhow::Result<()> {
    let mut digest = Sha256::new();
    for name in ["authority.pem", "cert.pem", "gateway-cert.pem", "revoked"] {
        digest.update(fs::read(folder.join(name))?);
    }
    let (digest, file) = (hex::encode(digest.finalize()), folder.join("revision"));
    let text = read(&file)?.unwrap_or_default();
    let (number, recorded) = text.trim().split_once(' ').unwrap_or_default();
    if recorded == digest {
        return Ok(());
    }
    // Using the time keeps revisions increasing even if the folder was restored from a backup.
    let next = number.parse::<i64>().unwrap_or(0).saturating_add(1);
    let next = next.max(OffsetDateTime::now_utc().unix_timestamp());
    write_if_changed(&file, &format!("{next} {digest}\n"), PUBLIC)
}
