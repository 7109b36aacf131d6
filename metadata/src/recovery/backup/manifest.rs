//! Backup manifests, which make it possible to read a backup stored in a bucket after the metadata
//! is lost.
//!
//! Such a backup's fragments are on the drives like those of any object, and each fragment records
//! the id of its blob. The manifest adds the ordered list of the backup's blobs, and the wrapped
//! keys of the blobs that are encrypted. It is stored as a separate file on every drive. It does
//! not record where the fragments are, because they move and can be found on the drives.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use holdfast_types::{BlobId, ClusterId, DriveId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::recovery::image::checksum;
use crate::recovery::journal::FileStore;

const MAGIC: &str = "holdfast-backup";
const VERSION: u32 = 1;
/// Maximum length of a manifest. That is several times the 350 bytes needed for each of 10,000
/// parts.
const MAX_LEN: u64 = 16 << 20;

/// The manifest of one backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// The cluster that the backup belongs to.
    pub cluster: ClusterId,
    /// The backup's id.
    pub backup: Uuid,
    /// When the backup began, in milliseconds since 1970.
    pub taken_ms: u64,
    /// The time until which the data that the backup refers to is kept.
    pub expires_ms: u64,
    /// The bucket that holds the backup.
    pub bucket: String,
    /// The backup's object key.
    pub key: String,
    /// The backup's length, which is the sum of its pieces.
    pub bytes: u64,
    /// The backup's blobs, in order.
    pub pieces: Vec<ManifestPiece>,
}

/// One blob of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ManifestPiece {
    /// The blob.
    pub blob: BlobId,
    /// Length of the content in bytes.
    pub len: u64,
    /// The wrapped data key, if the blob is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seal: Option<ManifestSeal>,
}

/// A data key, wrapped by a master key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ManifestSeal {
    /// The master key's name.
    pub master_key: String,
    /// The wrapped key, in hexadecimal.
    pub wrapped_key: String,
}

/// The backup manifests found on the drives.
#[derive(Debug, Default)]
pub struct Manifests {
    /// The readable manifests, one per backup, newest first.
    pub found: Vec<Manifest>,
    /// A message for each manifest or drive that could not be read.
    pub bad: Vec<String>,
}

impl Manifest {
    /// Serializes the manifest with its header and checksum.
    fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_string(self).expect("a manifest is plain data");
        let body = format!("{MAGIC}\nversion {VERSION}\n{json}\n");
        let sum = checksum(&[body.as_bytes()]);
        format!("{body}checksum {sum:016x}\n").into_bytes()
    }

    /// Parses and verifies a manifest, or describes what is wrong with it.
    fn decode(bytes: &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(bytes).map_err(|_| "it is not text")?;
        let (body, sum) = text.rsplit_once("checksum ").ok_or("it has no checksum")?;
        if sum != format!("{:016x}\n", checksum(&[body.as_bytes()])) {
            return Err("its checksum does not match".to_owned());
        }
        let mut lines = body.lines();
        if lines.next() != Some(MAGIC) {
            return Err(format!("it does not begin with `{MAGIC}`"));
        }
        let version = lines.next().and_then(|line| line.strip_prefix("version "));
        if version != Some(VERSION.to_string().as_str()) {
            return Err(format!(
                "it has format version {}, and this program reads up to {VERSION}",
                version.unwrap_or("-")
            ));
        }
        let manifest: Self = lines
            .next()
            .and_then(|json| serde_json::from_str(json).ok())
            .ok_or("its content can't be parsed")?;
        let sum: Option<u64> = manifest
            .pieces
            .iter()
            .try_fold(0u64, |sum, piece| sum.checked_add(piece.len));
        if sum != Some(manifest.bytes) {
            return Err("its pieces do not add up to the backup's length".to_owned());
        }
        Ok(manifest)
    }

    /// Writes the manifest to every drive that does not have it yet. Returns the number of drives
    /// that have it, and the errors of the others.
    ///
    /// Blocks on disk I/O.
    pub fn post(&self, file_stores: &[Arc<dyn FileStore>]) -> (usize, Vec<String>) {
        let (bytes, name) = (self.encode(), file_name(self.backup));
        let mut failed = Vec::new();
        for file_store in file_stores {
            if let Err(error) = post(&**file_store, &name, &bytes) {
                failed.push(format!("drive {}: {error}", file_store.drive()));
            }
        }
        (file_stores.len() - failed.len(), failed)
    }
}

impl Manifests {
    /// Reads all manifests from all drives. One valid copy of each is enough.
    ///
    /// Blocks on disk I/O.
    pub fn read(file_stores: &[Arc<dyn FileStore>]) -> Self {
        let (mut found, mut bad) = (BTreeMap::new(), Vec::new());
        for file_store in file_stores {
            let names = match file_store.list() {
                Ok(names) => names,
                Err(error) => {
                    bad.push(format!("drive {}: {error}", file_store.drive()));
                    continue;
                }
            };
            for name in names {
                let Some(id) = parse_file_name(&name) else {
                    continue;
                };
                if found.contains_key(&id) {
                    continue;
                }
                match read(&**file_store, &name) {
                    Ok(manifest) if manifest.backup == id => {
                        found.insert(id, manifest);
                    }
                    Ok(_) => bad.push(failure_message(
                        file_store.drive(),
                        &name,
                        "it belongs to another backup",
                    )),
                    Err(reason) => bad.push(failure_message(file_store.drive(), &name, &reason)),
                }
            }
        }
        let mut found: Vec<Manifest> = found.into_values().collect();
        found.sort_by_key(|manifest| (std::cmp::Reverse(manifest.taken_ms), manifest.backup));
        Self { found, bad }
    }

    /// Deletes a backup's manifest from all reachable drives. A copy that remains is harmless,
    /// because its content is still accurate.
    ///
    /// Blocks on disk I/O.
    pub fn remove(file_stores: &[Arc<dyn FileStore>], backup: Uuid) {
        let name = file_name(backup);
        for file_store in file_stores {
            if let Err(error) = file_store.remove(&name) {
                tracing::debug!(drive = %file_store.drive(), %backup, "can't delete a backup's manifest: {error}");
            }
        }
    }
}

fn failure_message(drive: DriveId, name: &str, reason: &str) -> String {
    format!("drive {drive}: {name}: {reason}")
}

fn file_name(backup: Uuid) -> String {
    format!("backup-{}", backup.simple())
}

fn parse_file_name(name: &str) -> Option<Uuid> {
    let id = Uuid::try_parse(name.strip_prefix("backup-")?).ok()?;
    (name == file_name(id)).then_some(id)
}

fn post(file_store: &dyn FileStore, name: &str, bytes: &[u8]) -> io::Result<()> {
    if file_store.list()?.iter().any(|existing| existing == name) {
        return Ok(());
    }
    let mut file = file_store.create()?;
    file.append(bytes)?;
    file.publish(name)
}

fn read(file_store: &dyn FileStore, name: &str) -> Result<Manifest, String> {
    let to_message = |error: io::Error| error.to_string();
    let file = file_store.open(name).map_err(to_message)?;
    let len = file.len_bytes().map_err(to_message)?;
    if len > MAX_LEN {
        return Err("it is too long".to_owned());
    }
    let mut bytes = vec![0; len as usize];
    let mut at = 0;
    while at < bytes.len() {
        match file
            .read_at(&mut bytes[at..], at as u64)
            .map_err(to_message)?
        {
            0 => return Err("it is truncated".to_owned()),
            read => at += read,
        }
    }
    Manifest::decode(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_manifest() -> Manifest {
        Manifest {
            cluster: ClusterId::from_bytes([0xAB; 16]),
            backup: Uuid::from_bytes([7; 16]),
            taken_ms: 1,
            expires_ms: 2,
            bucket: "b".to_owned(),
            key: "a checksum \n".to_owned(),
            bytes: 30,
            pieces: vec![
                ManifestPiece {
                    blob: BlobId::from_bytes([1; 16]),
                    len: 20,
                    seal: None,
                },
                ManifestPiece {
                    blob: BlobId::from_bytes([2; 16]),
                    len: 10,
                    seal: Some(ManifestSeal {
                        master_key: "0123".to_owned(),
                        wrapped_key: "00ff".to_owned(),
                    }),
                },
            ],
        }
    }

    #[test]
    fn a_manifest_round_trips_and_damage_is_detected() {
        let bytes = sample_manifest().encode();
        assert_eq!(Manifest::decode(&bytes), Ok(sample_manifest()));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(Manifest::decode(&damaged).is_err(), "byte {at}");
            assert!(Manifest::decode(&bytes[..at]).is_err(), "cut at {at}");
        }
    }

    /// The encoding of format version 1 must never change.
    #[test]
    fn version_1_is_frozen() {
        let body = "holdfast-backup\nversion 1\n\
            {\"cluster\":\"abababab-abab-abab-abab-abababababab\",\
            \"backup\":\"07070707-0707-0707-0707-070707070707\",\"taken_ms\":1,\"expires_ms\":2,\
            \"bucket\":\"b\",\"key\":\"a checksum \\n\",\"bytes\":30,\"pieces\":[\
            {\"blob\":\"01010101-0101-0101-0101-010101010101\",\"len\":20},\
            {\"blob\":\"02020202-0202-0202-0202-020202020202\",\"len\":10,\
            \"seal\":{\"master_key\":\"0123\",\"wrapped_key\":\"00ff\"}}]}\n";
        let sum = checksum(&[body.as_bytes()]);
        let text = format!("{body}checksum {sum:016x}\n");
        assert_eq!(String::from_utf8(sample_manifest().encode()).unwrap(), text);
    }

    #[test]
    fn pieces_that_do_not_add_up_to_the_length_are_rejected() {
        let short = Manifest {
            bytes: 31,
            ..sample_manifest()
        };
        assert!(Manifest::decode(&short.encode()).is_err());
        let mut overflowing = sample_manifest();
        overflowing.pieces[0].len = u64::MAX;
        assert!(Manifest::decode(&overflowing.encode()).is_err());
    }

    #[test]
    fn only_exact_manifest_file_names_are_parsed() {
        let id = Uuid::from_bytes([7; 16]);
        assert_eq!(parse_file_name(&file_name(id)), Some(id));
        for name in [
            "",
            "backup-",
            "backup-x",
            "x",
            &file_name(id).to_uppercase(),
        ] {
            assert_eq!(parse_file_name(name), None, "{name}");
        }
    }
}
