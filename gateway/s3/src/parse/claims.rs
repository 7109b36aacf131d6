//! Parses the digests that headers declare for a body: Content-MD5 and the flexible checksums.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::error::{ErrorCode, S3Error};
use crate::head::Headers;
use crate::header;
use crate::op::{BodyClaims, Checksum, ChecksumAlgorithm, ChecksumClaim, OperationKind};

/// Parses the declared digests, which the body's reader later verifies.
///
/// # Errors
/// `InvalidDigest`, `InvalidRequest`.
pub fn body_claims(headers: &Headers) -> Result<BodyClaims, S3Error> {
    Ok(BodyClaims {
        md5: content_md5(headers)?,
        checksum: checksum_claim(headers)?,
    })
}

/// Parses the digests declared for a body that is a document. In CompleteMultipartUpload,
/// `x-amz-checksum-*` refers to the assembled object and not to the list of parts.
///
/// # Errors
/// As [`body_claims`].
pub fn document_claims(kind: OperationKind, headers: &Headers) -> Result<BodyClaims, S3Error> {
    if kind == OperationKind::CompleteMultipartUpload {
        let checksum = match trailer(headers)? {
            Some(algorithm) => ChecksumClaim::Trailer(algorithm),
            None => ChecksumClaim::None,
        };
        return Ok(BodyClaims {
            md5: content_md5(headers)?,
            checksum,
        });
    }
    body_claims(headers)
}

fn content_md5(headers: &Headers) -> Result<Option<[u8; 16]>, S3Error> {
    let Some(text) = headers.get(&header::CONTENT_MD5)? else {
        return Ok(None);
    };
    let digest = STANDARD
        .decode(text)
        .ok()
        .and_then(|bytes| bytes.try_into().ok());
    digest
        .map(Some)
        .ok_or_else(|| S3Error::new(ErrorCode::InvalidDigest).with("Content-MD5", text))
}

fn checksum_claim(headers: &Headers) -> Result<ChecksumClaim, S3Error> {
    let named = named_algorithm(headers)?;
    let claim = match (value(headers)?, trailer(headers)?) {
        (Some(_), Some(_)) => return Err(multiple_checksums()),
        (Some(value), None) => ChecksumClaim::Value(value),
        (None, Some(algorithm)) => ChecksumClaim::Trailer(algorithm),
        (None, None) => ChecksumClaim::None,
    };
    match (named, claim.algorithm()) {
        (Some((header, _)), None) if header == header::SDK_CHECKSUM_ALGORITHM.as_str() => {
            Err(S3Error::invalid_request(
                "x-amz-sdk-checksum-algorithm specified, but no corresponding x-amz-checksum-* \
                 or x-amz-trailer headers were found.",
            ))
        }
        (Some((_, algorithm)), None) => Ok(ChecksumClaim::Algorithm(algorithm)),
        (Some((header, named)), Some(found)) if named != found => Err(S3Error::invalid_request(
            format!("Value for {header} header is invalid."),
        )),
        _ => Ok(claim),
    }
}

/// Returns the checksum given in a header. More than one is an error.
fn value(headers: &Headers) -> Result<Option<Checksum>, S3Error> {
    let mut found = None;
    for algorithm in ChecksumAlgorithm::ALL {
        if let Some(text) = headers.get(&algorithm.header())?
            && found.replace(Checksum::parse(algorithm, text)?).is_some()
        {
            return Err(multiple_checksums());
        }
    }
    Ok(found)
}

/// Returns the algorithm of the checksum announced for the trailer. The trailer's signature may be
/// announced too.
fn trailer(headers: &Headers) -> Result<Option<ChecksumAlgorithm>, S3Error> {
    let Some(names) = headers.joined(&header::TRAILER)? else {
        return Ok(None);
    };
    let mut found = None;
    for name in names.split(',').map(str::trim) {
        if name.eq_ignore_ascii_case("x-amz-trailer-signature") {
            continue;
        }
        let algorithm = ChecksumAlgorithm::from_header(name).ok_or_else(|| {
            let message = "The value specified in the x-amz-trailer header is not supported";
            S3Error::invalid_request(message)
        })?;
        if found.replace(algorithm).is_some() {
            return Err(multiple_checksums());
        }
    }
    Ok(found)
}

/// Returns the algorithm that the client names, and the header that names it.
fn named_algorithm(
    headers: &Headers,
) -> Result<Option<(&'static str, ChecksumAlgorithm)>, S3Error> {
    for (name, text) in [
        (
            "x-amz-sdk-checksum-algorithm",
            headers.get(&header::SDK_CHECKSUM_ALGORITHM)?,
        ),
        (
            "x-amz-checksum-algorithm",
            headers.get(&header::CHECKSUM_ALGORITHM)?,
        ),
    ] {
        if let Some(text) = text.filter(|text| !text.is_empty()) {
            return algorithm(name, text).map(|algorithm| Some((name, algorithm)));
        }
    }
    Ok(None)
}

/// Looks up an algorithm by name.
pub(super) fn algorithm(header: &str, text: &str) -> Result<ChecksumAlgorithm, S3Error> {
    ChecksumAlgorithm::from_name(text).ok_or_else(|| {
        let all = ChecksumAlgorithm::ALL.map(ChecksumAlgorithm::as_str).join(", ");
        let message = format!("Checksum algorithm provided is unsupported. Please try again with any of the valid types: [{all}]");
        S3Error::message(ErrorCode::InvalidRequest, message).with("Header", header)
    })
}

pub(super) fn multiple_checksums() -> S3Error {
    S3Error::invalid_request(
        "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.",
    )
}
