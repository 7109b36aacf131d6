//! Rate limits on the requests and bytes per second of a bucket, an access key or an account.
//!
//! Token buckets exist only for limits that an operator has set, so names sent by clients never
//! consume memory. A request is admitted or rejected as soon as its head is read, and an admitted
//! request is never interrupted. Request and response bodies are charged as they flow, and may
//! overdraw the limit. Later requests are then rejected until the deficit is repaid, which takes at
//! most two minutes. A rejected request is not charged, so retries can't lock a client out. Each
//! process counts separately. The design follows the rate limits of Ceph's object gateway.

mod metered;
mod refresh;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_identity::Identity;
use holdfast_metadata::model::{NamedRateLimit, RateLimit, RateLimited};
use holdfast_runtime::TokenBucket;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

pub use self::metered::Metered;
pub use self::refresh::RateLimitReloader;

/// All rate limits that this process enforces. Cheap to clone, and clones share their state.
#[derive(Debug, Clone, Default)]
pub struct RateLimits {
    set: Arc<RwLock<Limiters>>,
}

#[derive(Debug, Default)]
struct Limiters {
    accounts: HashMap<String, Arc<Limiter>>,
    buckets: HashMap<String, Arc<Limiter>>,
    keys: HashMap<String, Arc<Limiter>>,
}

/// The limit that caused a request to be rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the {}'s limit of {} is reached", entity_name(*of), what.as_str())]
pub struct Exceeded {
    /// The kind of entity that the limit belongs to. If several limits are reached, this is the one
    /// with the longest wait.
    pub of: RateLimited,
    /// Whether the limit is on requests or on bytes.
    pub what: Rate,
    /// Time until a request would be admitted, if there is no other traffic.
    pub wait: Duration,
}

impl Exceeded {
    /// Returns the wait rounded up to seconds. It is never 0, which would invite an immediate
    /// retry.
    pub fn retry_after_seconds(&self) -> u64 {
        let partial_second = u64::from(self.wait.subsec_nanos() > 0);
        (self.wait.as_secs() + partial_second).max(1)
    }
}

const fn entity_name(of: RateLimited) -> &'static str {
    match of {
        RateLimited::Account => "account",
        RateLimited::Bucket => "bucket",
        RateLimited::Key => "access key",
    }
}

/// The unit that a limit counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rate {
    /// Requests.
    Requests,
    /// Bytes.
    Bytes,
}

impl Rate {
    /// Returns the name used in metrics and messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Bytes => "bytes",
        }
    }
}

/// The limits to which an admitted request is charged. Most requests have none.
#[derive(Debug, Clone, Default)]
pub struct Meters {
    account: Option<Arc<Limiter>>,
    key: Option<Arc<Limiter>>,
    bucket: Option<Arc<Limiter>>,
    /// Set if the request was admitted provisionally, because its authorization depends on the
    /// objects that it reads. The flag becomes true when access is granted, and nothing is charged
    /// until then.
    confirmed: Option<Arc<AtomicBool>>,
}

/// The remaining allowance of one account, bucket or access key.
#[derive(Debug)]
struct Limiter {
    allowance: Mutex<Allowance>,
    refused: AtomicU64,
}

#[derive(Debug, Default)]
struct Allowance {
    requests: Option<TokenBucket>,
    bytes: Option<TokenBucket>,
}

impl RateLimits {
    /// Replaces all limits. An unchanged limit keeps its state. A changed limit starts afresh,
    /// without the old one's deficit.
    pub fn set_all(&self, limits: Vec<NamedRateLimit>, now: Instant) {
        let mut set = self.set.write();
        let mut old = std::mem::take(&mut *set);
        for NamedRateLimit { of, name, limit } in limits {
            let limiter = old.of(of).remove(&name).unwrap_or_default();
            limiter.allowance.lock().set(limit, now);
            set.of(of).insert(name, limiter);
        }
    }

    /// Admits a request by an authenticated access key, or returns how long to wait. A rejected
    /// request is not charged to any limit.
    ///
    /// # Errors
    /// [`Exceeded`], for which the caller responds with 503.
    pub fn admit(
        &self,
        access_key: &str,
        bucket: Option<&str>,
        now: Instant,
    ) -> Result<Meters, Exceeded> {
        let meters = self.set.read().meters(Some(access_key), bucket);
        meters.take_request(now)?;
        Ok(meters)
    }

    /// Like [`Self::admit`], but also applies the limit of the caller's account. An anonymous
    /// request counts only against its bucket.
    pub(crate) fn admit_request(
        &self,
        caller: Option<&Identity>,
        bucket: Option<&str>,
        now: Instant,
    ) -> Result<Meters, Exceeded> {
        let meters = self.meters_of(caller, bucket);
        meters.take_request(now)?;
        Ok(meters)
    }

    /// Like [`Self::admit_request`], for a request that may still be denied. The limits are
    /// checked, but nothing is charged until [`Meters::confirm`].
    pub(crate) fn admit_provisionally(
        &self,
        caller: Option<&Identity>,
        bucket: Option<&str>,
        now: Instant,
    ) -> Result<Meters, Exceeded> {
        let mut meters = self.meters_of(caller, bucket);
        meters.confirmed = (!meters.is_none()).then(Arc::default);
        meters.take_request(now)?;
        Ok(meters)
    }

    fn meters_of(&self, caller: Option<&Identity>, bucket: Option<&str>) -> Meters {
        let set = self.set.read();
        // Most stores have no account limits, so avoid formatting the account id.
        let limited = caller.filter(|_| !set.accounts.is_empty());
        Meters {
            account: limited.and_then(|it| set.accounts.get(&it.account.id.to_string()).cloned()),
            ..set.meters(caller.and_then(Identity::permanent_key), bucket)
        }
    }

    /// Returns how many requests this limit has rejected since it was set or the process started.
    pub fn refused(&self, of: RateLimited, name: &str) -> u64 {
        let set = self.set.read();
        let limiters = match of {
            RateLimited::Account => &set.accounts,
            RateLimited::Bucket => &set.buckets,
            RateLimited::Key => &set.keys,
        };
        limiters
            .get(name)
            .map_or(0, |limiter| limiter.refused.load(Ordering::Relaxed))
    }
}

impl Limiters {
    fn meters(&self, access_key: Option<&str>, bucket: Option<&str>) -> Meters {
        Meters {
            account: None,
            confirmed: None,
            key: access_key.and_then(|key| self.keys.get(key).cloned()),
            bucket: bucket.and_then(|name| self.buckets.get(name).cloned()),
        }
    }

    fn of(&mut self, of: RateLimited) -> &mut HashMap<String, Arc<Limiter>> {
        match of {
            RateLimited::Account => &mut self.accounts,
            RateLimited::Bucket => &mut self.buckets,
            RateLimited::Key => &mut self.keys,
        }
    }
}

impl Meters {
    /// Whether no limit applies.
    pub const fn is_none(&self) -> bool {
        self.account.is_none() && self.key.is_none() && self.bucket.is_none()
    }

    /// Charges a provisionally admitted request, at most once. Concurrent requests of this kind may
    /// together overdraw the limit.
    pub(crate) fn confirm(&self, now: Instant) {
        let confirmed = self.confirmed.as_ref();
        if confirmed.is_none_or(|it| it.swap(true, Ordering::Relaxed)) {
            return;
        }
        for limiter in [&self.account, &self.key, &self.bucket]
            .into_iter()
            .flatten()
        {
            if let Some(requests) = &mut limiter.allowance.lock().requests {
                requests.take(1, now);
            }
        }
    }

    /// Charges transferred bytes.
    pub fn take_bytes(&self, count: u64, now: Instant) {
        let confirmed = self.confirmed.as_ref();
        if confirmed.is_some_and(|it| !it.load(Ordering::Relaxed)) {
            return;
        }
        for limiter in [&self.account, &self.key, &self.bucket]
            .into_iter()
            .flatten()
        {
            if let Some(bytes) = &mut limiter.allowance.lock().bytes {
                bytes.take(count, now);
            }
        }
    }

    /// Charges one request to every limit, or to none if any limit is reached.
    fn take_request(&self, now: Instant) -> Result<(), Exceeded> {
        // Always lock in this order to avoid deadlock.
        let mut account = self
            .account
            .as_ref()
            .map(|limiter| limiter.allowance.lock());
        let mut key = self.key.as_ref().map(|limiter| limiter.allowance.lock());
        let mut bucket = self.bucket.as_ref().map(|limiter| limiter.allowance.lock());
        let longest = [
            (RateLimited::Account, &mut account),
            (RateLimited::Key, &mut key),
            (RateLimited::Bucket, &mut bucket),
        ]
        .into_iter()
        .filter_map(|(of, allowance)| {
            let (what, wait) = allowance.as_mut()?.wait(now)?;
            Some(Exceeded { of, what, wait })
        })
        .max_by_key(|exceeded| exceeded.wait);
        if let Some(exceeded) = longest {
            let limiter = match exceeded.of {
                RateLimited::Account => &self.account,
                RateLimited::Key => &self.key,
                RateLimited::Bucket => &self.bucket,
            };
            if let Some(limiter) = limiter {
                limiter.refused.fetch_add(1, Ordering::Relaxed);
            }
            return Err(exceeded);
        }
        if self.confirmed.is_some() {
            return Ok(());
        }
        for allowance in [&mut account, &mut key, &mut bucket].into_iter().flatten() {
            if let Some(requests) = &mut allowance.requests {
                requests.take(1, now);
            }
        }
        Ok(())
    }
}

impl Default for Limiter {
    fn default() -> Self {
        Self {
            allowance: Mutex::new(Allowance::default()),
            refused: AtomicU64::new(0),
        }
    }
}

impl Allowance {
    fn set(&mut self, limit: RateLimit, now: Instant) {
        for (tokens, rate) in [
            (&mut self.requests, limit.requests_per_second),
            (&mut self.bytes, limit.bytes_per_second),
        ] {
            if tokens.as_ref().map(TokenBucket::per_second) != rate {
                *tokens = rate.map(|rate| TokenBucket::full(rate, now));
            }
        }
    }

    /// Returns the exhausted limit with the longest wait, if any.
    fn wait(&mut self, now: Instant) -> Option<(Rate, Duration)> {
        let wait_of =
            |rate, tokens: &mut Option<TokenBucket>| Some((rate, tokens.as_mut()?.wait(now)?));
        [
            wait_of(Rate::Requests, &mut self.requests),
            wait_of(Rate::Bytes, &mut self.bytes),
        ]
        .into_iter()
        .flatten()
        .max_by_key(|(_, wait)| *wait)
    }
}

#[cfg(test)]
mod tests;
