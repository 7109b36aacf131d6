//! Guards for copies and renames in a bucket that has an import or a mirror.
//!
//! A client that moves an object deletes its old key next. The mirror then deletes that key at the source, and the import
//! no longer compares it. So the new key must have the source's latest bytes, and they must be readable here.

use futures::{FutureExt, TryStreamExt};
use holdfast_metadata::model::{Bucket, Encryption, Version};

use super::read_through::{is_at_source, unless_ended};
use crate::ops::Handler;
use crate::ops::remote::{Result, TransferError};
use crate::s3::error::S3Error;
use crate::s3::name::BucketName;
use crate::s3::op::CopySource;

impl Handler {
    /// Imports the key of a copy's source again if it is outdated. Returns whether it has to be looked up again.
    pub(in crate::ops) async fn refresh_copied(
        &self,
        source: &CopySource,
        bucket: &Bucket,
    ) -> Result<bool> {
        let may_be_outdated = may_be_outdated(source, bucket);
        if may_be_outdated {
            self.refresh_key(bucket.id, source.key.as_str())
                .boxed()
                .await?;
        }
        Ok(may_be_outdated)
    }

    /// Refuses a part of an outdated version. It is not imported again, because the client has chosen its ranges by the
    /// old size, and would get a truncated object.
    pub(in crate::ops) async fn check_part_source(
        &self,
        source: &CopySource,
        bucket: &Bucket,
        version: &Version,
    ) -> Result<()> {
        if !may_be_outdated(source, bucket) || is_at_source(version) || !version.is_imported() {
            return Ok(());
        }
        let is_outdated = async {
            let key = source.key.as_str();
            if self
                .key_state(bucket.id, key)
                .await?
                .is_overridden(&version.version_id.0)
            {
                return Ok(false);
            }
            let newest = self
                .source(bucket.id)
                .await?
                .versions_of(key)
                .await?
                .into_iter()
                .next();
            Ok::<_, TransferError>(
                newest.is_some_and(|it| !it.is_delete_marker && it.etag != version.etag),
            )
        };
        if unless_ended(is_outdated.boxed().await)? != Some(true) {
            return Ok(());
        }
        Err(TransferError::Local(S3Error::invalid_request(
            "The copy source was overwritten in the store that its bucket is imported from. Start the copy again after \
             `holdfast admin import sync`.",
        )))
    }

    /// Fails if a version's first byte can't be read here while an import's source may have its bytes.
    ///
    /// Copies and renames move no bytes, so they would not notice.
    pub(in crate::ops) async fn check_movable(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        version: &Version,
    ) -> Result<()> {
        // Objects with SSE-C are neither imported nor mirrored.
        let has_customer_key = matches!(
            version.attributes.encryption,
            Some(Encryption::CustomerKey { .. })
        );
        if has_customer_key
            || name.point().is_some()
            || is_at_source(version)
            || !self.has_source(bucket).await?
        {
            return Ok(());
        }
        let read = async {
            let (owner, _) = self.as_owner(name, bucket.id).await?;
            let mut first_byte = owner
                .read_for_transfer(name, version, 0..version.size.min(1))
                .await?;
            Ok::<_, TransferError>(first_byte.try_next().await?)
        };
        // The command notices a version that was replaced meanwhile.
        unless_ended(read.boxed().await).map(drop)
    }

    async fn has_source(&self, bucket: &Bucket) -> Result<bool> {
        if bucket.history.is_importing || !bucket.history.has_routes {
            return Ok(bucket.history.is_importing);
        }
        let routes = self.metadata.routes(Some(bucket.id)).boxed().await?;
        Ok(routes.iter().any(|it| it.plan.is_mirror()))
    }
}

/// Only the version `null` can be overwritten.
fn may_be_outdated(source: &CopySource, bucket: &Bucket) -> bool {
    bucket.history.is_importing
        && source
            .version_id
            .as_ref()
            .is_none_or(|id| id.as_str() == "null")
}
