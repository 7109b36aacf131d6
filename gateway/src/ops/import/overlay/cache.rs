//! Lookups and listings in a *cache*: a read-only bucket that keeps copies of some objects of a
//! bucket in another S3 service, its *source*.
//!
//! Inside a pin that has been copied, the bucket's rows decide, and a hit costs no further
//! statement. The source decides everything else. See [`holdfast_metadata::imports::caches`].

use std::ops::Range;

use futures::FutureExt;
use holdfast_metadata::MetadataError;
use holdfast_metadata::identity::BucketContext;
use holdfast_metadata::imports::caches::{Cache, ServedPin, pin_includes};
use holdfast_metadata::model::{
    BucketId, Detail, ListPage, ListQuery, LookupResult, Version, VersionId as StoredId,
    VersionSelector,
};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::{BucketName, ObjectKey, VersionId};
use holdfast_s3::op::{ByteRange, OperationKind, Select};
use http::header::{IF_MODIFIED_SINCE, IF_NONE_MATCH};

use crate::access::{self, Object};
use crate::ops::Handler;
use crate::ops::error::{Target, metadata_failure};
use crate::ops::get::first_byte;
use crate::ops::import::{CacheLookup, SourceLookup};

impl Handler {
    /// Fails if the request would change an object of a cache. The metadata would refuse its
    /// commit too, but only after the body has arrived.
    pub(crate) fn check_not_cached(&self, kind: OperationKind) -> Result<(), S3Error> {
        use OperationKind as K;
        let is_object_write = matches!(
            kind,
            K::PutObject
                | K::PostObject
                | K::CopyObject
                | K::RenameObject
                | K::DeleteObject
                | K::DeleteObjects
                | K::CreateMultipartUpload
                | K::UploadPart
                | K::UploadPartCopy
                | K::CompleteMultipartUpload
                | K::AbortMultipartUpload
                | K::CreateGroup
                | K::PutObjectTagging
                | K::PutObjectAcl
                | K::PutObjectRetention
                | K::PutObjectLegalHold
        );
        match &self.request.bucket {
            Some(context) if is_object_write && context.bucket.mode.is_cache() => {
                let (bucket, name) = (&context.bucket, BucketName::parse(&context.bucket.name)?);
                let checked = bucket.check_writable();
                checked.map_err(|error| Target::bucket(&name).error(error))
            }
            _ => Ok(()),
        }
    }

    /// Looks up an object of a cache.
    pub(super) async fn find_in_cache(
        &self,
        name: &BucketName,
        key: &ObjectKey,
        version_id: Option<&VersionId>,
        select: Option<Select>,
        detail: Detail,
    ) -> Result<LookupResult, S3Error> {
        let target = Target::object(name, key, version_id);
        let missing = || {
            target.error(match version_id {
                Some(_) => MetadataError::NoSuchVersion,
                None => MetadataError::NoSuchKey,
            })
        };
        if version_id.is_some_and(|id| id.as_str() != "null") {
            return Err(missing());
        }
        let context = self.bucket_context(name).await?;
        let (bucket, cache) = (&context.bucket, cache_of(name, &context)?);
        let (current, at) = (VersionSelector::Current, select.and_then(first_byte));
        let found = self
            .metadata
            .find_with(name.as_str(), key.as_bytes(), &current, at, detail);
        let own = match found.await {
            Ok(own) if cache.is_pinned(key.as_str(), self.metadata.now_ms()) => return Ok(own),
            Ok(own) => Some(own),
            Err(MetadataError::NoSuchKey) => None,
            Err(error) => return Err(target.error(error)),
        };
        let pin = self.complete_pin(cache, |prefix| pin_includes(prefix, key.as_str()));
        if let (None, Some(pin)) = (&own, pin)
            && self.is_still_complete(bucket.id, pin).boxed().await?
        {
            return Err(missing());
        }
        let is_download = |_: &Select| own.is_none() && self.will_download(name, &context, key);
        let lookup = CacheLookup {
            bucket,
            cache,
            key: key.as_str(),
            own: own.as_ref().map(|it| &it.version),
            wanted: select.filter(is_download).and_then(wanted_bytes),
        };
        let found = self.source()?.find_cached(self, lookup).await?;
        match (found, own) {
            (SourceLookup::Here, Some(own)) => Ok(own),
            (SourceLookup::Found(theirs), _) => Ok(*theirs),
            (SourceLookup::Here | SourceLookup::Deleted, _) => Err(missing()),
        }
    }

    /// Returns whether the request is likely to get bytes of the object, so that the lookup may
    /// already fetch some. A caller whose rights depend on the object, or who revalidates its own
    /// copy, may get none.
    fn will_download(&self, name: &BucketName, context: &BucketContext, key: &ObjectKey) -> bool {
        use OperationKind::{GetObject, GetObjects};
        let (facts, object) = (&self.request.facts, Object::named(name, context, key, None));
        let untagged = Version::at_source(context.bucket.id, key.as_str(), StoredId::null());
        matches!(facts.operation(), GetObject | GetObjects)
            && context.bucket.admits(self.metadata.region())
            && facts.header(IF_NONE_MATCH).is_none()
            && facts.header(IF_MODIFIED_SINCE).is_none()
            && access::would_allow(&self.request, GetObject, object, &untagged)
    }

    /// Lists a page of a cache. Each key has one version, so this serves both kinds of listing.
    pub(super) async fn list_cache(
        &self,
        name: &BucketName,
        query: &ListQuery,
    ) -> Result<ListPage, S3Error> {
        let context = self.bucket_context(name).await?;
        let is_within = |prefix: &str| query.prefix.starts_with(prefix.as_bytes());
        if let Some(pin) = self.complete_pin(cache_of(name, &context)?, is_within) {
            let page = self.metadata.list_objects(query).await;
            let page = page.map_err(|error| Target::bucket(name).error(error))?;
            if self.is_still_complete(query.bucket, pin).await? {
                return Ok(page);
            }
        }
        self.source()?.list(self, query, false).await
    }

    /// Returns a pin that has all its objects, and whose prefix `matches`.
    fn complete_pin<'c>(
        &self,
        cache: &'c Cache,
        matches: impl Fn(&str) -> bool,
    ) -> Option<&'c ServedPin> {
        let mut pins = cache.pins_at(self.metadata.now_ms());
        pins.find(|it| it.complete_since_ms.is_some() && matches(&it.prefix))
    }

    /// Returns whether a pin has stayed complete since the request's context was loaded. Only then
    /// does a missing row mean a missing object, and not one that was dropped meanwhile.
    async fn is_still_complete(&self, bucket: BucketId, pin: &ServedPin) -> Result<bool, S3Error> {
        let records = self.metadata.caches(Some(bucket)).await;
        let records = records.map_err(metadata_failure)?;
        let mut pins = records.iter().flat_map(|it| &it.cache.pins);
        Ok(pins.any(|it| it.id == pin.id && it.complete_since_ms == pin.complete_since_ms))
    }
}

/// Returns the settings of a cache. To clients, one that is being removed no longer exists.
pub(super) fn cache_of<'c>(
    name: &BucketName,
    context: &'c BucketContext,
) -> Result<&'c Cache, S3Error> {
    let cache = context.cache.as_ref().filter(|it| !it.is_removed);
    cache.ok_or_else(|| S3Error::no_such_bucket(name))
}

/// Returns the bytes that a read selects, if their start does not depend on the object.
const fn wanted_bytes(select: Select) -> Option<Range<u64>> {
    match select {
        Select::All => Some(0..u64::MAX),
        Select::Range(ByteRange::From { first }) => Some(first..u64::MAX),
        Select::Range(ByteRange::FromTo { first, last }) => Some(first..last.saturating_add(1)),
        Select::Range(ByteRange::Last { .. }) | Select::Part(_) => None,
    }
}
