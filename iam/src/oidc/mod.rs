//! OpenID Connect: a provider's endpoints and signing keys, the verification of its tokens, and the
//! authorization code flow.
//!
//! Keys are fetched every five minutes, and again when none of them verifies a token. So a new key
//! works at once, and a withdrawn one stops working within five minutes. If the provider is
//! unreachable, the cached keys are used for another hour.
//!
//! Source: OpenID Connect Core 1.0 (3.1) and Discovery 1.0, and RFC 7636.

mod claims;
mod client;
mod code_flow;
mod health;
mod signatures;

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdfast_metadata::identity::{OidcProvider, OidcSettings};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

pub use self::claims::Claims;
pub(crate) use self::claims::{TAGS_CLAIM, claimed_issuer, groups_claim};
pub(crate) use self::client::check_url;
use self::client::{Client, ProviderMetadata};
pub use self::code_flow::{Authorization, AuthorizationCode};
use self::health::Failures;
pub use self::health::Watched;

const REFRESH_AFTER: Duration = Duration::from_secs(300);
const MAX_CACHE_AGE: Duration = Duration::from_secs(3600 + 300);
/// Minimum interval between key fetches, because anyone can trigger a fetch with a forged token.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before a failed fetch is retried, while the cached keys are still usable.
const RETRY_AFTER: Duration = Duration::from_secs(30);
const MAX_PROVIDERS: usize = 1000;

/// Why a token was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OidcError {
    /// The token is invalid. The message is for the client.
    #[error("{0}")]
    Invalid(String),
    /// The client must get a new token.
    #[error("The token has expired.")]
    Expired,
    /// The provider can't be used. The message is only for the log, because it can name internal
    /// addresses.
    #[error("{0}")]
    Unreachable(String),
}

/// A cache of the providers' endpoints and signing keys.
#[derive(Debug, Default)]
pub struct Issuers {
    secrets: Option<PathBuf>,
    watched: Watched,
    failures: Failures,
    /// Cache entries by provider id, with the settings that they were fetched with.
    known: Mutex<HashMap<String, (OidcSettings, Arc<Slot>)>>,
}

/// The cache entry of one provider. `found` is the last successful fetch, with the time at which it
/// began.
#[derive(Debug, Default)]
struct Slot {
    found: Mutex<Option<(Instant, Arc<ProviderMetadata>)>>,
    /// When the last fetch began, and its error if it failed. The lock is held during a fetch.
    attempt: tokio::sync::Mutex<Option<(Instant, Option<OidcError>)>>,
}

impl Slot {
    fn younger_than(&self, age: Duration) -> Option<Arc<ProviderMetadata>> {
        self.found
            .lock()
            .as_ref()
            .filter(|it| it.0.elapsed() < age)
            .map(|it| Arc::clone(&it.1))
    }

    /// Returns the result of a fetch that began after this call. Concurrent callers share one
    /// fetch.
    async fn fetch(&self, client: &Client<'_>) -> Result<Arc<ProviderMetadata>, OidcError> {
        let called = Instant::now();
        let mut attempt = self.attempt.lock().await;
        if let Some((began, error)) = &*attempt {
            match (*began >= called, error, self.younger_than(MAX_CACHE_AGE)) {
                (true, Some(error), _) => return Err(error.clone()),
                (true, None, Some(found)) => return Ok(found),
                _ => sleep_until(*began + MIN_FETCH_INTERVAL).await,
            }
        }
        let began = Instant::now();
        // Record the attempt first, so that it counts even if the caller disconnects.
        *attempt = Some((
            began,
            Some(OidcError::Unreachable(
                "the request was interrupted".to_owned(),
            )),
        ));
        let found = client.discover().await.map(Arc::new);
        *attempt = Some((began, found.as_ref().err().cloned()));
        let found = found.inspect_err(|error| client.failures.record(client.provider, error))?;
        *self.found.lock() = Some((began, Arc::clone(&found)));
        Ok(found)
    }

    async fn current(&self, client: &Client<'_>) -> Result<Arc<ProviderMetadata>, OidcError> {
        if let Some(fresh) = self.younger_than(REFRESH_AFTER) {
            return Ok(fresh);
        }
        let Some(stale) = self.younger_than(MAX_CACHE_AGE) else {
            return self.fetch(client).await;
        };
        let last = self.attempt.try_lock().map(|it| it.as_ref().map(|it| it.0));
        if !last.is_ok_and(|last| last.is_none_or(|it| it.elapsed() >= RETRY_AFTER)) {
            return Ok(stale);
        }
        Ok(self.fetch(client).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "keeping the known signing keys of an OpenID Connect provider");
            stale
        }))
    }
}

impl Issuers {
    /// Creates the cache. `secrets` is the folder that contains the providers' `token_file` and
    /// `client_secret_file`.
    pub fn new(secrets: Option<PathBuf>, watched: Watched) -> Self {
        Self {
            secrets,
            watched,
            ..Self::default()
        }
    }

    /// Checks a token's algorithm, signature, issuer, audience and time.
    pub(crate) async fn verify(
        &self,
        provider: &OidcProvider,
        token: &str,
        audiences: &[String],
    ) -> Result<Claims, OidcError> {
        let (slot, client) = (self.slot(provider), self.client(provider));
        let verify = |found: Arc<ProviderMetadata>| {
            let payload = signatures::verify(token, &found.keys, &provider.settings.issuer)?;
            payload
                .map(|it| Claims::new(provider, it, audiences))
                .transpose()
        };
        if let Some(claims) = verify(slot.current(&client).await?)? {
            return Ok(claims);
        }
        verify(slot.fetch(&client).await?)?.ok_or_else(|| {
            OidcError::Invalid(format!(
                "No signing key of {} verifies the token's signature.",
                provider.name
            ))
        })
    }

    /// Adds the claims of the userinfo endpoint. If that fails, the claims that the token lacks
    /// count as unknown instead of absent, so a policy's Deny that tests them applies.
    pub(crate) async fn add_userinfo(
        &self,
        provider: &OidcProvider,
        claims: &mut Claims,
        access_token: &str,
    ) {
        let client = self.client(provider);
        let response = async {
            let found = self.slot(provider).current(&client).await?;
            let url = found.userinfo_endpoint.as_deref();
            let url = url.ok_or_else(|| client.unreachable("it has no userinfo endpoint"))?;
            client.userinfo(url, access_token, &claims.subject).await
        };
        match response.await {
            Ok(response) => claims.add_userinfo(provider, response),
            Err(error) => {
                tracing::warn!(%error, "can't read userinfo, so the claims that a token lacks are unknown");
                claims.all.is_partial = true;
            }
        }
    }

    fn client<'a>(&'a self, provider: &'a OidcProvider) -> Client<'a> {
        Client {
            provider,
            secrets: self.secrets.as_deref(),
            failures: &self.failures,
        }
    }

    fn slot(&self, provider: &OidcProvider) -> Arc<Slot> {
        let mut known = self.known.lock();
        if let Some((_, slot)) = known
            .get(&provider.id)
            .filter(|it| it.0 == provider.settings)
        {
            return Arc::clone(slot);
        }
        if known.len() >= MAX_PROVIDERS {
            known.clear();
        }
        let slot = Arc::<Slot>::default();
        known.insert(
            provider.id.clone(),
            (provider.settings.clone(), Arc::clone(&slot)),
        );
        slot
    }
}
