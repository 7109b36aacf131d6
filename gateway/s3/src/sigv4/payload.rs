//! Parses `x-amz-content-sha256`, which declares how the body is framed and signed.

use http::HeaderMap;

use super::error::AuthError;
use super::key::SigningContext;
use super::verify::Authenticated;

/// How a request's body is framed, with the key that verifies its chunks.
#[derive(Debug, Clone)]
pub struct Payload {
    /// How the body is sent.
    pub mode: PayloadMode,
    /// Present for requests with Signature Version 4.
    pub signing: Option<SigningContext>,
}

impl Payload {
    /// Returns the payload of a request without Signature Version 4. A declared hash is still
    /// verified.
    ///
    /// # Errors
    /// As [`PayloadMode::parse`]; [`AuthError::ChunksNeedVersion4`] for signed chunks.
    pub fn unsigned(headers: &HeaderMap) -> Result<Self, AuthError> {
        match declared_hash(headers)?.map_or(Ok(PayloadMode::Unsigned), PayloadMode::parse)? {
            PayloadMode::SignedChunks | PayloadMode::SignedChunksTrailer => {
                Err(AuthError::ChunksNeedVersion4)
            }
            mode => Ok(Self {
                mode,
                signing: None,
            }),
        }
    }
}

impl From<&Authenticated> for Payload {
    fn from(authenticated: &Authenticated) -> Self {
        Self {
            mode: authenticated.payload,
            signing: authenticated.signing.clone(),
        }
    }
}

/// Returns the value of `x-amz-content-sha256`. Several values are an error.
pub(super) fn declared_hash(headers: &HeaderMap) -> Result<Option<&str>, AuthError> {
    let mut values = headers.get_all("x-amz-content-sha256").iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => value
            .to_str()
            .map(Some)
            .map_err(|_| AuthError::ContentSha256Invalid),
        (Some(_), Some(_)) => Err(AuthError::ContentSha256Invalid),
    }
}

/// How the body is framed and signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PayloadMode {
    /// A plain body with this SHA-256 hash.
    Signed([u8; 32]),
    /// A plain, unsigned body.
    Unsigned,
    /// Signed chunks.
    SignedChunks,
    /// Signed chunks with a signed trailer.
    SignedChunksTrailer,
    /// Unsigned chunks with a trailer that holds a checksum.
    UnsignedChunksTrailer,
}

impl PayloadMode {
    /// Parses the header's value.
    ///
    /// # Errors
    /// [`AuthError::AlgorithmNotImplemented`] for the modes of SigV4A,
    /// [`AuthError::ContentSha256Invalid`] for anything that AWS does not define.
    pub fn parse(text: &str) -> Result<Self, AuthError> {
        match text {
            "UNSIGNED-PAYLOAD" => Ok(Self::Unsigned),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => Ok(Self::SignedChunks),
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => Ok(Self::SignedChunksTrailer),
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Ok(Self::UnsignedChunksTrailer),
            "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD"
            | "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD-TRAILER" => {
                Err(AuthError::AlgorithmNotImplemented(text.to_owned()))
            }
            _ => Self::parse_hash(text).ok_or(AuthError::ContentSha256Invalid),
        }
    }

    fn parse_hash(text: &str) -> Option<Self> {
        let mut hash = [0; 32];
        hex::decode_to_slice(text, &mut hash).ok()?;
        Some(Self::Signed(hash))
    }

    /// Returns whether the body is framed as `aws-chunked`.
    pub const fn is_chunked(self) -> bool {
        matches!(
            self,
            Self::SignedChunks | Self::SignedChunksTrailer | Self::UnsignedChunksTrailer
        )
    }

    /// Returns whether a trailer follows the last chunk.
    pub const fn has_trailer(self) -> bool {
        matches!(
            self,
            Self::SignedChunksTrailer | Self::UnsignedChunksTrailer
        )
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn only_modes_defined_by_aws_are_parsed() {
        let hash = "44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072";
        assert_matches!(PayloadMode::parse(hash), Ok(PayloadMode::Signed(_)));
        assert!(
            PayloadMode::parse("STREAMING-UNSIGNED-PAYLOAD-TRAILER")
                .unwrap()
                .has_trailer()
        );
        assert!(!PayloadMode::parse("UNSIGNED-PAYLOAD").unwrap().is_chunked());
        for text in [
            "",
            "unsigned-payload",
            "STREAMING-UNSIGNED-PAYLOAD",
            &hash[1..],
            "UNSIGNED",
            &hash.replace('4', "g"),
        ] {
            let error = PayloadMode::parse(text).unwrap_err();
            assert!(
                matches!(error, AuthError::ContentSha256Invalid),
                "{text}: {error}"
            );
        }
        for text in [
            "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD",
            "STREAMING-AWS4-ECDSA-P256-SHA256-PAYLOAD-TRAILER",
        ] {
            let error = PayloadMode::parse(text).unwrap_err();
            assert!(
                matches!(error, AuthError::AlgorithmNotImplemented(_)),
                "{text}: {error}"
            );
        }
    }
}
