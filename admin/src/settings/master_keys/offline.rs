//! Read-only access to the master keys, for commands that run without a server.
//!
//! A single server keeps its master keys in a key file, or as secret shares on its drives. A *set*
//! is a group of shares that were generated together.

use std::path::Path;

use holdfast_sealing::{Keyring, MasterKey};
use holdfast_storage_node::folders::FoundDrive;
use holdfast_types::ClusterId;
use zeroize::Zeroizing;

use super::error::MasterKeysError;
use super::file;
use super::holder::ShareDrive;
use super::keeper::environment_keys;
use super::share::ids;
use super::survey::{ShareScan, merge};

/// The keys in a store's key file and on its drives.
pub struct StoredKeys {
    keys: Vec<MasterKey>,
    /// The ids of the keys in the newest set for which too few shares were found.
    pub incomplete: Vec<String>,
}

impl StoredKeys {
    /// Reads the keys from the file and the drives. Blocks on disk I/O. `drives` holds the id and
    /// the drives of one store.
    ///
    /// # Errors
    /// If the file exists and can't be read.
    pub fn read(
        file: &Path,
        drives: Option<(ClusterId, Vec<FoundDrive>)>,
    ) -> Result<Self, MasterKeysError> {
        let scan = drives.map_or_else(ShareScan::default, |(cluster, drives)| {
            ShareScan::take(
                cluster,
                &Vec::from_iter(drives.into_iter().map(ShareDrive::from)),
            )
        });
        let mut keys = file::read(file)?;
        let newest = scan.sets.first().map(|it| it.header.keys.clone());
        let rebuilt = scan.sets.into_iter().filter_map(|it| it.keys);
        for found_keys in rebuilt.chain(scan.drives.into_values().map(|it| it.copy)) {
            merge(&mut keys, found_keys);
        }
        let mut incomplete = newest.unwrap_or_default();
        incomplete.retain(|it| !ids(&keys).contains(it));
        Ok(Self { keys, incomplete })
    }

    /// Returns the ids of the keys, newest first.
    pub fn ids(&self) -> Vec<String> {
        ids(&self.keys)
    }

    /// Returns the text of a key file with these keys.
    pub fn file_text(&self) -> Zeroizing<String> {
        file::text(&self.keys)
    }

    /// Returns a keyring for decryption, which also has the environment's keys and the key
    /// `derived` from MinIO's. It may be empty.
    ///
    /// # Errors
    /// If the environment has a malformed key.
    pub fn into_keyring(self, derived: Option<MasterKey>) -> Result<Keyring, MasterKeysError> {
        let keys = environment_keys()?.into_iter().chain(derived);
        Ok(Keyring::shared(keys.chain(self.keys)))
    }
}
