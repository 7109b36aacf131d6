//! Verifies request signatures for one service in one region.
//!
//! All checks that don't need the secret run before it is looked up. The order of the checks is
//! AWS's: syntax, scope, time, headers, key, signature.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_identity::Identity;
use holdfast_types::Clock;
use http::header::{AUTHORIZATION, HeaderMap};
use http::request::Parts;

use super::canonical::{Tabs, canonical_request, decode_query};
use super::credential::{Credential, CredentialStore};
use super::error::AuthError;
use super::header::{self, Claim};
use super::hops::{self, ADDED_BY_CDN};
use super::key::{SigningContext, sha256_hex, string_to_sign};
use super::key_cache::signing_key;
use super::payload::{PayloadMode, declared_hash};
use super::query::{self, Parameters, Presigned};
use super::redact;
use super::token::{self, claimed_token};
use crate::address::Addressing;
use crate::sigv2::{self, Version2};

/// Maximum difference between a client's clock and the server's, in either direction.
pub const MAX_CLOCK_SKEW_SECS: u64 = 15 * 60;

/// Maximum validity period of a presigned request: 7 days.
pub const MAX_PRESIGN_SECS: u64 = 7 * 24 * 60 * 60;

/// The location of a request's signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AuthMethod {
    /// In the `Authorization` header.
    Header,
    /// In the query: a presigned request.
    Query,
}

/// A request with a valid signature.
#[derive(Debug, Clone)]
pub struct Authenticated {
    /// The key that signed it.
    pub access_key: String,
    /// The owner of that key and its policies.
    pub identity: Arc<Identity>,
    /// The location of the signature.
    pub method: AuthMethod,
    /// The context for verifying chunk signatures. `None` for Signature Version 2.
    pub signing: Option<SigningContext>,
    /// How the body is framed and signed.
    pub payload: PayloadMode,
}

/// The whole body of a request that does not declare its hash. The caller passes it in the
/// request's `http::Extensions`.
#[derive(Debug, Clone)]
pub struct BufferedBody(pub Bytes);

/// Authenticates the requests of one service in one region.
#[derive(Clone)]
pub struct Verifier {
    service: String,
    region: Arc<str>,
    also_for: Option<String>,
    any_region: bool,
    version_2: Version2,
    needs_payload_hash: bool,
    credentials: Arc<dyn CredentialStore>,
    clock: Arc<dyn Clock>,
}

impl Verifier {
    /// Creates a verifier. `service` is `s3` on the S3 listener. The admin listener has its own
    /// service name, so that a request signed for one listener is invalid on the other.
    pub fn new(
        service: impl Into<String>,
        region: impl Into<String>,
        credentials: Arc<dyn CredentialStore>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            service: service.into(),
            region: Arc::from(region.into()),
            also_for: None,
            any_region: false,
            version_2: Version2::Refused,
            needs_payload_hash: true,
            credentials,
            clock,
        }
    }

    /// Also accepts requests that are signed for `region`.
    #[must_use]
    pub fn also_for(mut self, region: impl Into<String>) -> Self {
        self.also_for = Some(region.into());
        self
    }

    /// Accepts signatures for every region, as MinIO does if it has no region configured.
    #[must_use]
    pub const fn with_any_region(mut self) -> Self {
        self.any_region = true;
        self
    }

    /// Accepts Signature Version 2 for these requests, in [`Self::verify`] and [`Self::verify_form`].
    #[must_use]
    pub const fn with_version_2(mut self, requests: Version2) -> Self {
        self.version_2 = requests;
        self
    }

    /// Accepts requests without `x-amz-content-sha256`, as MinIO does. They must be signed with the
    /// hash of their [`BufferedBody`]. A request without that extension must be signed with the
    /// hash of an empty body, and its body counts as unsigned.
    #[must_use]
    pub const fn with_optional_payload_hash(mut self) -> Self {
        self.needs_payload_hash = false;
        self
    }

    /// Verifies a request's signature with a key from the store. The head must be exactly as
    /// received.
    ///
    /// # Errors
    /// The reason why authentication failed, or [`AuthError::Anonymous`] if the request is not
    /// signed.
    pub async fn authenticate(&self, head: &Parts) -> Result<Authenticated, AuthError> {
        let parameters = decode_query(head.uri.query().unwrap_or_default());
        let request = self.parse(head, &parameters, &[&self.region])?;
        self.look_up_and_check(head, &parameters, request).await
    }

    /// Checks a request of AWS's Query APIs, such as IAM. Their clients sign the body's hash
    /// without sending it, and sign for any region because these services are global.
    ///
    /// # Errors
    /// As [`Self::authenticate`]. A signature in the query counts as none.
    pub async fn authenticate_body(
        &self,
        head: &Parts,
        body: &[u8],
    ) -> Result<Authenticated, AuthError> {
        if !head.headers.contains_key(AUTHORIZATION) {
            return Err(AuthError::Anonymous);
        }
        let claim = header::parse(&head.headers)?;
        self.check_header_claim(&claim, &[&claim.scope.region])?;
        let request = Unverified::new(&head.headers, claim, AuthMethod::Header, &sha256_hex(body))?;
        let parameters = decode_query(head.uri.query().unwrap_or_default());
        self.look_up_and_check(head, &parameters, request).await
    }

    /// Checks an S3 request that may be signed for any of `regions`. `credential` is that of
    /// [`claimed_access_key`](super::claimed_access_key) with [`claimed_token`], or `None` if that
    /// key is unknown, disabled or expired.
    ///
    /// # Errors
    /// As [`Self::authenticate`].
    pub fn verify(
        &self,
        head: &Parts,
        regions: &[&str],
        addressing: &Addressing,
        credential: Option<&Credential>,
    ) -> Result<Authenticated, AuthError> {
        let parameters = decode_query(head.uri.query().unwrap_or_default());
        self.check_token(claimed_token(head).as_deref(), credential)?;
        let authenticated = match self.parse(head, &parameters, regions) {
            Err(AuthError::SignatureV2) if self.version_2.accepts(head, addressing) => {
                sigv2::verify(head, addressing, credential, self.clock.now_ms())
            }
            request => request?.check(head, &parameters, credential),
        }?;
        self.record_use(&authenticated.access_key);
        Ok(authenticated)
    }

    fn parse(
        &self,
        head: &Parts,
        parameters: &Parameters,
        regions: &[&str],
    ) -> Result<Unverified, AuthError> {
        let in_header = head.headers.contains_key(AUTHORIZATION);
        match (in_header, query::has_signature_parameter(parameters)) {
            (false, false) => Err(AuthError::Anonymous),
            (true, true) => Err(AuthError::SeveralMechanisms),
            (true, false) => self.parse_header(head, regions),
            (false, true) => self.parse_query(head, parameters, regions),
        }
    }

    fn parse_header(&self, head: &Parts, regions: &[&str]) -> Result<Unverified, AuthError> {
        let claim = header::parse(&head.headers)?;
        self.check_header_claim(&claim, regions)?;
        match declared_hash(&head.headers)? {
            Some(hash) => Unverified::new(&head.headers, claim, AuthMethod::Header, hash),
            None if self.needs_payload_hash => Err(AuthError::ContentSha256Missing),
            None => match head.extensions.get::<BufferedBody>() {
                Some(body) => Unverified::new(
                    &head.headers,
                    claim,
                    AuthMethod::Header,
                    &sha256_hex(&body.0),
                ),
                None => Ok(Unverified {
                    payload: PayloadMode::Unsigned,
                    ..Unverified::new(&head.headers, claim, AuthMethod::Header, &sha256_hex(b""))?
                }),
            },
        }
    }

    fn check_header_claim(&self, claim: &Claim, regions: &[&str]) -> Result<(), AuthError> {
        self.check_scope(claim, regions)
            .map_err(|mismatch| AuthError::HeaderMalformed {
                reason: mismatch.reason,
                expected_region: mismatch.expected_region,
            })?;
        self.check_skew(claim)
    }

    fn parse_query(
        &self,
        head: &Parts,
        parameters: &Parameters,
        regions: &[&str],
    ) -> Result<Unverified, AuthError> {
        let Presigned {
            claim,
            expires_secs,
            content_sha256,
        } = query::parse(parameters)?;
        self.check_scope(&claim, regions)
            .map_err(|mismatch| AuthError::QueryMalformed {
                reason: format!(
                    "Error parsing the X-Amz-Credential parameter; {}",
                    mismatch.reason
                ),
                expected_region: mismatch.expected_region,
            })?;
        self.check_expiry(&claim, expires_secs)?;
        let hash = match (declared_hash(&head.headers)?, &content_sha256) {
            (Some(header), Some(query)) if header != query => {
                return Err(AuthError::ContentSha256Invalid);
            }
            (Some(header), _) => header,
            (None, Some(query)) => query,
            (None, None) => "UNSIGNED-PAYLOAD",
        };
        Unverified::new(&head.headers, claim, AuthMethod::Query, hash)
    }

    /// Returns the region that this verifier serves.
    pub const fn region(&self) -> &Arc<str> {
        &self.region
    }

    pub(super) fn check_scope(&self, claim: &Claim, regions: &[&str]) -> Result<(), ScopeMismatch> {
        let scope = &claim.scope;
        if scope.service != self.service {
            return Err(ScopeMismatch {
                reason: format!(
                    "incorrect service \"{}\". This endpoint belongs to \"{}\".",
                    scope.service, self.service
                ),
                expected_region: None,
            });
        }
        // MariaDB's S3 engine signs for the empty region unless it is given one.
        let is_accepted_region =
            self.any_region || scope.region.is_empty() || regions.contains(&scope.region.as_str());
        if !is_accepted_region && self.also_for.as_ref() != Some(&scope.region) {
            return Err(ScopeMismatch {
                reason: format!(
                    "the region '{}' is wrong; expecting '{}'",
                    scope.region, self.region
                ),
                expected_region: Some(self.region.to_string()),
            });
        }
        if scope.day != claim.date.day() {
            return Err(ScopeMismatch {
                reason: format!(
                    "Invalid credential date \"{}\". This date is not the same as X-Amz-Date: \
                     \"{}\".",
                    scope.day,
                    claim.date.day()
                ),
                expected_region: None,
            });
        }
        Ok(())
    }

    fn check_skew(&self, claim: &Claim) -> Result<(), AuthError> {
        let server_time_ms = self.clock.now_ms();
        let signed_ms = claim.date.unix_secs() * 1000;
        let max_skew_ms = MAX_CLOCK_SKEW_SECS * 1000;
        if server_time_ms.abs_diff(signed_ms) > max_skew_ms {
            return Err(AuthError::TimeTooSkewed {
                request_time: claim.date.to_string(),
                server_time_ms,
                max_skew_ms,
            });
        }
        Ok(())
    }

    fn check_expiry(&self, claim: &Claim, expires_secs: u64) -> Result<(), AuthError> {
        let server_time_ms = self.clock.now_ms();
        let signed_secs = claim.date.unix_secs();
        if signed_secs * 1000 > server_time_ms + MAX_CLOCK_SKEW_SECS * 1000 {
            return Err(AuthError::NotYetValid);
        }
        let expired_at_secs = signed_secs + expires_secs;
        if expires_secs == 0 || server_time_ms > expired_at_secs * 1000 {
            return Err(AuthError::Expired {
                expires_secs,
                expired_at_secs,
                server_time_ms,
            });
        }
        Ok(())
    }

    /// Returns whether a form may use Signature Version 2.
    pub(super) fn accepts_version_2_forms(&self) -> bool {
        self.version_2 != Version2::Refused
    }

    async fn look_up_and_check(
        &self,
        head: &Parts,
        parameters: &Parameters,
        request: Unverified,
    ) -> Result<Authenticated, AuthError> {
        let token = claimed_token(head);
        let credential = self
            .credentials
            .credential(&request.claim.access_key, token.as_deref())
            .await?;
        self.check_token(token.as_deref(), credential.as_ref())?;
        let authenticated = request.check(head, parameters, credential.as_ref())?;
        self.record_use(&authenticated.access_key);
        Ok(authenticated)
    }

    pub(super) fn check_token(
        &self,
        token: Option<&str>,
        found: Option<&Credential>,
    ) -> Result<(), AuthError> {
        token::check(token, found, self.clock.now_ms())
    }

    pub(super) fn record_use(&self, access_key: &str) {
        self.credentials.record_use(access_key, &self.service);
    }
}

/// A request that has passed every check that needs no secret.
struct Unverified {
    claim: Claim,
    method: AuthMethod,
    payload: PayloadMode,
    payload_hash: String,
}

impl Unverified {
    fn new(
        headers: &HeaderMap,
        claim: Claim,
        method: AuthMethod,
        payload_hash: &str,
    ) -> Result<Self, AuthError> {
        let payload = PayloadMode::parse(payload_hash)?;
        check_signed_headers(headers, &claim.signed_headers, method)?;
        Ok(Self {
            claim,
            method,
            payload,
            payload_hash: payload_hash.to_owned(),
        })
    }

    fn check(
        self,
        head: &Parts,
        parameters: &Parameters,
        credential: Option<&Credential>,
    ) -> Result<Authenticated, AuthError> {
        let Claim {
            access_key,
            scope,
            signed_headers,
            signature,
            date,
        } = self.claim;
        let Some(credential) = credential else {
            return Err(AuthError::UnknownAccessKey { access_key });
        };
        let key = signing_key(&access_key, &credential.secret, &scope);
        let canonical_with = |headers: &HeaderMap, tabs| {
            canonical_request(
                &head.method,
                head.uri.path(),
                parameters,
                headers,
                &signed_headers,
                &self.payload_hash,
                tabs,
            )
        };
        let canonical = canonical_with(&head.headers, Tabs::Kept);
        let text = string_to_sign(date, &scope, &canonical);
        let matches_a_header_variant = || {
            let is_signed = |headers: &HeaderMap, tabs| {
                let text = string_to_sign(date, &scope, &canonical_with(headers, tabs));
                key.verify(&text, &signature)
            };
            let has_tabs = canonical.contains(&b'\t');
            hops::header_variants(&head.headers, &signed_headers)
                .iter()
                .any(|it| is_signed(it, Tabs::Kept) || has_tabs && is_signed(it, Tabs::Folded))
        };
        if !key.verify(&text, &signature) && !matches_a_header_variant() {
            let signed = vec![
                ("StringToSign", text),
                ("CanonicalRequest", redact::canonical_request(&canonical)),
            ];
            return Err(AuthError::SignatureMismatch { access_key, signed });
        }
        Ok(Authenticated {
            access_key,
            identity: Arc::clone(&credential.identity),
            method: self.method,
            signing: Some(SigningContext {
                key,
                date,
                scope,
                seed_signature: signature,
            }),
            payload: self.payload,
        })
    }
}

impl std::fmt::Debug for Verifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Verifier")
            .field("service", &self.service)
            .field("region", &self.region)
            .finish_non_exhaustive()
    }
}

pub(super) struct ScopeMismatch {
    pub(super) reason: String,
    pub(super) expected_region: Option<String>,
}

/// Requires `host`, `x-holdfast-as-of`, `x-holdfast-group` and every `x-amz-*` header to be signed.
/// Adding such a header can change what a request does, for instance turn a presigned PUT into a
/// copy.
fn check_signed_headers(
    headers: &HeaderMap,
    signed: &[String],
    method: AuthMethod,
) -> Result<(), AuthError> {
    let mut unsigned: Vec<&str> = headers
        .keys()
        .map(http::HeaderName::as_str)
        .filter(|name| {
            name.starts_with("x-amz-") || matches!(*name, "x-holdfast-as-of" | "x-holdfast-group")
        })
        .filter(|name| *name != ADDED_BY_CDN)
        .filter(|name| method == AuthMethod::Header || !UNSIGNED_WHEN_PRESIGNED.contains(name))
        .chain(["host"])
        .filter(|name| !signed.iter().any(|signed| signed == name))
        .collect();
    if unsigned.is_empty() {
        return Ok(());
    }
    unsigned.sort_unstable();
    Err(AuthError::HeadersNotSigned {
        headers: unsigned.join(", "),
    })
}

/// AWS's SDKs send these headers unsigned with a presigned request. That is safe: the first only
/// adds checksums to the response, the second is covered as the payload hash, and the third has no
/// effect.
const UNSIGNED_WHEN_PRESIGNED: [&str; 3] = [
    "x-amz-checksum-mode",
    "x-amz-content-sha256",
    "x-amz-user-agent",
];
