//! Access keys from the metadata, for the signature checks of all listeners.

use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata::identity::Context;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_s3::sigv4::{Credential, CredentialStore, CredentialStoreError, SecretKey};

/// Access keys from the metadata. A key that is deleted, inactive or expired is refused from the next
/// request on.
#[derive(Debug, Clone)]
pub struct MetadataCredentials(Metadata);

impl MetadataCredentials {
    /// Creates a credential store that reads from `metadata`.
    pub const fn new(metadata: Metadata) -> Self {
        Self(metadata)
    }
}

#[boxed]
impl CredentialStore for MetadataCredentials {
    async fn credential(
        &self,
        access_key: &str,
        token: Option<&str>,
    ) -> Result<Option<Credential>, CredentialStoreError> {
        let context = self.0.request_context(Some(access_key), None).await;
        let context = context.map_err(|error| CredentialStoreError {
            reason: error.to_string(),
            is_public: matches!(error, MetadataError::Secret(_)),
        })?;
        Ok(unexpired_credential(&context, token, self.0.now_ms()))
    }

    fn record_use(&self, access_key: &str, service: &str) {
        let service = match service {
            "s3" => "s3",
            "iam" => "iam",
            "sts" => "sts",
            _ => "admin",
        };
        self.0.record_key_use(access_key, service);
    }
}

/// Returns the credential of the context's access key, unless the key has expired. `context` is the
/// caller's data from the metadata. A key's expiry changes no database row, so a cached context can
/// hold an expired key.
pub(crate) fn unexpired_credential(
    context: &Context,
    token: Option<&str>,
    now_ms: u64,
) -> Option<Credential> {
    let caller = context.caller.as_ref();
    let expires_ms = caller.and_then(|caller| caller.expires_ms);
    if context.key_has_expired || expires_ms.is_some_and(|expires| expires <= now_ms) {
        // Record the reason for the log, because the response says only that the key is unknown.
        tracing::Span::current().record("reason", "the access key has expired");
        return None;
    }
    let caller = caller?;
    Some(Credential {
        secret: SecretKey::new(caller.signing_secret(token)?),
        identity: Arc::clone(&caller.identity),
    })
}
