//! Resolves the version and the bytes that a read refers to: lookups, conditions, ranges and parts.
//!
//! A version's data is a list of *slices*, each a range of a stored blob. A lookup can return the
//! first slice too, which saves a query for most reads.

use std::ops::Range;

use futures::FutureExt;
use holdfast_metadata::model::{Bucket, Detail, LocatedSlice, ObjectPart, Version};
use holdfast_metadata::regions::Replication;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::name::{BucketName, ObjectKey, PartNumber, VersionId};
use holdfast_s3::op::{
    ByteRange, ChecksumType, GetObjectInput, HeadObjectInput, HeadObjectOutput, ObjectChecksum,
    ObjectHead, OperationKind, ResponseOverrides, Select, TagSet,
};
use holdfast_types::Region;
use http::header::{CACHE_CONTROL, EXPIRES};

use crate::access::{self, Object};
use crate::ops::encryption::check_key;
use crate::ops::error::{Target, provoked};
use crate::ops::{Handler, convert, object_lock};

/// Maximum number of lookups if a version disappears between two queries. The queries are less than
/// a millisecond apart, so even a constantly overwritten key is found.
pub(crate) const MAX_LOOKUPS: u32 = 10;

/// A version that is not a delete marker, and its bucket.
#[derive(Debug)]
pub(crate) struct FoundObject {
    pub(crate) bucket: Bucket,
    pub(crate) version: Version,
    /// The slice that contains the first requested byte, if a byte was requested.
    pub(crate) first: Option<LocatedSlice>,
    /// The state of replication to other regions, if any applies and the lookup requested it.
    pub(crate) replication: Option<Replication>,
    /// The regions that have all the version's data, if the lookup requested them.
    durable_in: Vec<Region>,
}

/// The headers and byte range of a read's response.
#[derive(Debug)]
pub(crate) struct ReadResponse {
    pub(crate) head: ObjectHead,
    /// The bytes that are sent, if a range or a part was selected. Empty only for an empty part.
    pub(crate) range: Option<Range<u64>>,
}

impl ReadResponse {
    /// Returns the range of bytes to send.
    pub(crate) fn bytes(&self) -> Range<u64> {
        self.range.clone().unwrap_or(0..self.head.object_len)
    }
}

impl FoundObject {
    /// Returns the ETag and Last-Modified, against which conditions are evaluated.
    pub(crate) fn validators(&self) -> (holdfast_s3::op::ETag, Timestamp) {
        (
            convert::etag(&self.version.etag),
            Timestamp::from_ms(self.version.last_modified_ms),
        )
    }

    /// Returns the version id for a response, or `None` if versioning was never enabled on the
    /// bucket.
    pub(crate) fn shown_id(&self) -> Result<Option<VersionId>, S3Error> {
        convert::shown_version_id(self.bucket.versioning, &self.version)
    }

    fn head(&self) -> Result<ObjectHead, S3Error> {
        let (etag, last_modified) = self.validators();
        let stored = &self.version.attributes;
        Ok(ObjectHead {
            etag,
            last_modified,
            object_len: self.version.size,
            version_id: self.shown_id()?,
            attributes: convert::object_attributes(stored),
            storage_class: convert::storage_class(stored.storage_class.as_deref())?,
            restore: super::restore::status(&self.version),
            checksum: stored
                .checksum
                .as_ref()
                .map(convert::object_checksum)
                .transpose()?,
            parts_count: None,
            encryption: None,
            lock: object_lock::shown_lock(&self.version.lock),
            expiration: None,
            durable_in: self.durable_in.iter().map(Region::to_string).collect(),
            served_from: None,
            replication: None,
        })
    }
}

impl Handler {
    /// Looks up the object version that a request names, and authorizes access to it.
    ///
    /// # Errors
    /// A delete marker gives `NoSuchKey` if it is the current version, and `MethodNotAllowed` if it
    /// was requested by id. A missing key gives `AccessDenied` if the caller may not list it.
    #[tracing::instrument(level = "debug", skip_all)]
    pub(crate) async fn find(
        &self,
        bucket_name: &BucketName,
        key: &ObjectKey,
        version_id: Option<&VersionId>,
    ) -> Result<FoundObject, S3Error> {
        self.find_with(bucket_name, key, version_id, None, Detail::Plain)
            .await
    }

    /// Like `find`, for a copy or rename that reuses the version's data. In a single-region store,
    /// also returns the first slice.
    pub(crate) async fn find_to_share(
        &self,
        bucket_name: &BucketName,
        key: &ObjectKey,
        version_id: Option<&VersionId>,
    ) -> Result<FoundObject, S3Error> {
        let select = (self.blobs.region_count() <= 1).then_some(Select::All);
        self.find_with(bucket_name, key, version_id, select, Detail::Plain)
            .await
    }

    /// Like `find`, but also returns the slice in which `select` begins.
    async fn find_with(
        &self,
        bucket_name: &BucketName,
        key: &ObjectKey,
        version_id: Option<&VersionId>,
        select: Option<Select>,
        detail: Detail,
    ) -> Result<FoundObject, S3Error> {
        let bucket = self.bucket_context(bucket_name).await?;
        let found = self
            .look_up(
                (bucket_name, &bucket.bucket),
                key,
                version_id,
                select,
                detail,
            )
            .await;
        let object = Object::named(bucket_name, &bucket, key, version_id);
        match &found {
            Ok(found) => access::authorize_version(&self.request, object, &found.version)?,
            Err(error) if is_missing(error) => access::authorize_missing(&self.request, object)?,
            Err(_) => {}
        }
        found
    }

    /// [`Self::find_with`] without authorization.
    pub(crate) async fn look_up(
        &self,
        (bucket_name, bucket): (&BucketName, &Bucket),
        key: &ObjectKey,
        version_id: Option<&VersionId>,
        select: Option<Select>,
        detail: Detail,
    ) -> Result<FoundObject, S3Error> {
        let found = self
            .find_visible((bucket_name, bucket), key, version_id, select, detail)
            .await?;
        let authorized = self.request.bucket_named(bucket_name);
        if authorized.is_some_and(|it| it.bucket.id != found.bucket.id) {
            // The bucket was deleted, and another one was created with the same name.
            return Err(S3Error::no_such_bucket(bucket_name));
        }
        let version = found.version;
        if version.is_delete_marker {
            let marker = convert::version_id(&version.version_id)?;
            return Err(match version_id {
                None => S3Error::deleted(key, &marker),
                Some(_) => {
                    let last_modified = Timestamp::from_ms(version.last_modified_ms);
                    S3Error::version_is_delete_marker(&marker, last_modified)
                }
            });
        }
        Ok(FoundObject {
            bucket: found.bucket,
            version,
            first: found.first,
            replication: found.replication,
            durable_in: found.durable_in,
        })
    }

    /// Looks up the version for a read, with the slice in which `select` begins. Checks the
    /// conditions, and returns the version with its response headers and range.
    pub(crate) async fn prepare_read(
        &self,
        input: &GetObjectInput,
        select: Option<Select>,
    ) -> Result<(FoundObject, ReadResponse), S3Error> {
        let detail = match self.blobs.region_count() {
            0 | 1 => Detail::Plain,
            _ => Detail::WithRegions,
        };
        for _ in 0..MAX_LOOKUPS {
            let (key, version_id) = (&input.key, input.version_id.as_ref());
            let found = self
                .find_with(&input.bucket, key, version_id, select, detail)
                .await?;
            if let Some(view) = self.view(&found, input).await? {
                return Ok((found, view));
            }
        }
        Err(kept_changing())
    }

    /// Checks the conditions and builds the response headers and range. Returns `None` if the
    /// version no longer exists.
    async fn view(
        &self,
        found: &FoundObject,
        input: &GetObjectInput,
    ) -> Result<Option<ReadResponse>, S3Error> {
        let key = input.customer_key.as_ref();
        let encryption = check_key(&found.version.attributes, key)?;
        let (etag, last_modified) = found.validators();
        let conditions = input.conditions.at(self.now());
        conditions
            .check_read(&etag, last_modified)
            .map_err(|error| with_cache_headers(error, found, &input.overrides))?;
        let select = match input.select {
            Select::Range(_) if !conditions.allows_range(&etag, last_modified) => Select::All,
            select => select,
        };
        let mut head = ObjectHead {
            encryption,
            expiration: self.expiration_of(&found.bucket, &found.version).await,
            replication: self
                .replication_status(&found.bucket, &found.version, found.replication)
                .await?,
            ..found.head()?
        };
        self.hide_unreadable(&mut head, found, input).await?;
        let range = match (select, found.version.parts) {
            (Select::All, _) => None,
            // A suffix range of an empty object returns the whole object.
            (Select::Range(ByteRange::Last { len: 1.. }), _) if found.version.size == 0 => None,
            (Select::Range(range), _) => Some(range.resolve(found.version.size)?),
            (Select::Part(number), None) => whole_as_part(&found.version, number)?,
            (Select::Part(number), Some(count)) => {
                head.parts_count = Some(count);
                match self.part(input, &found.version, number).await? {
                    Some(part) => {
                        head.checksum = checksum_of_part(&head, &part)?;
                        Some(part.start..part.start + part.size)
                    }
                    None if self.is_replaced(input, &found.version).boxed().await? => {
                        return Ok(None);
                    }
                    None => return Err(no_such_part(number, count)),
                }
            }
        };
        Ok(Some(ReadResponse { head, range }))
    }

    /// Removes the tag count and the lock from a response if the caller may not read them.
    async fn hide_unreadable(
        &self,
        head: &mut ObjectHead,
        found: &FoundObject,
        input: &GetObjectInput,
    ) -> Result<(), S3Error> {
        if head.attributes.tags.is_empty() && head.lock.is_empty() {
            return Ok(());
        }
        let bucket = self.bucket_context(&input.bucket).await?;
        let object = Object::named(
            &input.bucket,
            &bucket,
            &input.key,
            input.version_id.as_ref(),
        );
        let is_allowed = |kind| access::would_allow(&self.request, kind, object, &found.version);
        if !is_allowed(OperationKind::GetObjectTagging) {
            head.attributes.tags = TagSet::default();
        }
        head.lock
            .retention
            .take_if(|_| !is_allowed(OperationKind::GetObjectRetention));
        head.lock
            .legal_hold
            .take_if(|_| !is_allowed(OperationKind::GetObjectLegalHold));
        Ok(())
    }

    /// Looks up a part. Returns `None` if it does not exist.
    async fn part(
        &self,
        input: &GetObjectInput,
        version: &Version,
        number: PartNumber,
    ) -> Result<Option<ObjectPart>, S3Error> {
        let number = u32::from(number.get());
        if version.is_at_source() {
            return Ok(self
                .source()?
                .parts(self, version, number - 1, 1)
                .await?
                .pop());
        }
        let part = self.metadata.object_part(version.uid, number).await;
        let target = Target::object(&input.bucket, &input.key, input.version_id.as_ref());
        part.map_err(|e| target.error(e))
    }

    async fn is_replaced(
        &self,
        input: &GetObjectInput,
        version: &Version,
    ) -> Result<bool, S3Error> {
        let version_id = input.version_id.as_ref();
        let latest = self.find(&input.bucket, &input.key, version_id).await?;
        Ok(latest.version.uid != version.uid)
    }

    pub(crate) async fn head_object(
        &self,
        input: &HeadObjectInput,
    ) -> Result<HeadObjectOutput, S3Error> {
        let (_, ReadResponse { head, range }) = self.prepare_read(input, None).await?;
        Ok(HeadObjectOutput { head, range })
    }
}

/// Whether a lookup found no object: no such key or version, or a delete marker.
const fn is_missing(error: &S3Error) -> bool {
    matches!(
        error.code(),
        ErrorCode::NoSuchKey | ErrorCode::NoSuchVersion | ErrorCode::MethodNotAllowed
    )
}

/// Adds the cache freshness headers to a 304, as RFC 9110 (15.4.5) requires.
fn with_cache_headers(
    mut error: S3Error,
    found: &FoundObject,
    overrides: &ResponseOverrides,
) -> S3Error {
    if error.code() != ErrorCode::NotModified {
        return error;
    }
    let stored = &found.version.attributes.headers;
    for (name, overridden) in [
        (CACHE_CONTROL, &overrides.cache_control),
        (EXPIRES, &overrides.expires),
    ] {
        if let Some(text) = overridden.as_ref().or_else(|| stored.get(name.as_str())) {
            error = error.with_text_header(name, text);
        }
    }
    error
}

/// Returns the checksum to send with a part. If the object's checksum is composite, this is the
/// part's checksum. Otherwise it is the object's checksum, but only if the part is the whole
/// object.
fn checksum_of_part(
    head: &ObjectHead,
    part: &ObjectPart,
) -> Result<Option<ObjectChecksum>, S3Error> {
    let object_checksum = head.checksum.as_ref();
    if !object_checksum.is_some_and(|checksum| checksum.kind == ChecksumType::Composite) {
        return Ok(object_checksum
            .filter(|_| part.size == head.object_len)
            .cloned());
    }
    let checksum_of_this_part = part.checksum.as_ref();
    let checksum_of_this_part = checksum_of_this_part
        .map(convert::part_checksum)
        .transpose()?;
    Ok(checksum_of_this_part.map(|checksum| ObjectChecksum {
        checksum,
        kind: ChecksumType::Composite,
        parts: None,
    }))
}

/// Treats an object that was not uploaded in parts as a single part with number 1.
fn whole_as_part(version: &Version, number: PartNumber) -> Result<Option<Range<u64>>, S3Error> {
    match number.get() {
        1 => Ok((version.size > 0).then_some(0..version.size)),
        _ => Err(no_such_part(number, 1)),
    }
}

/// Returns the error for a request whose version was replaced during every lookup.
pub(crate) fn kept_changing() -> S3Error {
    provoked("Other writes kept replacing the object while it was looked up. Please retry.")
}

fn no_such_part(number: PartNumber, count: u32) -> S3Error {
    S3Error::new(ErrorCode::InvalidPartNumber)
        .with("PartNumberRequested", number.to_string())
        .with("ActualPartCount", count.to_string())
}
