//! Verifies the signature of a form upload, which covers the text of its policy.

use std::sync::Arc;

use holdfast_identity::Identity;

use super::credential::Credential;
use super::error::AuthError;
use super::header::Claim;
use super::key::{ALGORITHM, SigningKey};
use super::scope::{AmzDate, parse_credential};
use super::verify::Verifier;
use crate::sigv2;

/// The unverified signature fields of a form.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PolicyClaim<'f> {
    /// The policy in Base64, exactly as sent. This text is what the signature covers.
    pub policy: Option<&'f str>,
    /// `x-amz-algorithm`.
    pub algorithm: Option<&'f str>,
    /// `x-amz-credential`.
    pub credential: Option<&'f str>,
    /// `x-amz-date`.
    pub date: Option<&'f str>,
    /// `x-amz-signature`.
    pub signature: Option<&'f str>,
    /// `x-amz-security-token`.
    pub session_token: Option<&'f str>,
    /// `AWSAccessKeyId`, of Signature Version 2.
    pub access_key_v2: Option<&'f str>,
    /// `signature`, of Signature Version 2.
    pub signature_v2: Option<&'f str>,
}

impl Verifier {
    /// Verifies a form's signature and returns its signer. `credential` is that of
    /// [`PolicyClaim::access_key`], or `None` if that key is unknown, disabled or expired. The
    /// form's date is not checked, because the policy has its own expiry.
    ///
    /// # Errors
    /// The reason why authentication failed, or [`AuthError::Anonymous`] if the form is not signed.
    pub fn verify_form(
        &self,
        form: PolicyClaim<'_>,
        credential: Option<&Credential>,
    ) -> Result<Arc<Identity>, AuthError> {
        if !form.is_signed() {
            return Err(AuthError::Anonymous);
        }
        if form.is_version_2() && !self.accepts_version_2_forms() {
            return Err(AuthError::SignatureV2);
        }
        self.check_token(form.session_token, credential)?;
        let policy = required("policy", form.policy)?;
        if form.is_version_2() {
            let access_key = required("AWSAccessKeyId", form.access_key_v2)?;
            let signature = required("signature", form.signature_v2)?;
            let identity = sigv2::verify_policy(access_key, policy, signature, credential)?;
            self.record_use(access_key);
            return Ok(identity);
        }
        match required(ALGORITHM_FIELD, form.algorithm)? {
            ALGORITHM => {}
            other if other.starts_with("AWS4-") => {
                return Err(AuthError::AlgorithmNotImplemented(other.to_owned()));
            }
            other => {
                let reason = format!("Only {ALGORITHM} is supported");
                return Err(malformed(reason, ALGORITHM_FIELD, other));
            }
        }
        let claim = claim(form)?;
        self.check_scope(&claim, &[self.region()])
            .map_err(|mismatch| AuthError::FormMalformed {
                reason: mismatch.reason,
                field: CREDENTIAL_FIELD,
                value: form.credential.unwrap_or_default().to_owned(),
                expected_region: mismatch.expected_region,
            })?;
        let Some(credential) = credential else {
            return Err(AuthError::UnknownAccessKey {
                access_key: claim.access_key,
            });
        };
        if !SigningKey::derive(&credential.secret, &claim.scope).verify(policy, &claim.signature) {
            return Err(AuthError::SignatureMismatch {
                signed: Vec::new(),
                access_key: claim.access_key,
            });
        }
        self.record_use(&claim.access_key);
        Ok(Arc::clone(&credential.identity))
    }
}

impl PolicyClaim<'_> {
    /// Returns whether the form has a policy or any signature field. If not, its sender is
    /// anonymous.
    pub fn is_signed(&self) -> bool {
        *self != Self::default()
    }

    const fn is_version_2(&self) -> bool {
        self.signature.is_none() && (self.access_key_v2.is_some() || self.signature_v2.is_some())
    }

    /// Returns the access key that the form names, before anything is verified.
    pub fn access_key(&self) -> Option<String> {
        if self.is_version_2() {
            return self.access_key_v2.map(str::to_owned);
        }
        let (access_key, _) = parse_credential(self.credential?).ok()?;
        Some(access_key)
    }
}

fn claim(form: PolicyClaim<'_>) -> Result<Claim, AuthError> {
    let credential = required(CREDENTIAL_FIELD, form.credential)?;
    let date = required(DATE_FIELD, form.date)?;
    let signature = required(SIGNATURE_FIELD, form.signature)?;
    let (access_key, scope) = parse_credential(credential)
        .map_err(|reason| malformed(reason.to_owned(), CREDENTIAL_FIELD, credential))?;
    let date = AmzDate::parse(date).ok_or_else(|| {
        let reason = "X-Amz-Date must be formated via ISO8601 Long format".to_owned();
        malformed(reason, DATE_FIELD, date)
    })?;
    Ok(Claim {
        access_key,
        scope,
        signed_headers: Vec::new(),
        signature: signature.to_owned(),
        date,
    })
}

/// Returns the value of a field that a signed form must have.
fn required<'f>(field: &'static str, value: Option<&'f str>) -> Result<&'f str, AuthError> {
    value.ok_or_else(|| {
        let reason = format!(
            "Bucket POST must contain a field named '{field}'.  If it is specified, please check \
             the order of the fields."
        );
        malformed(reason, field, "")
    })
}

fn malformed(reason: String, field: &'static str, value: &str) -> AuthError {
    AuthError::FormMalformed {
        reason,
        field,
        value: value.to_owned(),
        expected_region: None,
    }
}

const ALGORITHM_FIELD: &str = "x-amz-algorithm";
const CREDENTIAL_FIELD: &str = "x-amz-credential";
const DATE_FIELD: &str = "x-amz-date";
const SIGNATURE_FIELD: &str = "x-amz-signature";
