//! Tests providers, and records those that this process can't use.
//!
//! A failed test or a failed fetch of signing keys records a failure, which lasts until a test
//! passes or the provider is deleted. While no provider fails, a gateway sends one database query
//! every five minutes.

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

const SHORTEST_PAUSE: Duration = Duration::from_secs(1);
/// Maximum interval between retests. The first test also waits this long, because a provider may
/// start together with the store.
const LONGEST_PAUSE: Duration = Duration::from_secs(60);
const CONCURRENT_TESTS: usize = 16;
/// Maximum number of reported failures. Each heartbeat includes them.
const MAX_REPORTED: usize = 20;

/// The providers that a process tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Watched {
    /// All providers, for a gateway.
    #[default]
    All,
    /// For a worker: the providers that were saved through it, until the gateways have tested them
    /// too.
    RecentlySet,
}

/// The current failures and their start times, by provider id.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<BTreeMap<String, (Instant, ProviderFailure)>>);

impl Failures {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, (Instant, ProviderFailure)>> {
        self.0.lock()
    }

    pub(super) fn record(&self, provider: &OidcProvider, error: &OidcError) {
        // The text can quote the provider's response.
        let cause = error.to_string().replace(char::is_control, " ");
        let failure = ProviderFailure {
            account: provider.account,
            name: provider.name.clone(),
            cause: format!("{cause:.600}"),
        };
        let mut all = self.lock();
        let began = all.get(&provider.id).map_or_else(Instant::now, |it| it.0);
        all.insert(provider.id.clone(), (began, failure));
    }

    /// Whether failing providers should be tested again. The interval grows with the age of the
    /// newest failure.
    fn is_retry_due(&self, last_test: Instant) -> bool {
        let age = self.lock().values().map(|it| it.0.elapsed()).min();
        age.is_some_and(|age| last_test.elapsed() >= LONGEST_PAUSE.min(age / 4))
    }
}

impl Issuers {
    /// Returns the providers that this process can't use, starting with those of the first account.
    pub fn failures(&self) -> Vec<ProviderFailure> {
        let mut all = Vec::from_iter(self.failures.lock().values().map(|it| it.1.clone()));
        all.sort_by_key(|it| !it.account.is_first());
        all.truncate(MAX_REPORTED);
        all
    }

    /// Tests a provider, and records the result.
    pub(crate) async fn test(&self, provider: &OidcProvider) -> Result<(), OidcError> {
        let result = self.client(provider).test(self.watched).await;
        match &result {
            Ok(()) => self.forget_failure(&provider.id),
            Err(error) => self.failures.record(provider, error),
        }
        result
    }

    pub(crate) fn forget_failure(&self, provider_id: &str) {
        self.failures.lock().remove(provider_id);
    }

    /// Keeps [`Self::failures`] up to date. Never returns.
    #[boxed]
    pub async fn watch(self: Arc<Self>, metadata: Metadata) {
        let (mut last_test, mut next_round) = (Instant::now(), Instant::now() + LONGEST_PAUSE);
        loop {
            sleep(SHORTEST_PAUSE).await;
            if self.watched == Watched::RecentlySet {
                self.failures
                    .lock()
                    .retain(|_, it| it.0.elapsed() < REFRESH_AFTER + LONGEST_PAUSE);
            }
            let tests_all = self.watched == Watched::All && Instant::now() >= next_round;
            if !tests_all && !self.failures.is_retry_due(last_test) {
                continue;
            }
            if tests_all {
                next_round = Instant::now() + REFRESH_AFTER;
            }
            // Taken before the query, so that a provider that is added meanwhile does not count as deleted.
            let mut failing = self.failures.lock().clone();
            // A database failure is reported as a separate finding.
            if let Ok(mut providers) = metadata.iam_of_all_accounts::<OidcProvider>().await {
                providers.retain(|it| failing.remove(&it.id).is_some() || tests_all);
                for deleted in failing.keys() {
                    self.forget_failure(deleted);
                }
                for batch in providers.chunks(CONCURRENT_TESTS) {
                    join_all(batch.iter().map(|it| self.test(it))).await;
                }
            }
            last_test = Instant::now();
        }
    }
}

impl Client<'_> {
    /// Checks the keys, endpoints and files that the provider's settings need. Only gateways must have the files.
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
