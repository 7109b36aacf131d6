//! The ids of buckets and versions.

use serde::{Deserialize, Serialize};

/// A bucket's numeric id. Names can be reused, but ids never are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BucketId(pub i64);

/// A version's id as S3 shows it: `null`, 32 lower-case hexadecimal digits, or an imported id.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VersionId(pub String);

impl VersionId {
    /// Returns the id of null versions.
    pub fn null() -> Self {
        Self("null".to_owned())
    }

    /// Whether this is the null version's id.
    pub fn is_null(&self) -> bool {
        self.0 == "null"
    }
}
