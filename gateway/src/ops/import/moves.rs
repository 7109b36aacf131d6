//! Guards copies and renames in a bucket that is imported from another S3 service (the *source*),
//! or that has a *mirror*, which sends its changes back there.
//!
//! A client that moves an object copies it and then deletes the old key. The mirror then deletes
//! that key at the source, and the import no longer compares it with the source. If the local copy
//! were damaged, the only good copy would be lost. So a copy or rename is allowed only if the local
//! data is readable.

use futures::{FutureExt, TryStreamExt};
use holdfast_metadata::model::{Bucket, Encryption, Version};
use holdfast_s3::error::S3Error;
use holdfast_s3::name::BucketName;

use crate::ops::Handler;
use crate::ops::error::metadata_failure;

impl Handler {
    /// Fails if a version's first byte is unreadable locally while an import's source may still
    /// have the data.
    ///
    /// Copies and renames read no data, so they would not detect the damage.
    pub(crate) async fn check_movable(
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
            || version.is_at_source()
            || !self.has_source(bucket).await?
        {
            return Ok(());
        }
        let (owner, _) = self.as_owner(name, bucket.id).await?;
        // `None` means that the version was replaced meanwhile. The commit of the copy or rename
        // detects that too, so it needs no handling here.
        if let Some(mut first_byte) = owner.read(name, version, 0..version.size.min(1)).await? {
            first_byte.try_next().await?;
        }
        Ok(())
    }

    async fn has_source(&self, bucket: &Bucket) -> Result<bool, S3Error> {
        if bucket.mode.is_importing() || !bucket.mode.has_routes {
            return Ok(bucket.mode.is_importing());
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
