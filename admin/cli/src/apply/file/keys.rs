//! The access keys of a cluster file's users. The secrets are read from separate files.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;

use super::ClusterFile;
use super::links::read;

/// An item of a user's `keys`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::apply) struct KeyEntry {
    access_key: Option<String>,
    access_key_file: Option<PathBuf>,
    secret_file: PathBuf,
    #[serde(skip)]
    pub(in crate::apply) pair: KeyPair,
}

#[derive(Clone, Default)]
pub(in crate::apply) struct KeyPair {
    pub(in crate::apply) access_key: String,
    pub(in crate::apply) secret_key: String,
}

impl fmt::Debug for KeyPair {
    /// Never shows the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.access_key)
    }
}

impl KeyEntry {
    fn load(&mut self, folder: &Path) -> anyhow::Result<()> {
        self.pair.access_key = match (&self.access_key, &self.access_key_file) {
            (Some(id), None) => id.clone(),
            (None, Some(file)) => read(&folder.join(file))?,
            _ => bail!("give either `access_key` or `access_key_file`"),
        };
        self.pair.secret_key = read(&folder.join(&self.secret_file))?;
        Ok(())
    }
}

impl ClusterFile {
    /// Reads the files that the key entries refer to, relative to `folder`.
    pub(super) fn load_keys(&mut self, folder: &Path) -> anyhow::Result<()> {
        let mut seen = BTreeSet::new();
        for user in &mut self.user {
            for key in user.keys.iter_mut().flatten() {
                key.load(folder)
                    .with_context(|| format!("a key of user {}", user.name.get_ref()))?;
                let id = &key.pair.access_key;
                ensure!(
                    seen.insert(id.clone()),
                    "the access key {id} is listed twice"
                );
            }
        }
        Ok(())
    }
}
