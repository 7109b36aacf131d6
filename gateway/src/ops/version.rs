//! Which version a read means, and what of it: lookups, conditions, ranges, parts.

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

use super::Handler;
use super::convert;
use super::encryption::check_key;
use super::error::{Target, provoked};
use super::object_lock;
use crate::access::{self, Object};

/// How often a version that went away between two questions is looked up again. Two questions are
/// less than a millisecond apart, so even a key that is overwritten all the time is found.
pub(super) const LOOKUPS: u32 = 10;

/// A version that is an object, and the bucket it was found in.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) bucket: Bucket,
    pub(super) version: Version,
    /// Where the first byte is that was asked for, if one was.
    pub(super) first: Option<LocatedSlice>,
    /// Whether all regions have it that are to get it: for who asked for no byte.
    pub(super) replication: Option<Replication>,
    /// The regions that have all its bytes, if that was asked.
    durable_in: Vec<Region>,
}

/// What a read of a version shows.
#[derive(Debug)]
pub(super) struct View {
    pub(super) head: ObjectHead,
    /// The bytes that are sent, if a range or a part was selected. Empty only for an empty part.
    pub(super) range: Option<Range<u64>>,
}

impl View {
    /// The bytes that are sent.
    pub(super) fn bytes(&self) -> Range<u64> {
        self.range.clone().unwrap_or(0..self.head.object_len)
    }
}

impl Found {
    /// The version's tag and Last-Modified, on which conditions are decided.
    pub(super) fn validators(&self) -> (holdfast_s3::op::ETag, Timestamp) {
        (
            convert::etag(&self.version.etag),
            Timestamp::from_ms(self.version.last_modified_ms),
        )
    }

    /// The version's id as it is sent: none where the bucket never had versions.
    pub(super) fn shown_id(&self) -> Result<Option<VersionId>, S3Error> {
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
    /// The version that a request names, if it is an object and the caller may access it.
    ///
    /// # Errors
    /// A delete marker is `NoSuchKey` where it is the current version, and `MethodNotAllowed` where
    /// it was named. A caller who may not list the key gets `AccessDenied` for one that is missing.
    #[tracing::instrument(level = "debug", skip_all)]
    pub(super) async fn find(
        &self,
        bucket_name: &BucketName,
        key: &ObjectKey,
        version_id: Option<&VersionId>,
    ) -> Result<Found, S3Error> {
        self.find_with(bucket_name, key, version_id, None, Detail::Plain)
            .await
    }

    /// The same for a write that takes over its bytes. In a store with one region it includes the first blob.
    pub(super) async fn find_to_share(
        &self,
        bucket_name: &BucketName,
        key: &ObjectKey,
        version_id: Option<&VersionId>,
    ) -> Result<Found, S3Error> {
        let at = (self.blobs.region_count() <= 1).then_some(0);
        self.find_with(bucket_name, key, version_id, at, Detail::Plain)
            .await
    }

    /// The same, and where its byte `at` is.
    async fn find_with(
        &self,
        bucket_name: &BucketName,
        key: &ObjectKey,
        version_id: Option<&VersionId>,
        at: Option<i64>,
        detail: Detail,
    ) -> Result<Found, S3Error> {
        let bucket = self.bucket_context(bucket_name).await?;
        let found = self
            .look_up((bucket_name, &bucket.bucket), key, version_id, at, detail)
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
    pub(super) async fn look_up(
        &self,
        (bucket_name, bucket): (&BucketName, &Bucket),
        key: &ObjectKey,
        version_id: Option<&VersionId>,
        at: Option<i64>,
        detail: Detail,
    ) -> Result<Found, S3Error> {
        let found = self
            .find_visible((bucket_name, bucket), key, version_id, at, detail)
            .await?;
        let authorized = self.request.bucket_named(bucket_name);
        if authorized.is_some_and(|it| it.bucket.id != found.bucket.id) {
            // The bucket was deleted, and this is another one of its name.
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
        Ok(Found {
            bucket: found.bucket,
            version,
            first: found.first,
            replication: found.replication,
            durable_in: found.durable_in,
        })
    }

    /// The version that a read means, and what of it is shown, once its conditions hold; and where its
    /// byte `at` is.
    pub(super) async fn look(
        &self,
        input: &GetObjectInput,
        at: Option<i64>,
    ) -> Result<(Found, View), S3Error> {
        let detail = match self.blobs.region_count() {
            0 | 1 => Detail::Plain,
            _ => Detail::WithRegions,
        };
        for _ in 0..LOOKUPS {
            let (key, version_id) = (&input.key, input.version_id.as_ref());
            let found = self
                .find_with(&input.bucket, key, version_id, at, detail)
                .await?;
            if let Some(view) = self.view(&found, input).await? {
                return Ok((found, view));
            }
        }
        Err(kept_changing())
    }

    /// What is shown of this version; `None` if it has gone away.
    async fn view(&self, found: &Found, input: &GetObjectInput) -> Result<Option<View>, S3Error> {
        let key = input.customer_key.as_ref();
        let encryption = check_key(&found.version.attributes, key)?;
        let (etag, last_modified) = found.validators();
        let conditions = input.conditions.at(self.now());
        conditions
            .check_read(&etag, last_modified)
            .map_err(|error| with_freshness(error, found, &input.overrides))?;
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
                    None if self.is_gone(input, &found.version).boxed().await? => {
                        return Ok(None);
                    }
                    None => return Err(no_such_part(number, count)),
                }
            }
        };
        Ok(Some(View { head, range }))
    }

    /// Removes the tag count and the lock from a response if the caller may not read them.
    async fn hide_unreadable(
        &self,
        head: &mut ObjectHead,
        found: &Found,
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
        let may = |kind| access::would_allow(&self.request, kind, object, &found.version);
        if !may(OperationKind::GetObjectTagging) {
            head.attributes.tags = TagSet::default();
        }
        head.lock
            .retention
            .take_if(|_| !may(OperationKind::GetObjectRetention));
        head.lock
            .legal_hold
            .take_if(|_| !may(OperationKind::GetObjectLegalHold));
        Ok(())
    }

    /// A part; `None` if there is no such part.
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

    async fn is_gone(&self, input: &GetObjectInput, version: &Version) -> Result<bool, S3Error> {
        let version_id = input.version_id.as_ref();
        let now = self.find(&input.bucket, &input.key, version_id).await?;
        Ok(now.version.uid != version.uid)
    }

    pub(super) async fn head_object(
        &self,
        input: &HeadObjectInput,
    ) -> Result<HeadObjectOutput, S3Error> {
        let (_, View { head, range }) = self.look(input, None).await?;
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

/// Adds to a 304 the headers that tell a cache how long its copy stays fresh: RFC 9110 (15.4.5).
fn with_freshness(mut error: S3Error, found: &Found, overrides: &ResponseOverrides) -> S3Error {
    if error.code() != ErrorCode::NotModified {
        return error;
    }
    let stored = &found.version.attributes.headers;
    for (name, chosen) in [
        (CACHE_CONTROL, &overrides.cache_control),
        (EXPIRES, &overrides.expires),
    ] {
        if let Some(text) = chosen.as_ref().or_else(|| stored.get(name.as_str())) {
            error = error.with_text_header(name, text);
        }
    }
    error
}

/// The checksum that is sent with a part: the part's own if the object's is composite, and the object's
/// if the part holds all its bytes.
fn checksum_of_part(
    head: &ObjectHead,
    part: &ObjectPart,
) -> Result<Option<ObjectChecksum>, S3Error> {
    let of_object = head.checksum.as_ref();
    if !of_object.is_some_and(|checksum| checksum.kind == ChecksumType::Composite) {
        return Ok(of_object.filter(|_| part.size == head.object_len).cloned());
    }
    let own = part.checksum.as_ref();
    let own = own.map(convert::part_checksum).transpose()?;
    Ok(own.map(|checksum| ObjectChecksum {
        checksum,
        kind: ChecksumType::Composite,
        parts: None,
    }))
}

/// A plain object is its own first and only part.
fn whole_as_part(version: &Version, number: PartNumber) -> Result<Option<Range<u64>>, S3Error> {
    match number.get() {
        1 => Ok((version.size > 0).then_some(0..version.size)),
        _ => Err(no_such_part(number, 1)),
    }
}

/// What a read is told whose version went away each time it looked.
pub(super) fn kept_changing() -> S3Error {
    provoked("Other writes kept replacing the object while it was looked up. Please retry.")
}

fn no_such_part(number: PartNumber, count: u32) -> S3Error {
    S3Error::new(ErrorCode::InvalidPartNumber)
        .with("PartNumberRequested", number.to_string())
        .with("ActualPartCount", count.to_string())
}
