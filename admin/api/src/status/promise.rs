//! How many drive failures a store survives.

use serde::{Deserialize, Serialize};

/// How many of this region's online drives can be lost now, for one storage policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProtectionView {
    /// The policy's layout for large objects.
    pub layout: String,
    /// The number of disks, if some drives share one. The other figures count drives.
    pub shared_disks: Option<usize>,
    /// The lowest of the three figures below and of that for the master keys; `null` while the stored objects are being counted.
    pub survives: Option<usize>,
    /// For an object that is uploaded now; `null` if uploads are refused.
    pub new_objects: Option<usize>,
    /// For the weakest stored object of any policy; `null` if there is none, or while they are being counted.
    pub stored_objects: Option<usize>,
    /// For the metadata, if the data folder is lost too; `null` with PostgreSQL.
    pub metadata: Option<usize>,
    /// The same in words. The first sentence follows the layout's name and a colon.
    pub sentences: Vec<String>,
}

impl ProtectionView {
    /// Returns one line per sentence. The first line starts with the layout.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = self.sentences.clone();
        if let Some(first) = lines.first_mut() {
            *first = format!("{}: {first}", self.layout);
        }
        lines
    }
}
