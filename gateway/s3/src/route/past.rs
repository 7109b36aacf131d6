//! The operations that can run on a past state of a bucket.
//!
//! That state is a snapshot or a point in time. A request selects it by an alias of the bucket's
//! name (such as `films--v1-s3alias`) or by `x-holdfast-as-of`. Most operations use only the name
//! of the real bucket and would act on its current state, so every operation that is not listed
//! here is refused.

use holdfast_model::history::point::Point;
use http::HeaderMap;

use super::Route;
use crate::address::Target;
use crate::error::{ErrorCode, S3Error};
use crate::header::AS_OF;
use crate::name::BucketName;
use crate::op::OperationKind;

impl OperationKind {
    /// Returns whether the operation reads the past state that [`BucketName::point`] selects.
    const fn can_read_past(self) -> bool {
        matches!(
            self,
            Self::GetObject
                | Self::HeadObject
                | Self::GetObjectAttributes
                | Self::GetObjectTagging
                | Self::GetObjects
                | Self::ListObjects
                | Self::ListObjectsV2
                | Self::ListObjectVersions
                | Self::HeadBucket
                | Self::GetBucketLocation
                | Self::GetBucketVersioning
        )
    }

    /// Refuses the operation if `bucket` is an alias on which it can't run.
    pub fn check_alias(self, bucket: &BucketName) -> Result<(), S3Error> {
        if bucket.point().is_none() || self.can_read_past() {
            return Ok(());
        }
        let message = format!(
            "{bucket} is a past state of the bucket {} and is read-only: its objects can be read, listed and copied, \
             but {} is not available.",
            bucket.as_str(),
            self.name()
        );
        Err(S3Error::message(ErrorCode::AccessDenied, message))
    }
}

impl Route {
    /// Applies `x-holdfast-as-of` to the target, and refuses an operation that can't run on a past
    /// state. This reads no stored data, so it can run before authentication.
    pub fn resolve_past(&mut self, headers: &HeaderMap) -> Result<(), S3Error> {
        let mut values = headers.get_all(AS_OF).iter();
        let Some(value) = values.next() else {
            return self
                .target
                .bucket()
                .map_or(Ok(()), |it| self.kind.check_alias(it));
        };
        let bucket = match &mut self.target {
            Target::Bucket(bucket) | Target::Object(bucket, _) if self.kind.can_read_past() => {
                bucket
            }
            _ => {
                return Err(S3Error::invalid_request(format!(
                    "{} does not accept {AS_OF}: a past state is read-only. To copy from one, name its alias as the \
                     copy source.",
                    self.kind.name()
                )));
            }
        };
        if bucket.point().is_some() || values.next().is_some() {
            let message =
                "Name one past state: use either an alias or one x-holdfast-as-of header.";
            return Err(S3Error::invalid_request(message));
        }
        let text = String::from_utf8_lossy(value.as_bytes());
        let point = Point::parse_fixed(&text)
            .map_err(|error| S3Error::invalid_argument(error.to_string(), AS_OF.as_str(), &text))?;
        bucket.set_as_of(point);
        Ok(())
    }
}
