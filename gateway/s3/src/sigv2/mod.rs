//! AWS Signature Version 2, in the `Authorization` header, in URLs and in forms.
//!
//! Version 2 signs less than Version 4. It omits the host, the body and most query parameters. By
//! default it is therefore accepted only for downloads and forms: see [`Version2`]. A signature is
//! never valid for a different operation than the one signed: see `canonical`.
//!
//! Source: "Signing and authenticating REST requests (AWS signature version 2)" in the S3
//! documentation, and the behaviour of botocore's `HmacV1Auth`.

mod canonical;
mod claim;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use holdfast_identity::Identity;
use http::header::AUTHORIZATION;
use http::request::Parts;
use sha1::Sha1;

use self::canonical::SignedRequest;
use self::claim::Claim;
use super::address::Addressing;
use super::op::OperationKind;
use super::query::Query;
use super::route::Route;
use super::sigv4::{AuthError, Authenticated, Credential, Payload, redact};

/// The requests that may use Signature Version 2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version2 {
    /// No requests.
    Refused,
    /// Presigned URLs that read one object, and forms. boto3 signs these with Version 2 by default.
    /// Other presigned URLs are refused, because Version 2 does not sign their restrictions: a
    /// listing's prefix, or an upload's size and conditions.
    DownloadsAndForms,
    /// All requests.
    Accepted,
}

impl Version2 {
    /// Returns whether this request may use Version 2 in its header or its query.
    pub(super) fn accepts(self, head: &Parts, addressing: &Addressing) -> bool {
        let reads_object = |it: Route| {
            matches!(
                it.kind,
                OperationKind::GetObject | OperationKind::HeadObject
            )
        };
        match self {
            Self::Refused => false,
            Self::DownloadsAndForms => {
                !head.headers.contains_key(AUTHORIZATION)
                    && Route::of(head, addressing).is_ok_and(reads_object)
            }
            Self::Accepted => true,
        }
    }
}

/// Returns whether a URL's `response-content-type` may have been split off the preceding signed
/// value. Values are signed unescaped, so the file name `a&response-content-type=text/html` has the
/// same signature as the two parameters.
pub(super) fn may_have_forged_type(query: &Query) -> bool {
    const TYPE: &str = "response-content-type";
    let is_before = |name: &str| name < TYPE && canonical::is_signed_parameter(name);
    query.has("AWSAccessKeyId") && query.has(TYPE) && query.iter().any(|(name, _)| is_before(name))
}

/// Returns the access key that a request with Signature Version 2 names.
pub(super) fn claimed_access_key(head: &Parts) -> Option<String> {
    let query = query_of(head).ok()?;
    Some(Claim::of(&head.headers, &query).ok()?.access_key.to_owned())
}

/// Checks a request that is signed in its header or its query.
pub(super) fn verify(
    head: &Parts,
    addressing: &Addressing,
    credential: Option<&Credential>,
    now_ms: u64,
) -> Result<Authenticated, AuthError> {
    let query = query_of(head)?;
    let claim = Claim::of(&head.headers, &query)?;
    let date_line = claim.check_time(&head.headers, now_ms)?;
    let request = SignedRequest::of(head, &query, addressing, date_line)?;
    let payload = Payload::unsigned(&head.headers)?.mode;
    let credential = require_credential(claim.access_key, credential)?;
    let is_signed = |text: &[u8]| is_signature_of(text, claim.signature, credential);
    if !request.matches(is_signed) {
        return Err(match request.unsigned_parameter(is_signed) {
            Some(name) => AuthError::ParameterNotSigned(name.to_owned()),
            None => mismatch(
                claim.access_key,
                vec![("StringToSign", redact::version_2(&request.string_to_sign()))],
            ),
        });
    }
    Ok(Authenticated {
        access_key: claim.access_key.to_owned(),
        identity: Arc::clone(&credential.identity),
        method: claim.method(),
        signing: None,
        payload,
    })
}

/// Checks the signature of a form, which covers its policy as it was sent.
pub(super) fn verify_policy(
    access_key: &str,
    policy: &str,
    signature: &str,
    credential: Option<&Credential>,
) -> Result<Arc<Identity>, AuthError> {
    let credential = require_credential(access_key, credential)?;
    if !is_signature_of(policy.as_bytes(), signature, credential) {
        return Err(mismatch(access_key, Vec::new()));
    }
    Ok(Arc::clone(&credential.identity))
}

/// Verifies a signature in constant time.
fn is_signature_of(text: &[u8], signature: &str, credential: &Credential) -> bool {
    let mut mac = Hmac::<Sha1>::new_from_slice(credential.secret.expose().as_bytes())
        .expect("HMAC takes a key of any length");
    mac.update(text);
    // Some clients leave the `+` of Base64 unescaped in a URL, where it decodes to a space.
    let signature = STANDARD.decode(signature.replace(' ', "+"));
    signature.is_ok_and(|signature| mac.verify_slice(&signature).is_ok())
}

fn query_of(head: &Parts) -> Result<Query, AuthError> {
    Query::parse(head.uri.query().unwrap_or_default())
        .map_err(|_| malformed("The query is not valid UTF-8."))
}

fn require_credential<'c>(
    access_key: &str,
    credential: Option<&'c Credential>,
) -> Result<&'c Credential, AuthError> {
    credential.ok_or_else(|| AuthError::UnknownAccessKey {
        access_key: access_key.to_owned(),
    })
}

fn mismatch(access_key: &str, signed: Vec<(&'static str, String)>) -> AuthError {
    AuthError::SignatureMismatch {
        signed,
        access_key: access_key.to_owned(),
    }
}

fn malformed(reason: impl Into<String>) -> AuthError {
    AuthError::Version2Malformed(reason.into())
}
