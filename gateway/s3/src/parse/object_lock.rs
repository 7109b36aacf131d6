//! Parses the object lock headers of writes, and the object lock operations.

use holdfast_model::timestamp::Timestamp;
use http::HeaderName;

use super::claims::body_claims;
use super::{BodyUse, FromRequest, Request};
use crate::error::S3Error;
use crate::head::Headers;
use crate::header;
use crate::op::{
    BodyClaims, ChecksumClaim, GovernanceBypass, LegalHold, ObjectLock, ObjectLockInput,
    PutObjectLegalHoldInput, PutObjectLockConfigurationInput, PutObjectRetentionInput, Retention,
    RetentionMode,
};
use crate::xml::object_lock as xml;

/// Parses the lock requested for a new object. The caller must check that the date is in the
/// future, because the parser has no clock.
pub(super) fn from_headers(headers: &Headers) -> Result<ObjectLock, S3Error> {
    let mode = text(headers, header::OBJECT_LOCK_MODE)?;
    let until = text(headers, header::OBJECT_LOCK_RETAIN_UNTIL_DATE)?;
    let retention = match (mode, until) {
        (None, None) => None,
        (Some(mode), Some(until)) => Some(Retention {
            mode: RetentionMode::from_name(mode).ok_or_else(|| {
                let name = header::OBJECT_LOCK_MODE;
                S3Error::invalid_argument("Unknown wormMode directive.", name.as_str(), mode)
            })?,
            until: Timestamp::from_iso8601(until).ok_or_else(|| {
                let name = header::OBJECT_LOCK_RETAIN_UNTIL_DATE;
                let message = "The retain until date must be provided in ISO 8601 format";
                S3Error::invalid_argument(message, name.as_str(), until)
            })?,
        }),
        (mode, until) => {
            let message = "x-amz-object-lock-retain-until-date and x-amz-object-lock-mode must \
                           both be supplied";
            let (name, value) = match until {
                Some(until) => (header::OBJECT_LOCK_RETAIN_UNTIL_DATE, until),
                None => (header::OBJECT_LOCK_MODE, mode.unwrap_or_default()),
            };
            return Err(S3Error::invalid_argument(message, name.as_str(), value));
        }
    };
    let legal_hold = match text(headers, header::OBJECT_LOCK_LEGAL_HOLD)? {
        None => None,
        Some(hold) => Some(LegalHold::from_name(hold).ok_or_else(|| {
            let name = header::OBJECT_LOCK_LEGAL_HOLD;
            let message = "Legal Hold must be either of 'ON' or 'OFF'";
            S3Error::invalid_argument(message, name.as_str(), hold)
        })?),
    };
    Ok(ObjectLock {
        retention,
        legal_hold,
    })
}

/// Returns a header's text, treating an empty value as absent.
fn text(headers: &Headers, name: HeaderName) -> Result<Option<&str>, S3Error> {
    Ok(headers.get(&name)?.filter(|text| !text.is_empty()))
}

/// Parses whether the request asks to bypass governance retention. As at AWS, any value other than
/// `true` means no.
pub(super) fn bypass(headers: &Headers) -> Result<GovernanceBypass, S3Error> {
    Ok(match headers.get(&header::BYPASS_GOVERNANCE)? {
        Some(text) if text.eq_ignore_ascii_case("true") => GovernanceBypass::Asked,
        _ => GovernanceBypass::NotAsked,
    })
}

impl FromRequest for PutObjectLockConfigurationInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        require_checksum(request)?;
        Ok(Self {
            bucket: request.bucket()?,
            configuration: xml::object_lock_configuration(request.document)?,
        })
    }
}

impl FromRequest for ObjectLockInput {
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        Ok(Self {
            bucket: request.bucket()?,
            key: request.key()?,
            version_id: request.version_id()?,
        })
    }
}

impl FromRequest for PutObjectRetentionInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        require_checksum(request)?;
        Ok(Self {
            object: ObjectLockInput::from_request(request)?,
            retention: xml::retention(request.document)?,
            bypass: bypass(request.headers)?,
        })
    }
}

impl FromRequest for PutObjectLegalHoldInput {
    const BODY: BodyUse = BodyUse::CONFIGURATION;
    const TAKES_A_VERSION: bool = true;

    fn from_request(request: &Request<'_>) -> Result<Self, S3Error> {
        require_checksum(request)?;
        Ok(Self {
            object: ObjectLockInput::from_request(request)?,
            hold: xml::legal_hold(request.document)?,
        })
    }
}

/// Requires a digest of the body, as AWS does for object lock documents.
fn require_checksum(request: &Request<'_>) -> Result<(), S3Error> {
    if has_digest(&body_claims(request.headers)?) {
        return Ok(());
    }
    Err(S3Error::invalid_request(
        "Missing required header for this request: Content-MD5 OR x-amz-checksum-*",
    ))
}

/// Returns whether the client supplies a digest of the body.
pub fn has_digest(claims: &BodyClaims) -> bool {
    claims.md5.is_some()
        || matches!(
            claims.checksum,
            ChecksumClaim::Value(_) | ChecksumClaim::Trailer(_)
        )
}
