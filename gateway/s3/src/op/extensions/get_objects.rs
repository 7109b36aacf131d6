//! GetObjects, Holdfast's own operation that reads many objects in one request.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_model::timestamp::Timestamp;

use crate::error::S3Error;
use crate::name::{BucketName, ObjectKey};
use crate::op::object::GetObjectOutput;
use crate::op::range::ByteRange;

/// GetObjects: 1 to [`GetObjectsInput::MAX_OBJECTS`] objects of one bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GetObjectsInput {
    /// The bucket.
    pub bucket: BucketName,
    /// The objects to read, in order. The store authorizes each key.
    pub objects: Arc<[ObjectToGet]>,
}

impl GetObjectsInput {
    /// Maximum number of objects per request.
    pub const MAX_OBJECTS: usize = 5000;
}

/// One object of GetObjects: the current version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectToGet {
    /// The key.
    pub key: ObjectKey,
    /// The byte range, or `None` for the whole object.
    pub range: Option<ByteRange>,
}

/// The result of GetObjects: one entry for each requested object, in order. An `Err` aborts the
/// connection.
pub type GetObjectsOutput = BoxStream<'static, Result<ObjectsPiece, S3Error>>;

/// The next entries of GetObjects.
#[derive(Debug)]
pub enum ObjectsPiece {
    /// Objects that were read into memory, or could not be read.
    Buffered(Vec<(ObjectKey, Result<BufferedObject, S3Error>)>),
    /// One object that is too large to buffer.
    Streamed(ObjectKey, Box<GetObjectOutput>),
}

/// The requested bytes of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BufferedObject {
    /// The object's modification time.
    pub last_modified: Timestamp,
    /// The bytes, in pieces.
    pub bytes: Vec<Bytes>,
}
