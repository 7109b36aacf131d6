//! Credentials, and the store in which they are looked up by access key.

use std::fmt;
use std::sync::Arc;

use holdfast_identity::Identity;
use holdfast_macros::boxed;

/// The query parameter with the id of a share link: a presigned URL that the console can revoke.
pub const SHARE_PARAMETER: &str = "x-holdfast-share";

/// Derives the secret that signs the share link `id`, from the secret of its creator's access key.
/// The separate secret protects revocation: an older release, which would not check whether the
/// link is revoked, can't verify its signature and so refuses it.
pub fn share_secret(secret: &str, id: &str) -> String {
    format!("{secret}\nshare {id}")
}

/// The secret half of a key pair. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey(String);

impl SecretKey {
    /// Wraps a plaintext secret.
    pub fn new(secret: impl Into<String>) -> Self {
        Self(secret.into())
    }

    /// Derives the secret that signs the share link `id`. See [`share_secret`].
    #[must_use]
    pub fn for_share(&self, id: &str) -> Self {
        Self(share_secret(&self.0, id))
    }

    pub(crate) fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

/// The secret and the identity of an access key.
#[derive(Debug, Clone)]
pub struct Credential {
    /// The secret that signs the key's requests.
    pub secret: SecretKey,
    /// The owner of the key and its policies. Authentication only passes it on.
    pub identity: Arc<Identity>,
}

/// The credential store is unavailable. The request may be retried.
#[derive(Debug, Clone, thiserror::Error)]
#[error("credentials can't be read: {reason}")]
pub struct CredentialStoreError {
    /// The cause, for the log.
    pub reason: String,
    /// Whether the client is shown the reason too.
    pub is_public: bool,
}

/// A source of credentials.
#[boxed]
pub trait CredentialStore: Send + Sync + 'static {
    /// Returns the credential of `access_key`. Returns `None` if the key does not exist, is
    /// disabled, or `token` is not its session token.
    ///
    /// # Errors
    /// If the store is currently unavailable.
    async fn credential(
        &self,
        access_key: &str,
        token: Option<&str>,
    ) -> Result<Option<Credential>, CredentialStoreError>;

    /// Called after a signature of `access_key` was found valid. It must not block.
    fn record_use(&self, _access_key: &str, _service: &str) {}
}
