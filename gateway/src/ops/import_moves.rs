//! Guards for copies and renames in a bucket that has an import or a mirror.
//!
//! A client that moves an object deletes its old key next. The mirror then deletes that key at the source, and the import
//! no longer compares it. So the new key must have the source's latest bytes, and they must be readable here.

use futures::{FutureExt, TryStreamExt};
use holdfast_metadata::model::{Bucket, Encryption, Version};

use super::Handler;
use super::error::metadata_failure;
use super::import::{CopyUp, is_at_source};
use crate::s3::error::S3Error;
use crate::s3::name::BucketName;
use crate::s3::op::CopySource;

impl Handler {
    /// Imports the key of a copy's source again if it is outdated. Returns whether it has to be looked up again.
    pub(super) async fn refresh_copied(
        &self,
        source: &CopySource,
        bucket: &Bucket,
    ) -> Result<bool, S3Error> {
        let may_be_outdated = may_be_outdated(source, bucket);
        if may_be_outdated {
            self.source()?
                .copy_up(self, bucket.id, source.key.as_str(), CopyUp::Replaced)
                .await?;
        }
        Ok(may_be_outdated)
    }

    /// Refuses a part of an outdated version. It is not imported again, because the client has chosen its ranges by the
    /// old size, and would get a truncated object.
    pub(super) async fn check_part_source(
        &self,
        source: &CopySource,
        bucket: &Bucket,
        version: &Version,
    ) -> Result<(), S3Error> {
        if !may_be_outdated(source, bucket) || is_at_source(version) || !version.is_imported() {
            return Ok(());
        }
        if !self.source()?.is_outdated(self, version).await? {
            return Ok(());
        }
        Err(S3Error::invalid_request(
            "The copy source was overwritten in the store that its bucket is imported from. Start the copy again after \
             `holdfast admin import sync`.",
        ))
    }

    /// Fails if a version's first byte can't be read here while an import's source may have its bytes.
    ///
    /// Copies and renames move no bytes, so they would not notice.
    pub(super) async fn check_movable(
        &self,
        name: &BucketName,
        bucket: &Bucket,
        version: &Version,
    ) -> Result<(), S3Error> {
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
        let (owner, _) = self.as_owner(name, bucket.id).await?;
        // The command notices a version that was replaced meanwhile.
        if let Some(mut first_byte) = owner.read(name, version, 0..version.size.min(1)).await? {
            first_byte.try_next().await?;
        }
        Ok(())
    }

    async fn has_source(&self, bucket: &Bucket) -> Result<bool, S3Error> {
        if bucket.history.is_importing || !bucket.history.has_routes {
            return Ok(bucket.history.is_importing);
        }
        let routes = self
            .metadata
            .routes(Some(bucket.id))
            .boxed()
            .await
            .map_err(metadata_failure)?;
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
