//! RestoreObject. Holdfast can always read objects with an archive storage class. They count as
//! already restored, so the response is 200, as on AWS.
//!
//! While a bucket is being imported from another S3 service, an object that has not been copied yet
//! has the restore state that this service reports.

use holdfast_metadata::model::Version;
use holdfast_metadata::objects::foreign::VersionLocation;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::op::{RestoreObjectInput, StorageClass};

use crate::ops::{Handler, convert};

/// Whether the version has an archive class, and its bytes are in this store.
pub(crate) fn is_restored(version: &Version) -> bool {
    let class = version.attributes.storage_class.as_deref();
    !version.is_at_source() && convert::storage_class(class).is_ok_and(|it| it.is_archive())
}

/// Returns the value of the `x-amz-restore` header.
pub(crate) fn status(version: &Version) -> Option<String> {
    if let VersionLocation::AtSource { restore } = &version.location {
        return restore.clone();
    }
    is_restored(version).then(|| {
        let until = StorageClass::RESTORED_UNTIL.http_date();
        format!("ongoing-request=\"false\", expiry-date=\"{until}\"")
    })
}

impl Handler {
    pub(crate) async fn restore_object(&self, input: &RestoreObjectInput) -> Result<(), S3Error> {
        let found = self
            .find(&input.bucket, &input.key, input.version_id.as_ref())
            .await?;
        let class = convert::storage_class(found.version.attributes.storage_class.as_deref())?;
        if status(&found.version).is_some_and(|it| it.contains("\"false\"")) {
            return Ok(());
        }
        let message = match class.is_archive() {
            true => {
                "The object is archived at this bucket's source, another store. Restore it there."
            }
            false => "Restore is not allowed for the object's current storage class",
        };
        Err(S3Error::message(ErrorCode::InvalidObjectState, message)
            .with("StorageClass", class.as_str()))
    }
}
