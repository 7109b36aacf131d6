//! Versions that were first written elsewhere, and keep their id, ETag and date here.
//!
//! Such a *foreign* version is either imported from another S3 service, or replicated from another
//! bucket as a *replica*. A *link* is the connection to the other service.

pub(crate) mod insert;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::command::{CompleteUpload, DeleteObject, PutObject};
use crate::model::{Attributes, BucketId, LockState, Version, VersionId, VersionLock};
use crate::snapshots::forks::is_inherited;

/// The original identity of a version, which a write uses instead of generating a new one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Foreign {
    /// Its id.
    pub version_id: VersionId,
    /// Its Last-Modified.
    pub last_modified_ms: u64,
    /// Its ETag, which need not be an MD5.
    pub etag: String,
    /// The version's place among the key's versions.
    pub arrival: Arrival,
}

/// How a foreign version arrives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Arrival {
    /// From the source of an import.
    Import(ImportPosition),
    /// By replication from another bucket. Versions are ordered by date, then by origin.
    Replica {
        /// The store and bucket in which it was written.
        origin: String,
    },
}

/// The position of an imported version among its key's versions. The write fails with
/// `SourceChanged` if the key is no longer as described.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ImportPosition {
    /// The id of the next newer imported version. The new version is inserted just below it.
    pub beneath: Option<VersionId>,
    /// The `uid` of the key's newest imported version at the time when the source was listed.
    pub newest: Option<Uuid>,
    /// The `uid` of an outdated copy of the same version, which this write replaces.
    pub replaces: Option<Uuid>,
    /// The version's object lock at the source.
    pub lock: LockState,
}

/// The write that supplies a foreign version's content.
#[derive(Debug)]
#[allow(missing_docs)]
pub enum ForeignWrite {
    Put(Box<PutObject>),
    Complete(CompleteUpload),
    Marker(DeleteObject),
}

/// The creator of a version or an upload, recorded where links and imports need it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Provenance {
    /// An import.
    Import,
    /// Replication. The value names the store and bucket in which the version was first written.
    Replica(Box<str>),
    /// A lifecycle rule. Such delete markers are not replicated.
    Lifecycle,
}

/// Where a version was found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VersionLocation {
    /// In this store.
    Local,
    /// Only at the source of an import. The version has no rows in this store, so its uid and
    /// sequence are placeholders.
    AtSource {
        /// The source's `x-amz-restore`.
        restore: Option<String>,
    },
}

// CopyObject copies the attributes, including the provenance, but its result is not a foreign
// version. So the provenance is trusted only if the uid has the special form that foreign versions
// get, which `is_inherited` tests for.
impl Version {
    /// An empty current version at the source of an import.
    pub fn at_source(bucket: BucketId, key: &str, version_id: VersionId) -> Self {
        Self {
            uid: Uuid::nil(),
            bucket,
            key: key.into(),
            sequence: 0,
            version_id,
            is_current: true,
            is_delete_marker: false,
            size: 0,
            etag: String::new(),
            last_modified_ms: 0,
            parts: None,
            attributes: Attributes::default(),
            lock: VersionLock::default(),
            location: VersionLocation::AtSource { restore: None },
        }
    }

    /// Whether it was found at the source of an import.
    pub const fn is_at_source(&self) -> bool {
        matches!(self.location, VersionLocation::AtSource { .. })
    }

    /// Whether an import created it.
    pub fn is_imported(&self) -> bool {
        is_inherited(&self.uid) && self.attributes.provenance == Some(Provenance::Import)
    }

    /// Whether the version is the delete marker of a lifecycle rule, which exists in this store
    /// only.
    pub(crate) fn is_expiry(&self) -> bool {
        self.attributes.provenance == Some(Provenance::Lifecycle)
    }

    /// Where it was written, if it arrived over a link.
    pub fn replica_origin(&self) -> Option<&str> {
        match &self.attributes.provenance {
            Some(Provenance::Replica(origin))
                if is_inherited(&self.uid) && !self.version_id.is_null() =>
            {
                Some(origin)
            }
            _ => None,
        }
    }
}
