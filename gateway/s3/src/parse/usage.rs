//! Parses GetUsage and GetFolderUsage. A report's date range is validated later, because the parser
//! has no clock.

use super::{FromRequest, Request};
use crate::error::S3Error;
use crate::op::{FolderUsageInput, UsageParameters};

impl FromRequest for UsageParameters {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let text = |name| Ok::<_, S3Error>(request.parameter(name)?.map(str::to_owned));
        Ok(Self {
            by: text("by")?,
            from: text("from")?,
            to: text("to")?,
            minutes: text("minutes")?,
            bucket: text("bucket-name")?,
        })
    }
}

impl FromRequest for FolderUsageInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            after: request.parameter("after")?.map(str::to_owned),
            with_sizes: request.parameter("sizes")? == Some("true"),
        })
    }
}
