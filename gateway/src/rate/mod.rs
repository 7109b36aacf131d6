//! Rate limits: how many requests, and how many bytes, in a second are let through of a bucket or
//! by an access key or an account.
//!
//! Only what an operator gave a limit has token buckets here: no name that a client sends is ever
//! remembered. A request is let in or refused when its head is known; what is let in is never
//! stopped half-way. The bytes of its body and of its answer's body are taken off as they flow, and
//! may overdraw: then the next request waits the debt off, which is two minutes long at most. A
//! refused request takes nothing, so that asking again and again does not shut oneself out. Each
//! process counts for itself. The model is the rate limits of Ceph's object gateway.

mod keeper;
mod metered;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_identity::Identity;
use holdfast_metadata::model::{NamedRateLimit, RateLimit, RateLimited};
use holdfast_runtime::TokenBucket;
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

pub use self::keeper::RateLimitKeeper;
pub use self::metered::Metered;

/// All limits that this process holds requests to. Cheap to clone; clones share everything.
#[derive(Debug, Clone, Default)]
pub struct RateLimits {
    set: Arc<RwLock<Set>>,
}

#[derive(Debug, Default)]
struct Set {
    accounts: HashMap<String, Arc<Limiter>>,
    buckets: HashMap<String, Arc<Limiter>>,
    keys: HashMap<String, Arc<Limiter>>,
}

/// Why a request is not let in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the {}'s limit of {} is reached", whose(*of), what.as_str())]
pub struct Exceeded {
    /// Whose limit it is; where several are reached, the one with the longest wait.
    pub of: RateLimited,
    /// Which limit.
    pub what: Rate,
    /// How long until another request would be let in, if nobody else asks.
    pub wait: Duration,
}

impl Exceeded {
    /// The wait in whole seconds, and not 0: that would be an invitation.
    #[must_use]
    pub fn retry_after_seconds(&self) -> u64 {
        let begun = u64::from(self.wait.subsec_nanos() > 0);
        (self.wait.as_secs() + begun).max(1)
    }
}

const fn whose(of: RateLimited) -> &'static str {
    match of {
        RateLimited::Account => "account",
        RateLimited::Bucket => "bucket",
        RateLimited::Key => "access key",
    }
}

/// What a limit counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rate {
    /// Requests.
    Requests,
    /// Bytes.
    Bytes,
}

impl Rate {
    /// In metrics and messages.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Bytes => "bytes",
        }
    }
}

/// Takes off what a request that was let in moves. Empty for most.
#[derive(Debug, Clone, Default)]
pub struct Meters {
    account: Option<Arc<Limiter>>,
    key: Option<Arc<Limiter>>,
    bucket: Option<Arc<Limiter>>,
    /// For a provisional admission: whether it has been confirmed. Until then nothing is taken.
    confirmed: Option<Arc<AtomicBool>>,
}

/// What is left to one bucket or key.
#[derive(Debug)]
struct Limiter {
    left: Mutex<Left>,
    refused: AtomicU64,
}

#[derive(Debug, Default)]
struct Left {
    requests: Option<TokenBucket>,
    bytes: Option<TokenBucket>,
}

impl RateLimits {
    /// Holds requests to these limits and no others. A limit that stays the same goes on from where
    /// it is; a changed one begins anew, without the old one's debt.
    pub fn set_all(&self, limits: Vec<NamedRateLimit>, now: Instant) {
        let mut set = self.set.write();
        let mut old = std::mem::take(&mut *set);
        for NamedRateLimit { of, name, limit } in limits {
            let limiter = old.of(of).remove(&name).unwrap_or_default();
            limiter.left.lock().set(limit, now);
            set.of(of).insert(name, limiter);
        }
    }

    /// Lets a request in, of whoever was found to have this key, or says how long to wait. What is
    /// refused takes nothing, of the other limit neither.
    ///
    /// # Errors
    /// [`Exceeded`]: answer 503.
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

    /// [`Self::admit`] with the limit of the caller's account. An anonymous request counts against its bucket only.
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

    /// [`Self::admit_request`] for a request that may yet be refused. It must find room too, but takes
    /// nothing before [`Meters::confirm`].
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
        // Most stores limit no account, and need not format its id.
        let limited = caller.filter(|_| !set.accounts.is_empty());
        Meters {
            account: limited.and_then(|it| set.accounts.get(&it.account.id.to_string()).cloned()),
            ..set.meters(caller.and_then(Identity::permanent_key), bucket)
        }
    }

    /// How many requests this limit has refused since it was set, or since the process began.
    #[must_use]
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

impl Set {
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
    /// Whether there is nothing to take anything off of.
    #[must_use]
    pub const fn is_none(&self) -> bool {
        self.account.is_none() && self.key.is_none() && self.bucket.is_none()
    }

    /// Charges a provisionally admitted request, once. Requests that overlap may overdraw the limit.
    pub(crate) fn confirm(&self, now: Instant) {
        let confirmed = self.confirmed.as_ref();
        if confirmed.is_none_or(|it| it.swap(true, Ordering::Relaxed)) {
            return;
        }
        for limiter in [&self.account, &self.key, &self.bucket]
            .into_iter()
            .flatten()
        {
            if let Some(requests) = &mut limiter.left.lock().requests {
                requests.take(1, now);
            }
        }
    }

    /// Takes bytes that have flowed.
    pub fn take_bytes(&self, count: u64, now: Instant) {
        let confirmed = self.confirmed.as_ref();
        if confirmed.is_some_and(|it| !it.load(Ordering::Relaxed)) {
            return;
        }
        for limiter in [&self.account, &self.key, &self.bucket]
            .into_iter()
            .flatten()
        {
            if let Some(bytes) = &mut limiter.left.lock().bytes {
                bytes.take(count, now);
            }
        }
    }

    /// Takes one request from every limit, or from none.
    fn take_request(&self, now: Instant) -> Result<(), Exceeded> {
        // Always in this order, so that no two requests wait for each other.
        let mut account = self.account.as_ref().map(|limiter| limiter.left.lock());
        let mut key = self.key.as_ref().map(|limiter| limiter.left.lock());
        let mut bucket = self.bucket.as_ref().map(|limiter| limiter.left.lock());
        let longest = [
            (RateLimited::Account, &mut account),
            (RateLimited::Key, &mut key),
            (RateLimited::Bucket, &mut bucket),
        ]
        .into_iter()
        .filter_map(|(of, left)| {
            let (what, wait) = left.as_mut()?.wait(now)?;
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
        for left in [&mut account, &mut key, &mut bucket].into_iter().flatten() {
            if let Some(requests) = &mut left.requests {
                requests.take(1, now);
            }
        }
        Ok(())
    }
}

impl Default for Limiter {
    fn default() -> Self {
        Self {
            left: Mutex::new(Left::default()),
            refused: AtomicU64::new(0),
        }
    }
}

impl Left {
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

    /// What must be waited for longest, if anything must.
    fn wait(&mut self, now: Instant) -> Option<(Rate, Duration)> {
        let of = |rate, tokens: &mut Option<TokenBucket>| Some((rate, tokens.as_mut()?.wait(now)?));
        [
            of(Rate::Requests, &mut self.requests),
            of(Rate::Bytes, &mut self.bytes),
        ]
        .into_iter()
        .flatten()
        .max_by_key(|(_, wait)| *wait)
    }
}

#[cfg(test)]
mod tests;
