//! Parses the operations on buckets.

use super::{BodyUse, FromRequest, Request, acl};
use crate::encode;
use crate::error::S3Error;
use crate::header;
use crate::op::{
    CreateBucketInput, DeleteBucketInput, GetBucketLocationInput, GetBucketVersioningInput,
    HeadBucketInput, ListBucketsInput, PutBucketVersioningInput,
};
use crate::xml::request::{create_bucket_configuration, versioning_configuration};

/// Maximum number of buckets per page, as at AWS.
const MAX_BUCKETS: u32 = 10_000;

impl FromRequest for ListBucketsInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let max_buckets = match request.parameter("max-buckets")? {
            Some(text) => Some(parse_max_buckets(text)?),
            None => None,
        };
        let after = match request.parameter("continuation-token")? {
            Some(token) => Some(decode_after(token)?),
            None => None,
        };
        Ok(Self {
            prefix: request.parameter("prefix")?.map(str::to_owned),
            after,
            max_buckets,
            region: request.parameter("bucket-region")?.map(str::to_owned),
        })
    }
}

fn parse_max_buckets(text: &str) -> Result<u32, S3Error> {
    text.parse()
        .ok()
        .filter(|count| (1..=MAX_BUCKETS).contains(count))
        .ok_or_else(|| {
            let message = "Argument max-buckets must be an integer between 1 and 10000";
            S3Error::invalid_argument(message, "max-buckets", text)
        })
}

fn decode_after(token: &str) -> Result<String, S3Error> {
    String::from_utf8(encode::position(token)?.0).map_err(|_| {
        let message = "The continuation token provided is incorrect";
        S3Error::invalid_argument(message, "continuation-token", token)
    })
}

impl FromRequest for CreateBucketInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let (location_constraint, tags) = create_bucket_configuration(request.document)?;
        Ok(Self {
            bucket: request.bucket()?,
            location_constraint,
            tags,
            acl: acl::from_headers(request.headers)?,
            ownership: acl::ownership(request.headers)?,
            object_lock: request
                .headers
                .get(&header::BUCKET_OBJECT_LOCK_ENABLED)?
                .is_some_and(|text| text.eq_ignore_ascii_case("true")),
        })
    }
}

impl FromRequest for DeleteBucketInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
        })
    }
}

impl FromRequest for HeadBucketInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
        })
    }
}

impl FromRequest for GetBucketLocationInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
        })
    }
}

impl FromRequest for PutBucketVersioningInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            status: versioning_configuration(request.document)?,
        })
    }
}

impl FromRequest for GetBucketVersioningInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
        })
    }
}
