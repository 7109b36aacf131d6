//! Signature Version 4 in the header, for requests to S3 and to the admin API.

use std::time::SystemTime;

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use http::Request;

use crate::Error;

/// The payload hash of a body that is not signed.
pub const UNSIGNED_PAYLOAD: &str = "UNSIGNED-PAYLOAD";

/// An access key.
#[derive(Clone)]
pub struct Key {
    /// The access key id.
    pub access_key: String,
    /// The secret access key.
    pub secret_key: String,
}

/// The inputs of a signature, besides the request's method and headers.
pub struct Signing<'a> {
    /// The encoded path and query. It must include the host unless the request has a `Host` header.
    pub url: &'a str,
    /// The body's SHA-256 in hex, or a name such as [`UNSIGNED_PAYLOAD`].
    pub payload_hash: &'a str,
    /// `s3`, or the admin API's name.
    pub service: &'a str,
    /// The server's region.
    pub region: &'a str,
    /// The current time on the server's clock.
    pub now: SystemTime,
}

impl Key {
    /// Signs `request`, covering the headers that it has so far.
    ///
    /// # Errors
    /// `Invalid` for a malformed URL, or for a key or region that is not a valid header value.
    pub fn sign<B>(&self, request: &mut Request<B>, signing: &Signing<'_>) -> Result<(), Error> {
        let mut settings = SigningSettings::default();
        settings.percent_encoding_mode = PercentEncodingMode::Single;
        settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        let identity = Credentials::from_keys(&self.access_key, &self.secret_key, None).into();
        let params = SigningParams::builder()
            .identity(&identity)
            .region(signing.region)
            .name(signing.service)
            .time(signing.now)
            .settings(settings)
            .build()
            .map_err(Error::invalid)?;
        let headers = request.headers().iter().filter_map(|(name, value)| {
            Some((name.as_str(), str::from_utf8(value.as_bytes()).ok()?))
        });
        let body = SignableBody::Precomputed(signing.payload_hash.to_owned());
        let signable = SignableRequest::new(request.method().as_str(), signing.url, headers, body)
            .map_err(Error::invalid)?;
        let (instructions, _) = sign(signable, &params.into())
            .map_err(Error::invalid)?
            .into_parts();
        for header in instructions.into_parts().0 {
            let value = http::HeaderValue::from_bytes(header.value().as_bytes()).map_err(|_| {
                Error::invalid("the access key or the region contains a control character")
            })?;
            request.headers_mut().insert(header.name(), value);
        }
        Ok(())
    }
}
