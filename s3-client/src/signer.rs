//! Signs requests to S3 and to the admin API with Signature Version 4, using `aws-sigv4`.

use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SignatureLocation,
    SigningInstructions, SigningSettings, UriPathNormalizationMode, sign,
};
use aws_sigv4::sign::v4::SigningParams;
use http::{Method, Request};

use crate::{Error, encode};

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
        let mut settings = s3_settings();
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        let headers = request.headers().iter().filter_map(|(name, value)| {
            Some((name.as_str(), str::from_utf8(value.as_bytes()).ok()?))
        });
        let instructions = self.instructions(request.method(), headers, signing, settings)?;
        for header in instructions.into_parts().0 {
            let value = http::HeaderValue::from_bytes(header.value().as_bytes()).map_err(|_| {
                Error::invalid("the access key or the region contains a control character")
            })?;
            request.headers_mut().insert(header.name(), value);
        }
        Ok(())
    }

    /// Presigns a GET at `host`. Returns the complete query: the parameters of `signing.url` and
    /// those of the signature, sorted, with `X-Amz-Signature` last.
    ///
    /// # Errors
    /// `Invalid` for a malformed URL or host.
    pub fn presign_get(
        &self,
        host: &str,
        signing: &Signing<'_>,
        expires_in: Duration,
    ) -> Result<String, Error> {
        let mut settings = s3_settings();
        settings.signature_location = SignatureLocation::QueryParams;
        settings.expires_in = Some(expires_in);
        let headers = [("host", host)].into_iter();
        let instructions = self.instructions(&Method::GET, headers, signing, settings)?;
        let added = instructions.params().iter();
        let mut pairs: Vec<String> = added
            .map(|(name, value)| format!("{name}={}", encode(value)))
            .collect();
        if let Some((_, query)) = signing.url.split_once('?') {
            pairs.extend(query.split('&').map(str::to_owned));
        }
        pairs.sort_unstable();
        pairs.sort_by_key(|pair| pair.starts_with("X-Amz-Signature="));
        Ok(pairs.join("&"))
    }

    /// Computes the signature. Returns the headers or parameters to add to the request.
    fn instructions<'a>(
        &self,
        method: &'a Method,
        headers: impl Iterator<Item = (&'a str, &'a str)>,
        signing: &Signing<'a>,
        settings: SigningSettings,
    ) -> Result<SigningInstructions, Error> {
        let identity = Credentials::from_keys(&self.access_key, &self.secret_key, None).into();
        let params = SigningParams::builder()
            .identity(&identity)
            .region(signing.region)
            .name(signing.service)
            .time(signing.now)
            .settings(settings)
            .build()
            .map_err(Error::invalid)?;
        let body = SignableBody::Precomputed(signing.payload_hash.to_owned());
        let signable = SignableRequest::new(method.as_str(), signing.url, headers, body)
            .map_err(Error::invalid)?;
        let output = sign(signable, &params.into()).map_err(Error::invalid)?;
        Ok(output.into_parts().0)
    }
}

/// S3 signs the path as it is sent: neither encoded a second time nor normalised.
fn s3_settings() -> SigningSettings {
    let mut settings = SigningSettings::default();
    settings.percent_encoding_mode = PercentEncodingMode::Single;
    settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example of "Authenticating Requests: Using Query Parameters" in the S3 API reference.
    #[test]
    fn a_presigned_get_matches_the_published_example() {
        let key = Key {
            access_key: "AKIAIOSFODNN7EXAMPLE".to_owned(),
            secret_key: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY".to_owned(),
        };
        let signing = Signing {
            url: "/test.txt",
            payload_hash: UNSIGNED_PAYLOAD,
            service: "s3",
            region: "us-east-1",
            now: SystemTime::UNIX_EPOCH + Duration::from_secs(1_369_353_600),
        };
        let host = "examplebucket.s3.amazonaws.com";
        assert_eq!(
            key.presign_get(host, &signing, Duration::from_secs(86_400))
                .unwrap(),
            "X-Amz-Algorithm=AWS4-HMAC-SHA256\
             &X-Amz-Credential=AKIAIOSFODNN7EXAMPLE%2F20130524%2Fus-east-1%2Fs3%2Faws4_request\
             &X-Amz-Date=20130524T000000Z&X-Amz-Expires=86400&X-Amz-SignedHeaders=host\
             &X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404"
        );
    }
}
