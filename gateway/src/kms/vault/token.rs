//! Reads, checks and renews the token for Vault.

use std::time::Duration;

use holdfast_runtime::decode_text;
use http::{HeaderValue, StatusCode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::{Reply, Vault};
use crate::kms::RecentFailure;

/// Interval between reads of the token file. A new token is checked immediately, because it may be
/// short-lived.
const FILE_PERIOD: Duration = Duration::from_secs(1);
const CHECK_PERIOD: Duration = Duration::from_secs(30);
const RETRY_PERIOD: Duration = Duration::from_secs(5);
/// A token's coming expiry is reported only in the last twentieth of its lifetime. An agent that
/// renews the token file replaces the token before that.
const WARNING_DIVISOR: u64 = 20;

/// A token's remaining and initial lifetime, in seconds. Both are 0 if it never expires.
#[derive(Deserialize)]
struct Lease {
    ttl: u64,
    creation_ttl: u64,
    #[serde(default)]
    renewable: bool,
}

impl Vault {
    pub(super) async fn token(&self) -> Result<HeaderValue, String> {
        let file = self.token_file.display();
        let bytes = tokio::fs::read(&self.token_file).await;
        let text = bytes.and_then(|it| decode_text(&Zeroizing::new(it)));
        let text = Zeroizing::new(
            text.map_err(|error| format!("can't read its token in {file}: {error}"))?,
        );
        let token = HeaderValue::from_str(text.trim());
        token.map_err(|_| format!("{file} must hold only the token"))
    }

    /// Fails unless the token is valid and has some permission in the mount. The check itself
    /// requires no permission.
    pub(super) async fn require_mount(&self, token: &HeaderValue) -> Result<(), String> {
        let (file, mount) = (self.token_file.display(), self.mount.trim_matches('/'));
        let path = format!("sys/internal/ui/mounts/{mount}");
        match self.token_call(&path, token, None).await? {
            Some(_) => Ok(()),
            None => Err(format!(
                "the token in {file} has expired, was revoked, or has no rights in the mount {mount}"
            )),
        }
    }

    pub(super) async fn maintain_token(&self, failure: &RecentFailure) {
        let mut was_failing = false;
        loop {
            let token = self.token().await;
            let checked = match &token {
                Ok(token) => self.check(token).await,
                Err(_) if self.is_token_optional => Ok(CHECK_PERIOD),
                Err(cause) => Err(cause.clone()),
            };
            let due = Instant::now() + *checked.as_ref().unwrap_or(&RETRY_PERIOD);
            let cause = checked
                .err()
                .map(|cause| format!("Vault at {}: {cause}", self.server()));
            if let (Some(cause), false) = (&cause, was_failing) {
                tracing::warn!("{cause}");
            }
            was_failing = cause.is_some();
            failure.record_check(cause);
            sleep(FILE_PERIOD).await;
            while Instant::now() < due && self.token().await == token {
                sleep(FILE_PERIOD).await;
            }
        }
    }

    /// Checks the token, and renews it after a third of its lifetime. Returns the time until the
    /// next check.
    async fn check(&self, token: &HeaderValue) -> Result<Duration, String> {
        let Some(reply) = self
            .token_call("auth/token/lookup-self", token, None)
            .await?
        else {
            // A token without Vault's `default` policy works, but its expiry is unknown.
            return self.require_mount(token).await.map(|()| CHECK_PERIOD);
        };
        let Lease {
            mut ttl,
            creation_ttl,
            renewable,
        } = Lease::deserialize(&reply["data"])
            .map_err(|error| format!("its description of the token can't be read: {error}"))?;
        if creation_ttl == 0 {
            return Ok(CHECK_PERIOD);
        }
        if renewable && ttl <= creation_ttl - creation_ttl / 3 {
            let reply = self
                .token_call(
                    "auth/token/renew-self",
                    token,
                    Some(json!({ "increment": creation_ttl })),
                )
                .await;
            let reply = reply.map_err(|cause| format!("can't renew the token: {cause}"))?;
            let renewed = reply.and_then(|it| it["auth"]["lease_duration"].as_u64());
            ttl = renewed.unwrap_or(ttl);
        }
        if ttl < creation_ttl / WARNING_DIVISOR {
            let (file, minutes) = (self.token_file.display(), ttl / 60 + 1);
            return Err(format!(
                "the token in {file} expires within {minutes} min, and can't be extended"
            ));
        }
        Ok(CHECK_PERIOD.min(Duration::from_secs(ttl / 4)))
    }

    /// Calls Vault with the token. Returns `None` if the response is 403.
    async fn token_call(
        &self,
        path: &str,
        token: &HeaderValue,
        body: Option<Value>,
    ) -> Result<Option<Value>, String> {
        let response = self.send(path, token, body).await?;
        match response.status() {
            StatusCode::OK => Ok(Some(
                serde_json::from_slice(response.body()).unwrap_or_default(),
            )),
            StatusCode::FORBIDDEN => Ok(None),
            status => Err(format!("{status}: {:.300}", Reply::of(&response).errors())),
        }
    }
}
