//! Authenticates admin requests. The signature must cover both the *head* (method, URL and headers)
//! and the whole body.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_identity::Identity;
use holdfast_s3::sigv4::{AuthMethod, PayloadMode, Verifier};
use http::StatusCode;
use http::request::Parts;
use http_body::Body;
use http_body_util::{BodyExt, Limited};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::access::is_for_s3_only;
use super::error::AdminError;

/// Maximum size of a request body. A request to create a key with its description is far smaller.
pub(crate) const MAX_BODY_LEN: usize = 64 << 10;
/// Timeout for receiving a request body.
const BODY_DEADLINE: Duration = Duration::from_secs(10);

/// Checks the signature of the head; returns the signer and the hash that the body must have.
pub(crate) async fn authenticate(
    verifier: &Verifier,
    head: &Parts,
) -> Result<(Arc<Identity>, [u8; 32]), AdminError> {
    let authenticated = verifier.authenticate(head).await?;
    let identity = authenticated.identity;
    if is_for_s3_only(&identity) {
        return Err(AdminError::denied(
            "this access key is limited to S3: admin requests need a key without limits",
        ));
    }
    match (authenticated.method, authenticated.payload) {
        (AuthMethod::Header, PayloadMode::Signed(hash)) => Ok((identity, hash)),
        // A presigned URL would leave a credential in logs, and an unsigned body could be forged.
        _ => Err(AdminError::denied(
            "admin requests must be signed in the Authorization header, with the body's SHA-256 \
             in x-amz-content-sha256",
        )),
    }
}

/// Reads the body, which must hash to `hash`.
pub(super) async fn verified_body<B>(body: B, hash: [u8; 32]) -> Result<Bytes, AdminError>
where
    B: Body<Data = Bytes> + Send,
    B::Error: std::fmt::Display,
{
    // `Limited` needs an error that can be boxed. The error is only displayed, so a string
    // suffices.
    let body = std::pin::pin!(body.map_err(|error| error.to_string()));
    let limited = Limited::new(body, MAX_BODY_LEN);
    let collected = tokio::time::timeout(BODY_DEADLINE, limited.collect())
        .await
        .map_err(|_| AdminError::invalid("the body did not arrive in time"))?
        .map_err(|error| AdminError::invalid(format!("the body can't be read: {error}")))?;
    let bytes = collected.to_bytes();
    let found: [u8; 32] = Sha256::digest(&bytes).into();
    if bool::from(found.ct_eq(&hash)) {
        Ok(bytes)
    } else {
        Err(AdminError::new(
            StatusCode::FORBIDDEN,
            "XAmzContentSHA256Mismatch",
            "the body does not match its signed hash",
        ))
    }
}
