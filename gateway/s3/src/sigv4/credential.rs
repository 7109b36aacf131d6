//! Where secrets come from: a store that is asked for one access key.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use holdfast_identity::Identity;

/// The secret half of a key pair. Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretKey(String);

impl SecretKey {
    /// Takes the secret as its owner knows it.
    #[must_use]
    pub fn new(secret: impl Into<String>) -> Self {
        Self(secret.into())
    }

    /// The secret that the share link `id` is signed with. Releases that would not check whether the link was revoked
    /// don't derive it, so they refuse the link.
    #[must_use]
    pub fn for_share(&self, id: &str) -> Self {
        Self(format!("{}\nshare {id}", self.0))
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

/// What the store knows of an access key.
#[derive(Debug, Clone)]
pub struct Credential {
    /// The secret that its requests are signed with.
    pub secret: SecretKey,
    /// The owner of the key and its policies. Authentication only passes it on.
    pub identity: Arc<Identity>,
}

/// The store could not be asked. The request may be sent again.
#[derive(Debug, Clone, thiserror::Error)]
#[error("credentials can't be read: {reason}")]
pub struct CredentialStoreError {
    /// What went wrong, for the log.
    pub reason: String,
    /// Whether the client is shown the reason too.
    pub is_public: bool,
}

/// Knows the secrets.
#[async_trait]
pub trait CredentialStore: Send + Sync + 'static {
    /// The credential of `access_key`; `None` if there is no such key, it is disabled, or `token` is not its session token.
    ///
    /// # Errors
    /// If it can't be known now.
    async fn credential(
        &self,
        access_key: &str,
        token: Option<&str>,
    ) -> Result<Option<Credential>, CredentialStoreError>;

    /// Called after a signature of `access_key` was found valid. It must not block.
    fn record_use(&self, _access_key: &str, _service: &str) {}
}
