//! Tests with published vectors, with the official signer as an oracle, and with requests that must
//! be refused.

mod client;
mod hops;
mod oracle;
mod presigned;
mod refusals;
mod vectors;

use std::assert_matches;
use std::sync::Arc;

use holdfast_identity::{Account, Identity};
use holdfast_macros::boxed;
use holdfast_types::ManualClock;
use http::Request;
use http::request::{Builder, Parts};

use super::{
    AmzDate, AuthError, Authenticated, Credential, CredentialStore, CredentialStoreError, Payload,
    PayloadMode, SecretKey, Verifier,
};

/// The access key of AWS's examples.
pub(crate) const ACCESS_KEY: &str = "AKIAIOSFODNN7EXAMPLE";
const SECRET: &str = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";
const DATE: &str = "20130524T000000Z";
const SCOPE: &str = "20130524/us-east-1/s3/aws4_request";
const EMPTY_SHA256: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

pub(crate) fn credential() -> Credential {
    Credential {
        secret: SecretKey::new(SECRET),
        identity: Arc::new(Identity::root(Account::first(), ACCESS_KEY)),
    }
}

struct OneKey;

#[boxed]
impl CredentialStore for OneKey {
    async fn credential(
        &self,
        access_key: &str,
        _: Option<&str>,
    ) -> Result<Option<Credential>, CredentialStoreError> {
        match access_key {
            ACCESS_KEY => Ok(Some(credential())),
            "UNREADABLE" => Err(CredentialStoreError {
                is_public: false,
                reason: "the disk is gone".to_owned(),
            }),
            _ => Ok(None),
        }
    }
}

/// Returns a verifier whose clock is fixed at `now_ms`.
pub(crate) fn verifier_at(now_ms: u64) -> Verifier {
    let clock = Arc::new(ManualClock::new(now_ms));
    Verifier::new("s3", "us-east-1", Arc::new(OneKey), clock)
}

fn date_ms() -> u64 {
    AmzDate::parse(DATE).unwrap().unix_secs() * 1000
}

/// Authenticates a request at the time of AWS's examples.
async fn authenticate(request: Builder) -> Result<Authenticated, AuthError> {
    verifier_at(date_ms()).authenticate(&head(request)).await
}

fn head(request: Builder) -> Parts {
    request.body(()).unwrap().into_parts().0
}

fn request(method: &str, target: &str) -> Builder {
    Request::builder().method(method).uri(target)
}

/// Signed by botocore 1.43.
#[tokio::test]
async fn an_iam_request_signs_its_body_for_any_region() {
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/20130524/aws-global/iam/aws4_request, \
         SignedHeaders=host;x-amz-date, \
         Signature=26eb8d741aeb882ba511963fa35692d3a50a93a7155b9cc5ffd1adac914d76b2"
    );
    let request = request("POST", "/")
        .header("host", "localhost:9000")
        .header("x-amz-date", DATE);
    let head = head(request.header("authorization", authorization));
    let body = b"Action=ListUsers&Version=2010-05-08";
    let iam = Verifier::new(
        "iam",
        "eu",
        Arc::new(OneKey),
        Arc::new(ManualClock::new(date_ms())),
    );
    iam.authenticate_body(&head, body).await.unwrap();
    let changed = iam.authenticate_body(&head, b"Action=ListGroups").await;
    assert_matches!(changed, Err(AuthError::SignatureMismatch { .. }));
    let at_s3 = verifier_at(date_ms()).authenticate_body(&head, body).await;
    assert_matches!(at_s3, Err(AuthError::HeaderMalformed { .. }));
}

#[test]
fn an_unsigned_request_has_no_signed_chunks() {
    let payload = |hash| {
        Payload::unsigned(&head(request("PUT", "/").header("x-amz-content-sha256", hash)).headers)
    };
    assert_matches!(payload(EMPTY_SHA256).unwrap().mode, PayloadMode::Signed(_));
    let chunks = payload("STREAMING-AWS4-HMAC-SHA256-PAYLOAD");
    assert_matches!(chunks, Err(AuthError::ChunksNeedVersion4));
}
