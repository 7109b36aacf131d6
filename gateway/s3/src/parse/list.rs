//! Parses the listing operations.

use super::{FromRequest, Request};
use crate::encode;
use crate::error::S3Error;
use crate::name::{UploadId, VersionId};
use crate::op::{
    Encoding, ListFilter, ListMultipartUploadsInput, ListObjectVersionsInput, ListObjectsInput,
    ListObjectsV2Input, MAX_KEYS,
};

fn filter(request: &Request<'_>, page_size_parameter: &str) -> Result<ListFilter, S3Error> {
    Ok(ListFilter {
        prefix: text(request, "prefix")?,
        delimiter: request.parameter("delimiter")?.map(str::to_owned),
        max_keys: request.count(page_size_parameter, MAX_KEYS)?,
        encoding: encoding(request)?,
    })
}

fn text(request: &Request<'_>, name: &str) -> Result<String, S3Error> {
    Ok(request.query.get(name)?.unwrap_or_default().to_owned())
}

pub(super) fn encoding(request: &Request<'_>) -> Result<Encoding, S3Error> {
    match request.parameter("encoding-type")? {
        None => Ok(Encoding::Plain),
        Some("url") => Ok(Encoding::Url),
        Some(other) => Err(S3Error::invalid_argument(
            "Invalid Encoding Method specified in Request",
            "encoding-type",
            other,
        )),
    }
}

impl FromRequest for ListObjectsInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            filter: filter(request, "max-keys")?,
            marker: text(request, "marker")?,
        })
    }
}

impl FromRequest for ListObjectsV2Input {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let token = request.query.get("continuation-token")?;
        Ok(Self {
            bucket: request.bucket()?,
            filter: filter(request, "max-keys")?,
            start_after: text(request, "start-after")?,
            continuation: token.map(encode::position).transpose()?,
            continuation_token: token.map(str::to_owned),
            fetch_owner: request.query.get("fetch-owner")? == Some("true"),
        })
    }
}

impl FromRequest for ListObjectVersionsInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let key_marker = text(request, "key-marker")?;
        let version_id_marker = request.parameter("version-id-marker")?;
        if let (Some(version), true) = (version_id_marker, key_marker.is_empty()) {
            let message = "A version-id marker cannot be specified without a key marker.";
            return Err(S3Error::invalid_argument(
                message,
                "version-id-marker",
                version,
            ));
        }
        Ok(Self {
            bucket: request.bucket()?,
            filter: filter(request, "max-keys")?,
            key_marker,
            version_id_marker: version_id_marker.map(VersionId::parse).transpose()?,
        })
    }
}

impl FromRequest for ListMultipartUploadsInput {
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        let key_marker = text(request, "key-marker")?;
        // AWS ignores the upload id marker without a key marker.
        let upload_id_marker = request
            .parameter("upload-id-marker")?
            .filter(|_| !key_marker.is_empty());
        Ok(Self {
            bucket: request.bucket()?,
            filter: filter(request, "max-uploads")?,
            upload_id_marker: upload_id_marker
                .map(|text| {
                    UploadId::parse(text).map_err(|_| {
                        let message = "Invalid uploadId marker";
                        S3Error::invalid_argument(message, "upload-id-marker", text)
                    })
                })
                .transpose()?,
            key_marker,
        })
    }
}
