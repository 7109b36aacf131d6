//! The rows of the change log, which record each change to an object version and who made it.
//!
//! A row is written in the same transaction as the change that it describes. A key's rows are
//! ordered by [`Change::sequence`]. A reader that saves its [`ChangeCursor`] misses no change.

use serde::{Deserialize, Serialize};

use crate::id::{BucketId, VersionId};

/// One row of the change log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    /// The reader's position after this row.
    pub cursor: ChangeCursor,
    /// The bucket.
    pub bucket: BucketId,
    /// The key.
    pub key: Vec<u8>,
    /// The key's sequence number, which orders the changes to one key.
    pub sequence: u64,
    /// The effect on the version.
    pub kind: ChangeKind,
    /// The operation that made the change.
    pub event: ChangeEvent,
    /// The affected version.
    pub version_id: VersionId,
    /// The version's size in bytes, or 0 for a delete marker.
    pub size: u64,
    /// The version's ETag without quotes. Empty for a delete marker.
    pub etag: String,
    /// The storage class that a [`ChangeEvent::Transition`] gave the version.
    pub storage_class: Option<String>,
    /// The access key that requested the change. `None` if there was no request, as for lifecycle
    /// actions.
    pub principal: Option<String>,
    /// The client address of the request, if there was one.
    pub source_address: Option<String>,
    /// The id of the request, if there was one.
    pub request_id: Option<String>,
    /// The time of the change.
    pub at_ms: u64,
    /// The number of the bucket's notification configuration at that time, or 0 if it had none.
    pub notification: u64,
}

/// The effect of a change. This is all that a consumer needs to maintain a copy of the namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeKind {
    /// A version was created.
    Put,
    /// A delete marker was created.
    Marker,
    /// A version or delete marker was removed.
    Delete,
    /// A version's tags, retention, legal hold or storage class changed.
    Update,
}

impl ChangeKind {
    /// Returns the value that is stored in the database.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Marker => "marker",
            Self::Delete => "delete",
            Self::Update => "update",
        }
    }

    /// Parses the stored value.
    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Put, Self::Marker, Self::Delete, Self::Update];
        all.into_iter().find(|kind| kind.text() == text)
    }
}

/// The operation that made a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeEvent {
    /// PutObject created the version.
    Put,
    /// A form upload created the version.
    Post,
    /// CopyObject created the version.
    Copy,
    /// CompleteMultipartUpload created the version.
    Complete,
    /// A request permanently deleted the version.
    Delete,
    /// A request created a delete marker.
    Marker,
    /// A lifecycle rule permanently deleted the version.
    ExpireDelete,
    /// A lifecycle rule created a delete marker.
    ExpireMarker,
    /// The version's tags were replaced.
    PutTags,
    /// The version's tags were removed.
    DeleteTags,
    /// The version's retention was changed.
    PutRetention,
    /// The version's legal hold was set or removed.
    PutLegalHold,
    /// A lifecycle rule changed the version's storage class.
    Transition,
}

impl ChangeEvent {
    /// The events that have their own stored value.
    const STORED: [Self; 12] = [
        Self::Put,
        Self::Post,
        Self::Copy,
        Self::Complete,
        Self::Delete,
        Self::Marker,
        Self::ExpireDelete,
        Self::ExpireMarker,
        Self::PutTags,
        Self::DeleteTags,
        Self::PutRetention,
        Self::PutLegalHold,
    ];

    /// Returns the event's effect on the version.
    pub const fn kind(self) -> ChangeKind {
        match self {
            Self::Put | Self::Post | Self::Copy | Self::Complete => ChangeKind::Put,
            Self::Marker | Self::ExpireMarker => ChangeKind::Marker,
            Self::Delete | Self::ExpireDelete => ChangeKind::Delete,
            Self::PutTags
            | Self::DeleteTags
            | Self::PutRetention
            | Self::PutLegalHold
            | Self::Transition => ChangeKind::Update,
        }
    }

    /// Returns the value that is stored in the database.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Post => "post",
            Self::Copy => "copy",
            Self::Complete => "complete",
            Self::Delete => "delete",
            Self::Marker => "marker",
            Self::ExpireDelete => "expire_delete",
            Self::ExpireMarker => "expire_marker",
            // A transition is stored as `put_tags`, because the column's CHECK constraint could not
            // be widened during a rolling upgrade. Readers recognise it by the row's
            // `storage_class`.
            Self::PutTags | Self::Transition => "put_tags",
            Self::DeleteTags => "delete_tags",
            Self::PutRetention => "put_retention",
            Self::PutLegalHold => "put_legal_hold",
        }
    }

    /// Parses the stored value.
    pub fn parse(text: &str) -> Option<Self> {
        Self::STORED.into_iter().find(|event| event.text() == text)
    }
}

/// A position in the change log: a transaction id and a row number. The transaction id is 0 on
/// SQLite.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ChangeCursor {
    /// PostgreSQL's 64-bit transaction id.
    pub transaction: u64,
    /// The row's number.
    pub number: u64,
}

/// Whether a bucket keeps old versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Versioning {
    /// Versioning was never enabled. Each key has one null version, which writes replace.
    Unversioned,
    /// Each write creates a version with its own id.
    Enabled,
    /// Versioning was enabled earlier. Writes replace the null version, and other versions are
    /// kept.
    Suspended,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_values_round_trip_and_are_allowed_by_the_schema() {
        let schema = include_str!("../../src/schema/0001_first.sql");
        let changes = schema.split("CREATE TABLE changes").nth(1).unwrap();
        let table = changes.split("CREATE ").next().unwrap();
        for event in ChangeEvent::STORED {
            assert_eq!(ChangeEvent::parse(event.text()).unwrap(), event);
            let kind = event.kind();
            assert_eq!(ChangeKind::parse(kind.text()).unwrap(), kind);
            assert!(table.contains(&format!("'{}'", event.text())), "{event:?}");
            assert!(table.contains(&format!("'{}'", kind.text())), "{kind:?}");
        }
        assert!(ChangeEvent::parse("x").is_none());
        assert!(ChangeKind::parse("x").is_none());
    }
}
