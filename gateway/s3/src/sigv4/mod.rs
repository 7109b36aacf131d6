//! Authenticates requests with AWS Signature Version 4, in the header or in the query.
//!
//! An [`Authenticated`] request was signed with the secret of its access key, for this service and
//! region, and within the allowed time. No `x-amz-*` header or query parameter was added after
//! signing. Authorization happens elsewhere. The `body` module verifies that the body is the one
//! that was signed, using the [`PayloadMode`] and the [`SigningContext`] from this module.
//!
//! [`Verifier`] passes Signature Version 2 to `sigv2`, for the requests that [`Version2`] accepts.
//!
//! Source: "Authenticating Requests (AWS Signature Version 4)" in the S3 API reference. The tests
//! use its published vectors and the official signer.

mod canonical;
mod chunk;
mod claimed;
mod credential;
mod error;
mod header;
pub(crate) mod hops;
mod key;
mod key_cache;
mod payload;
mod policy;
mod query;
pub(super) mod redact;
mod scope;
#[cfg(test)]
pub(super) mod tests;
mod token;
mod verify;

pub use crate::sigv2::Version2;
pub use canonical::{decode_query, encode_path, encode_query_component};
pub use chunk::ChunkSigner;
pub use claimed::{claimed_access_key, claimed_service, is_signed};
pub use credential::{
    Credential, CredentialStore, CredentialStoreError, SHARE_PARAMETER, SecretKey, share_secret,
};
pub use error::AuthError;
pub use key::{SigningContext, SigningKey};
pub use payload::{Payload, PayloadMode};
pub use policy::PolicyClaim;
pub use scope::{AmzDate, CredentialScope};
pub use token::claimed_token;
pub use verify::{
    AuthMethod, Authenticated, BufferedBody, MAX_CLOCK_SKEW_SECS, MAX_PRESIGN_SECS, Verifier,
};
