//! Health checks of OpenID Connect providers and directories. Each process keeps a list of the
//! providers that it can't use, for `holdfast admin status`. In a cluster, the list is part of the
//! process's heartbeat.
//!
//! A provider is added to the list when a test of it fails, or when a fetch of its signing keys
//! fails. It is removed when a later test passes, or when the provider is deleted. A gateway tests
//! all providers every five minutes, which costs one database query, and retests the failing ones
//! more often.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::cluster::ProviderFailure;
use holdfast_metadata::identity::OidcProvider;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::{Issuers, OidcError, REFRESH_AFTER, check_url};
use crate::IamError;
use crate::ldap::{self, DirectoryError};

/// How often the background task checks whether a test is due.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum interval between the retests of a failing provider. A gateway also waits this long after
/// its start before it tests all providers, because a provider may be starting at the same time.
const MAX_RETEST_INTERVAL: Duration = Duration::from_secs(60);
const CONCURRENT_TESTS: usize = 16;
/// Maximum number of failures that a process reports. This limits the size of its heartbeats.
const MAX_REPORTED: usize = 20;

/// The providers that a process tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Watched {
    /// All providers, for a gateway.
    #[default]
    All,
    /// Only providers that an administrator has just saved. This is for a worker, the process that
    /// serves the admin API and verifies no tokens. It keeps a failure for six minutes, by when the
    /// gateways have tested the provider themselves.
    RecentlySet,
}

/// The failing providers by id, each with the time at which it began to fail and its latest error.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<BTreeMap<String, (Instant, ProviderFailure)>>);

impl Failures {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, ProviderFailure)>> {
        self.0.lock()
    }

    pub(super) fn record(&self, provider: &OidcProvider, error: &impl std::fmt::Display) {
        // The error can quote the provider's response, so remove control characters and limit its
        // length.
        let cause = error.to_string().replace(char::is_control, " ");
        let failure = ProviderFailure {
            account: provider.account,
            name: provider.name.clone(),
            cause: format!("{cause:.600}"),
            is_directory: provider.directory.is_some(),
        };
        let mut all = self.lock();
        let began = all.get(&provider.id).map_or_else(Instant::now, |it| it.0);
        all.insert(provider.id.clone(), (began, failure));
    }

    /// Returns whether the failing providers should be tested again. The interval is a quarter of
    /// the age of the newest failure, up to `MAX_RETEST_INTERVAL`. So a brief outage is cleared quickly,
    /// and a long one causes few requests.
    fn is_retry_due(&self, last_test: Instant) -> bool {
        let age = self.lock().values().map(|it| it.0.elapsed()).min();
        age.is_some_and(|age| last_test.elapsed() >= MAX_RETEST_INTERVAL.min(age / 4))
    }
}

impl Issuers {
    /// Returns the providers that this process can't use. Those of the first account, which belongs
    /// to the store's operator, come first, so that other accounts can't crowd them out.
    pub fn failures(&self) -> Vec<ProviderFailure> {
        let mut all = Vec::from_iter(self.failures.lock().values().map(|it| it.1.clone()));
        all.sort_by_key(|it| !it.account.is_first());
        all.truncate(MAX_REPORTED);
        all
    }

    /// Tests a provider, and records the result.
    pub(crate) async fn test(
        &self,
        provider: &OidcProvider,
        metadata: &Metadata,
    ) -> Result<(), IamError> {
        let result = match provider.directory {
            Some(_) => ldap::test(provider, metadata).await.map_err(IamError::from),
            None => self
                .client(provider)
                .test(self.watched)
                .await
                .map_err(IamError::from),
        };
        match &result {
            Ok(()) => self.forget_failure(&provider.id),
            Err(error) => self.failures.record(provider, error),
        }
        result
    }

    pub(crate) fn record_failure(&self, provider: &OidcProvider, error: &DirectoryError) {
        self.failures.record(provider, error);
    }

    pub(crate) fn forget_failure(&self, provider_id: &str) {
        self.failures.lock().remove(provider_id);
    }

    /// The background task that runs the tests, and so keeps [`Self::failures`] up to date. Never
    /// returns.
    #[boxed]
    pub async fn watch(self: Arc<Self>, metadata: Metadata) {
        let (mut last_test, mut next_round) =
            (Instant::now(), Instant::now() + MAX_RETEST_INTERVAL);
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.watched == Watched::RecentlySet {
                self.failures
                    .lock()
                    .retain(|_, it| it.0.elapsed() < REFRESH_AFTER + MAX_RETEST_INTERVAL);
            }
            let is_full_round = self.watched == Watched::All && Instant::now() >= next_round;
            if !is_full_round && !self.failures.is_retry_due(last_test) {
                continue;
            }
            if is_full_round {
                next_round = Instant::now() + REFRESH_AFTER;
            }
            // A failing provider that the query does not return counts as deleted. Copy the list
            // before the query, or a provider that is created and fails meanwhile would count as
            // deleted too.
            let mut failing = self.failures.lock().clone();
            // If the database fails, skip this round. The status reports database failures
            // separately.
            if let Ok(mut providers) = metadata.iam_of_all_accounts::<OidcProvider>().await {
                providers.retain(|it| failing.remove(&it.id).is_some() || is_full_round);
                for deleted in failing.keys() {
                    self.forget_failure(deleted);
                }
                for batch in providers.chunks(CONCURRENT_TESTS) {
                    join_all(batch.iter().map(|it| self.test(it, &metadata))).await;
                }
            }
            last_test = Instant::now();
        }
    }
}

impl Client<'_> {
    /// Checks that the provider publishes signing keys and the endpoints that its settings need,
    /// and that the secret files named in its settings can be read. Only gateways use those files,
    /// so a worker may lack them. A worker therefore ignores the client secret, and skips the whole
    /// test if it lacks the token file.
    async fn test(&self, watched: Watched) -> Result<(), OidcError> {
        let settings = &self.provider.settings;
        if watched == Watched::RecentlySet
            && let Some(file) = &settings.token_file
            && self.secret(file).await.is_err()
        {
            return Ok(());
        }
        let found = self.discover().await?;
        if found.keys.is_empty() {
            return Err(self.unreachable("it publishes no usable signing key"));
        }
        let has_console = settings.console_client.is_some();
        for (is_needed, name, url) in [
            (has_console, "authorization", found.authorization_endpoint),
            (has_console, "token", found.token_endpoint),
            (
                settings.userinfo,
                "userinfo",
                found.userinfo_endpoint.unwrap_or_default(),
            ),
        ] {
            if is_needed && check_url(&url).is_err() {
                return Err(self.unreachable(format!(
                    "its discovery document has no HTTPS URL as {name}_endpoint"
                )));
            }
        }
        match &settings.client_secret_file {
            Some(file) if watched == Watched::All => self.secret(file).await.map(drop),
            _ => Ok(()),
        }
    }
}
