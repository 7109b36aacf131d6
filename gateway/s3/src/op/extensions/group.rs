//! Atomic groups, an extension of S3. Writes that name a group become visible together when it is
//! committed.

use http::HeaderMap;
use uuid::Uuid;

use crate::error::{ErrorCode, S3Error};
use crate::header;
use crate::name::{BucketName, ObjectKey, VersionId};
use crate::op::{ETag, OperationKind};

/// A group's id: 32 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupId(pub Uuid);

/// CreateGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CreateGroupInput {
    /// The bucket.
    pub bucket: BucketName,
}

/// GetGroup, CommitGroup and AbortGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The group.
    pub id: GroupId,
}

/// The response to CreateGroup, GetGroup and CommitGroup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOutput {
    /// The group.
    pub id: GroupId,
    /// Whether the group is committed, which makes its writes visible.
    pub is_committed: bool,
    /// The group's writes, sorted by key.
    pub writes: Vec<GroupEntry>,
    /// The regions that have all of the group's data. Set only by GetGroup.
    pub durable_in: Vec<String>,
}

/// One write in a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEntry {
    /// The key.
    pub key: ObjectKey,
    /// The id of the version or delete marker, if the bucket is versioned.
    pub version_id: Option<VersionId>,
    /// The object's ETag and size, or `None` for a delete.
    pub object: Option<(ETag, u64)>,
}

impl GroupId {
    /// Parses a group id.
    ///
    /// # Errors
    /// `NoSuchGroup` if the text is not a valid id.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        let id = Uuid::try_parse(text.trim());
        id.map(Self)
            .map_err(|_| S3Error::new(ErrorCode::NoSuchGroup))
    }

    /// Returns the group that a request's write belongs to, if any.
    ///
    /// # Errors
    /// `InvalidRequest` if the operation can't be part of a group. `NoSuchGroup` for an invalid id.
    pub fn of_write(kind: OperationKind, headers: &HeaderMap) -> Result<Option<Self>, S3Error> {
        let mut values = headers.get_all(header::GROUP).iter();
        let Some(value) = values.next() else {
            return Ok(None);
        };
        let can_be_staged = matches!(
            kind,
            OperationKind::PutObject
                | OperationKind::CopyObject
                | OperationKind::CompleteMultipartUpload
                | OperationKind::DeleteObject
                | OperationKind::DeleteObjects
        );
        if !can_be_staged {
            return Err(S3Error::invalid_request(format!(
                "{} can't be part of a group. Send x-holdfast-group with PutObject, CopyObject, \
                 CompleteMultipartUpload, DeleteObject and DeleteObjects only.",
                kind.name()
            )));
        }
        if values.any(|other| other != value) {
            return Err(S3Error::invalid_request("A write belongs to one group."));
        }
        Self::parse(&String::from_utf8_lossy(value.as_bytes())).map(Some)
    }
}
