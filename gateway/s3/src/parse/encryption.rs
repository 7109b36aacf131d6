//! Parses the server-side encryption headers, with AWS's order of checks and error messages.
//!
//! A customer key needs three headers together: the algorithm, the key and the key's MD5. Errors
//! never include any part of a key.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use holdfast_sealing::CustomerKey;
use http::HeaderName;
use md5::{Digest, Md5};

use crate::error::{ErrorCode, S3Error};
use crate::head::Headers;
use crate::header;
use crate::op::{KmsRequest, OperationKind, WriteEncryption};

/// Parses the encryption of a write that creates an object or begins a multipart upload.
pub(super) fn of_write(headers: &Headers) -> Result<WriteEncryption, S3Error> {
    match (server_side(headers)?, customer_key(headers)?) {
        (WriteEncryption::BucketDefault, Some(key)) => Ok(WriteEncryption::CustomerKey(key)),
        (_, Some(_)) => Err(S3Error::invalid_argument(
            "Server Side Encryption with Customer provided key is incompatible with the encryption \
             method specified",
            header::ENCRYPTION.as_str(),
            "AES256",
        )),
        (server_side, None) => Ok(server_side),
    }
}

fn server_side(headers: &Headers) -> Result<WriteEncryption, S3Error> {
    let name = header::ENCRYPTION;
    check_bucket_key(headers)?;
    match headers.get(&name)? {
        None => Ok(WriteEncryption::BucketDefault),
        Some("AES256") => Ok(WriteEncryption::ServerKey),
        Some("aws:kms") => Ok(WriteEncryption::Kms(KmsRequest {
            key_id: (headers
                .get(&header::KMS_KEY_ID)?
                .filter(|it| !it.is_empty()))
            .map(str::to_owned),
            context: context(headers)?,
        })),
        Some(other @ ("aws:kms:dsse" | "aws:fsx")) => {
            Err(S3Error::header_not_implemented(name.as_str(), other))
        }
        Some(other) => Err(S3Error::invalid_argument(
            "The encryption method specified is not supported",
            name.as_str(),
            other,
        )),
    }
}

/// Limits the size of the encryption context, because each version stores it.
const MAX_CONTEXT_LEN: usize = 4096;

fn context(headers: &Headers) -> Result<BTreeMap<String, String>, S3Error> {
    let name = header::ENCRYPTION_CONTEXT;
    let Some(text) = headers.get(&name)?.filter(|it| !it.is_empty()) else {
        return Ok(BTreeMap::new());
    };
    let json = STANDARD
        .decode(text)
        .ok()
        .filter(|it| it.len() <= MAX_CONTEXT_LEN);
    json.and_then(|it| serde_json::from_slice(&it).ok()).ok_or_else(|| {
        let message = "The encryption context must be the Base64 of a JSON object whose values are strings, of at most 4 KiB.";
        S3Error::invalid_argument(message, name.as_str(), "")
    })
}

/// Validates the bucket key header, which has an effect only with AWS's key service.
fn check_bucket_key(headers: &Headers) -> Result<(), S3Error> {
    let name = header::ENCRYPTION_BUCKET_KEY;
    match headers.get(&name)? {
        None | Some("true" | "false") => Ok(()),
        Some(other) => Err(S3Error::invalid_argument(
            "The value must be true or false",
            name.as_str(),
            other,
        )),
    }
}

/// Parses the customer key of the object being written or read.
pub(super) fn customer_key(headers: &Headers) -> Result<Option<CustomerKey>, S3Error> {
    parse_customer_key(
        headers,
        &[
            header::CUSTOMER_ALGORITHM,
            header::CUSTOMER_KEY,
            header::CUSTOMER_KEY_MD5,
        ],
    )
}

/// Parses the customer key of a copy's source.
pub(super) fn source_key(headers: &Headers) -> Result<Option<CustomerKey>, S3Error> {
    parse_customer_key(
        headers,
        &[
            header::COPY_SOURCE_CUSTOMER_ALGORITHM,
            header::COPY_SOURCE_CUSTOMER_KEY,
            header::COPY_SOURCE_CUSTOMER_KEY_MD5,
        ],
    )
}

fn parse_customer_key(
    headers: &Headers,
    [algorithm, key, md5]: &[HeaderName; 3],
) -> Result<Option<CustomerKey>, S3Error> {
    let given = (
        headers.get(algorithm)?,
        headers.get(key)?,
        headers.get(md5)?,
    );
    let (given_algorithm, given_key, given_md5) = match given {
        (None, None, None) => return Ok(None),
        (_, None, _) => return Err(missing(key, "an appropriate secret key")),
        (_, _, None) => {
            let what = "the client calculated MD5 of the secret key";
            return Err(missing(md5, what));
        }
        (None, _, _) => return Err(missing(algorithm, "a valid encryption algorithm")),
        (Some(algorithm), Some(key), Some(md5)) => (algorithm, key, md5),
    };
    if given_algorithm != "AES256" {
        return Err(S3Error::new(ErrorCode::InvalidEncryptionAlgorithmError)
            .with("ArgumentName", algorithm.as_str())
            .with("ArgumentValue", given_algorithm));
    }
    let bytes = STANDARD.decode(given_key).ok();
    let parsed = bytes.as_deref().and_then(CustomerKey::new).ok_or_else(|| {
        let message = "The secret key was invalid for the specified algorithm.";
        S3Error::invalid_argument(message, key.as_str(), "null")
    })?;
    if STANDARD.encode(Md5::digest(parsed.bytes())) != given_md5 {
        let message =
            "The calculated MD5 hash of the key did not match the hash that was provided.";
        return Err(S3Error::invalid_argument(message, md5.as_str(), "null"));
    }
    Ok(Some(parsed))
}

fn missing(header: &HeaderName, what: &str) -> S3Error {
    let message = format!(
        "Requests specifying Server Side Encryption with Customer provided keys must provide {what}."
    );
    S3Error::invalid_argument(message, header.as_str(), "null")
}

/// Rejects the encryption header on operations that create no object, as AWS does. A part upload
/// may repeat `aws:kms`.
pub(super) fn refuse_on_reads(kind: OperationKind, headers: &Headers) -> Result<(), S3Error> {
    let is_part = matches!(
        kind,
        OperationKind::UploadPart | OperationKind::UploadPartCopy
    );
    match headers.get(&header::ENCRYPTION)? {
        None => Ok(()),
        Some("aws:kms") if is_part => Ok(()),
        Some(value) => Err(S3Error::invalid_argument(
            "x-amz-server-side-encryption header is not supported for this operation.",
            header::ENCRYPTION.as_str(),
            value,
        )),
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::*;

    const KEY: &str = "MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE=";
    const MD5: &str = "KYvwGXoFFJ42a2u2GDWhwQ==";
    const HEADER_PREFIX: &str = "x-amz-server-side-encryption";

    fn headers(pairs: &[(&str, &str)]) -> Result<Headers, S3Error> {
        let pairs = pairs.iter().map(|(name, value)| {
            let name = format!("{HEADER_PREFIX}{name}");
            (
                name.parse::<HeaderName>().unwrap(),
                HeaderValue::from_str(value).unwrap(),
            )
        });
        Headers::of_form(pairs.collect::<HeaderMap>())
    }

    fn of(pairs: &[(&str, &str)]) -> Result<WriteEncryption, (ErrorCode, String)> {
        let code_and_message = |error: S3Error| (error.code(), error.text().to_owned());
        of_write(&headers(pairs).map_err(code_and_message)?).map_err(code_and_message)
    }

    #[test]
    fn default_sse_s3_and_sse_c_are_parsed() {
        assert_eq!(of(&[]), Ok(WriteEncryption::BucketDefault));
        assert_eq!(of(&[("", "AES256")]), Ok(WriteEncryption::ServerKey));
        let bucket_key = ("-bucket-key-enabled", "true");
        assert_eq!(
            of(&[("", "AES256"), bucket_key]),
            Ok(WriteEncryption::ServerKey)
        );
        let key = CustomerKey::new(b"01234567890123456789012345678901").unwrap();
        let triple = [
            ("-customer-algorithm", "AES256"),
            ("-customer-key", KEY),
            ("-customer-key-md5", MD5),
        ];
        assert_eq!(of(&triple), Ok(WriteEncryption::CustomerKey(key)));
    }

    #[test]
    fn errors_use_aws_messages_and_omit_the_key() {
        use ErrorCode::{InvalidArgument, InvalidEncryptionAlgorithmError, NotImplemented};
        let algorithm = ("-customer-algorithm", "AES256");
        let (key, md5) = (("-customer-key", KEY), ("-customer-key-md5", MD5));
        type Case<'a> = (&'a [(&'a str, &'a str)], ErrorCode, &'a str);
        let cases: &[Case<'_>] = &[
            (
                &[("", "aws:kms"), ("-context", "WzFd")],
                InvalidArgument,
                "a JSON object",
            ),
            (&[("", "aws:kms:dsse")], NotImplemented, ""),
            (
                &[("-aws-kms-key-id", "k")],
                InvalidArgument,
                "requires HTTP header",
            ),
            (
                &[("-context", "e30=")],
                InvalidArgument,
                "requires HTTP header",
            ),
            (
                &[("", "aes256")],
                InvalidArgument,
                "The encryption method specified",
            ),
            (
                &[("", "")],
                InvalidArgument,
                "The encryption method specified",
            ),
            (
                &[("", "AES256"), ("-bucket-key-enabled", "maybe")],
                InvalidArgument,
                "true or false",
            ),
            (
                &[("", "AES256"), algorithm, key, md5],
                InvalidArgument,
                "incompatible with",
            ),
            (&[algorithm], InvalidArgument, "an appropriate secret key."),
            (
                &[algorithm, md5],
                InvalidArgument,
                "an appropriate secret key.",
            ),
            (&[algorithm, key], InvalidArgument, "MD5 of the secret key."),
            (
                &[key, md5],
                InvalidArgument,
                "a valid encryption algorithm.",
            ),
            (
                &[("-customer-algorithm", "AES128"), key, md5],
                InvalidEncryptionAlgorithmError,
                "The valid value is AES256.",
            ),
            (
                &[algorithm, ("-customer-key", "c2hvcnQ="), md5],
                InvalidArgument,
                "The secret key was invalid",
            ),
            (
                &[algorithm, ("-customer-key", "no base64"), md5],
                InvalidArgument,
                "The secret key was invalid",
            ),
            (
                &[
                    algorithm,
                    key,
                    ("-customer-key-md5", "AAAAAAAAAAAAAAAAAAAAAA=="),
                ],
                InvalidArgument,
                "The calculated MD5 hash of the key did not match",
            ),
        ];
        for (pairs, code, words) in cases {
            let (found, message) = of(pairs).unwrap_err();
            assert_eq!(found, *code, "{pairs:?}");
            assert!(message.contains(words), "{pairs:?}: {message}");
            assert!(!message.contains(KEY));
        }
        let sse_s3_headers = headers(&[("", "AES256")]).unwrap();
        let error = refuse_on_reads(OperationKind::UploadPart, &sse_s3_headers).unwrap_err();
        assert_eq!(error.code(), InvalidArgument);
    }
}
