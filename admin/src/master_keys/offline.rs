//! The master keys for commands that run without a server. They change nothing.

use std::path::Path;

use holdfast_sealing::{Keyring, MasterKey};
use holdfast_storage_node::folders::FoundDrive;
use holdfast_types::ClusterId;
use zeroize::Zeroizing;

use super::error::MasterKeysError;
use super::file;
use super::holder::Holder;
use super::keeper::environment_keys;
use super::share::ids;
use super::survey::{Survey, merge};

/// The keys in a store's key file and on its drives.
pub struct StoredKeys {
    keys: Vec<MasterKey>,
    /// The ids of further keys in the newest shares, of which too few were found.
    pub incomplete: Vec<String>,
}

impl StoredKeys {
    /// Blocks on the disks. `drives` are those of one store, with its id.
    ///
    /// # Errors
    /// If the file exists and can't be read.
    pub fn read(
        file: &Path,
        drives: Option<(ClusterId, Vec<FoundDrive>)>,
    ) -> Result<Self, MasterKeysError> {
        let survey = drives.map_or_else(Survey::default, |(cluster, drives)| {
            Survey::take(
                cluster,
                &Vec::from_iter(drives.into_iter().map(Holder::from)),
            )
        });
        let mut keys = file::read(file)?;
        let newest = survey.sets.first().map(|it| it.header.keys.clone());
        let rebuilt = survey.sets.into_iter().filter_map(|it| it.keys);
        for more in rebuilt.chain(survey.drives.into_values().map(|it| it.copy)) {
            merge(&mut keys, more);
        }
        let mut incomplete = newest.unwrap_or_default();
        incomplete.retain(|it| !ids(&keys).contains(it));
        Ok(Self { keys, incomplete })
    }

    /// Their ids, newest first.
    #[must_use]
    pub fn ids(&self) -> Vec<String> {
        ids(&self.keys)
    }

    /// The content of a key file with them.
    #[must_use]
    pub fn file_text(&self) -> Zeroizing<String> {
        file::text(&self.keys)
    }

    /// A ring for decrypting, with the environment's keys and the one `derived` from MinIO's. It may be empty.
    ///
    /// # Errors
    /// If the environment has a malformed key.
    pub fn into_keyring(self, derived: Option<MasterKey>) -> Result<Keyring, MasterKeysError> {
        let keys = environment_keys()?.into_iter().chain(derived);
        Ok(Keyring::shared(keys.chain(self.keys)))
    }
}
