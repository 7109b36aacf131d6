//! A bucket's policy. The parsers of XML configurations are beside their documents, in `xml`.

use holdfast_identity::{AccessPolicy, PolicyKind};

use super::{BodyUse, FromRequest, Request};
use crate::error::{ErrorCode, S3Error};
use crate::op::{BucketInput, PutBucketPolicyInput};

impl FromRequest for BucketInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
        })
    }
}

impl FromRequest for PutBucketPolicyInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let malformed = |message: String| S3Error::message(ErrorCode::MalformedPolicy, message);
        let text = std::str::from_utf8(request.document)
            .map_err(|error| malformed(format!("The policy is not encoded in UTF-8: {error}")))?;
        let bucket = request.bucket()?;
        AccessPolicy::parse(text, PolicyKind::Bucket)
            .and_then(|policy| policy.check_bucket(bucket.as_str()))
            .map_err(|error| malformed(error.to_string()))?;
        Ok(Self {
            bucket,
            text: text.to_owned(),
        })
    }
}
