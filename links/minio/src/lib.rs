//! Reads the drive folders of a stopped MinIO (its *volume*): its objects, bucket settings, server
//! settings and users.
//!
//! Nothing is changed, except by [`Volume::remove_key`] and [`Volume::retire`]. Every block is
//! checked against MinIO's checksum and rebuilt from parity if necessary. A missing drive or a
//! damaged file never counts as proof that a key is absent. All calls block.
//! `docs/internals/minio-volume.md` describes the format, which was derived from real files.

mod activity;
mod bucket;
mod decrypt;
mod drives;
mod folder_names;
mod identities;
mod listing;
mod msgpack;
mod object;
mod release;
mod s2;
mod settings;
mod shards;
#[cfg(test)]
mod tests;
mod votes;
mod xl_meta;

use std::io;
use std::path::{Path, PathBuf};

pub use self::activity::Activity;
pub use self::bucket::Bucket;
pub use self::decrypt::StaticKey;
use self::drives::Set;
pub use self::drives::{expand, folders_of};
use self::folder_names::FolderNames;
pub use self::listing::{ListQuery, ListedKey, Page};
pub use self::object::{Object, Summary};
pub use self::release::{Footprint, Leftovers, Sample};

/// MinIO's own folder on each drive.
pub const SYSTEM_FOLDER: &str = ".minio.sys";
/// The advice in error messages about data that this crate can't read.
pub const ONLINE_IMPORT: &str = "import it from a running MinIO, as migrate.md describes";

/// Why something can't be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The bucket has no folder.
    #[error("MinIO's volume has no bucket {0}")]
    NoSuchBucket(String),
    /// One key can't be read. Other keys are unaffected.
    #[error("{0}")]
    Object(String),
    /// The volume as a whole can't be read.
    #[error("{0}")]
    Volume(String),
}

type Result<T> = std::result::Result<T, Error>;

impl Error {
    fn io(action: &str, path: &Path, error: &io::Error) -> Self {
        Self::Volume(format!("can't {action} {}: {error}", path.display()))
    }
}

/// The drives of one MinIO.
pub struct Volume {
    folders: Vec<PathBuf>,
    /// The name of MinIO's system folder. Retiring the volume, once all buckets are imported,
    /// renames that folder.
    system: &'static str,
    id: String,
    sets: Vec<Set>,
    kms_key: Option<StaticKey>,
    names: FolderNames,
}

impl Volume {
    /// Whether MinIO has run on this folder.
    pub fn is_in(folder: &Path) -> bool {
        folder.join(SYSTEM_FOLDER).exists()
    }

    /// Opens a volume. `folders` are MinIO's arguments, in any order. `kms_key` is its
    /// `MINIO_KMS_SECRET_KEY`.
    pub fn open(folders: &[PathBuf], kms_key: Option<StaticKey>) -> Result<Self> {
        Self::open_in(SYSTEM_FOLDER, folders, kms_key)
    }

    /// Opens the settings that [`Self::retire`] has left behind, unless the operator has deleted
    /// them.
    pub fn open_retired(folders: &[PathBuf], kms_key: Option<StaticKey>) -> Result<Self> {
        Self::open_in(release::RETIRED_FOLDER, folders, kms_key)
    }

    fn open_in(
        system: &'static str,
        folders: &[PathBuf],
        kms_key: Option<StaticKey>,
    ) -> Result<Self> {
        let (id, sets) = drives::find(folders, system)?;
        let volume = Self {
            folders: folders.to_vec(),
            system,
            id,
            sets,
            kms_key,
            names: FolderNames::default(),
        };
        volume.check_pools()?;
        Ok(volume)
    }

    /// Whether the volume comes from [`Self::open_retired`].
    pub fn is_retired(&self) -> bool {
        self.system != SYSTEM_FOLDER
    }

    /// The id of MinIO's deployment.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// The folders that it was opened with.
    pub fn folders(&self) -> &[PathBuf] {
        &self.folders
    }
}

/// Returns whether an error shows that the path does not exist, rather than that it can't be read.
/// `IsADirectory` counts: an object with the key `x/xl.meta` creates a folder at the path where the
/// key `x` would have its metadata file.
fn is_absent(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidFilename, IsADirectory, NotADirectory, NotFound};
    matches!(
        error.kind(),
        NotFound | NotADirectory | IsADirectory | InvalidFilename
    )
}

fn damaged(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is damaged"))
}
