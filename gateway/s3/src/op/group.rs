//! Atomic groups, an extension of S3: writes that name a group become visible with its commit.

use http::HeaderMap;
use uuid::Uuid;

use super::{ETag, OperationKind};
use crate::error::{ErrorCode, S3Error};
use crate::header;
use crate::name::{BucketName, ObjectKey, VersionId};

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

/// What CreateGroup, GetGroup and CommitGroup answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOutput {
    /// The group.
    pub id: GroupId,
    /// Whether its writes are published.
    pub is_committed: bool,
    /// Its writes, by key.
    pub writes: Vec<GroupEntry>,
    /// The regions that have all its bytes. Only GetGroup says it.
    pub durable_in: Vec<String>,
}

/// A write of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupEntry {
    /// Its key.
    pub key: ObjectKey,
    /// The id of its version or delete marker, where the bucket has versions.
    pub version_id: Option<VersionId>,
    /// The object's tag and size; `None` for a delete.
    pub object: Option<(ETag, u64)>,
}

impl GroupId {
    /// # Errors
    /// `NoSuchGroup` for what can't be an id.
    pub fn parse(text: &str) -> Result<Self, S3Error> {
        let id = Uuid::try_parse(text.trim());
        id.map(Self)
            .map_err(|_| S3Error::new(ErrorCode::NoSuchGroup))
    }

    /// The group that a request's write belongs to.
    ///
    /// # Errors
    /// `InvalidRequest` where the operation would take effect outside the group; `NoSuchGroup`.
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
