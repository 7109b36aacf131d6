//! The *pass* that makes a pinned prefix of a cache equal to the source's. See
//! [`holdfast_metadata::regions::pins`].
//!
//! The pass lists the prefix twice: first to learn whether it fits, and then to copy it. It keeps no
//! cursor. After an interruption it lists again, and skips the objects that it already has.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_metadata::imports::caches::CachedObject;
use holdfast_metadata::model::Version;
use holdfast_metadata::regions::pins::{CachePin, PinState};
use holdfast_s3::error::ErrorCode;
use holdfast_s3_client::{ListRequest, Marker, Page};
use tokio::time::{Instant, timeout};

use super::job::Filler;
use crate::import::source::PAGE_LEN;
use crate::remote::{Result, TransferError, retrying};

const SAVE_EVERY: Duration = Duration::from_millis(500);
/// How often a key is tried if the source keeps replacing its object.
const ATTEMPTS: usize = 3;

/// A key to bring up to date, with its object if the source has listed it.
type Entry = (String, Option<Version>);

struct Pass {
    filler: Filler,
    pin: CachePin,
    saved: (Instant, CachePin),
    /// The state in which the pass would end now.
    outcome: PinState,
}

impl Filler {
    pub(super) fn run_pass(self, pin: CachePin) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            let mut pass = Pass {
                filler: self,
                saved: (Instant::now(), pin.clone()),
                pin,
                outcome: PinState::Ready,
            };
            match pass.run().await {
                // The pin was renewed or has ended.
                Err(TransferError::Changed) => Ok(()),
                result => result,
            }
        })
    }

    /// Returns the objects of a pin that has ended to the eviction order, and deletes the pin.
    pub(super) async fn end_pin(&self, pin: &CachePin) -> Result<()> {
        self.unmark_all(pin).await?;
        Ok(self.leased.end_cache_pin(pin).await?)
    }

    async fn unmark_all(&self, pin: &CachePin) -> Result<()> {
        let (metadata, mut after) = (&self.leased, String::new());
        let folder = Vec::from_iter(folder_key(pin));
        self.unmark(metadata.cached_among(pin.bucket, &folder).await?)
            .await?;
        loop {
            let page = metadata
                .cached_under(pin.bucket, &pin.prefix, &after, PAGE_LEN)
                .await?;
            let Some(last) = page.last() else {
                return Ok(());
            };
            after.clone_from(&last.key);
            self.unmark(page).await?;
        }
    }

    async fn unmark(&self, mut objects: Vec<CachedObject>) -> Result<()> {
        objects.retain(|it| it.read_ms == CachedObject::PINNED_MS);
        let now_ms = self.leased.now_ms();
        let reads = BTreeMap::from_iter(objects.into_iter().map(|it| (it.key, now_ms)));
        if !reads.is_empty() {
            self.leased
                .record_cached_reads(self.source.bucket, reads)
                .await?;
        }
        Ok(())
    }

    /// Makes the cache's key equal to the source's. Returns the listed size, and `Ready`, or the
    /// state of a pin that lacks the object.
    async fn sync(&self, (key, mut listed): Entry) -> Result<(u64, PinState)> {
        let (size, mut state) = (listed.as_ref().map_or(0, |it| it.size), PinState::Changing);
        let is_retried: fn(&TransferError) -> bool =
            |error| error.is_brief() && !matches!(error, TransferError::Changed);
        for _ in 0..ATTEMPTS {
            let synced = retrying(is_retried, |_| self.try_sync(&key, listed.as_ref())).await;
            match synced {
                Err(TransferError::Changed) => listed = None,
                Err(error) if is_unreadable(&error) => {
                    self.note_failed_copy(&key, &error);
                    state = PinState::Lost;
                    break;
                }
                synced => return synced.map(|()| (size, PinState::Ready)),
            }
        }
        // The pin must not serve an outdated copy instead. Dropping one begins another pass.
        let (bucket, keys) = (self.source.bucket, [key]);
        if !self.leased.cached_among(bucket, &keys).await?.is_empty() {
            self.leased
                .drop_unusable_cached(bucket, BTreeSet::from(keys))
                .await?;
        }
        Ok((size, state))
    }

    async fn try_sync(&self, key: &str, listed: Option<&Version>) -> Result<()> {
        if let Some(listed) = listed {
            return self.copy(listed, true).await;
        }
        match self.source.find(key, None).await? {
            Some(found) => self.copy(&found, true).await,
            None => {
                let keys = BTreeSet::from([key.to_owned()]);
                Ok(self.leased.drop_cached(self.source.bucket, keys).await?)
            }
        }
    }
}

/// Returns whether the source refuses this one object, so that the pass should continue without it.
fn is_unreadable(error: &TransferError) -> bool {
    match error {
        TransferError::Local(error) => error.code() == ErrorCode::InvalidObjectState,
        other => !other.is_transient(),
    }
}

/// Returns the key outside its prefix that a pin includes.
fn folder_key(pin: &CachePin) -> Option<String> {
    let key = pin.prefix.strip_suffix('/').filter(|it| !it.is_empty());
    key.map(str::to_owned)
}

impl Pass {
    async fn run(&mut self) -> Result<()> {
        if self.pin.state == PinState::Listing {
            self.count().await?;
        }
        (self.pin.state, self.pin.ready_bytes) = (PinState::Copying, 0);
        if self.filler.leased.save_cache_pin(&self.pin).await? == PinState::OverBudget {
            // An earlier pass may have taken objects out of the eviction order.
            return self.filler.unmark_all(&self.pin).await;
        }
        if let Some(key) = folder_key(&self.pin) {
            // The link's key may be limited to the prefix, so a refusal does not count.
            self.filler.sync((key, None)).await?;
        }
        let (mut from, mut after) = (Marker::default(), String::new());
        let (mut objects, mut bytes) = (0, 0);
        loop {
            let page = self.list(&from).await?;
            after = self.sync_unlisted(&page, after).await?;
            let (page_objects, page_bytes) = totals(&page);
            (objects, bytes) = (objects + page_objects, bytes + page_bytes);
            let source = &self.filler.source;
            let listed = page.keys.into_iter().map(|(key, listed)| {
                let version = source.versions(&key, listed).pop();
                (key, version)
            });
            let listed = Vec::from_iter(listed);
            self.sync_all(listed).await?;
            match page.next {
                Some(next) => from = next,
                None => break,
            }
        }
        (self.pin.objects, self.pin.bytes, self.pin.state) = (objects, bytes, self.outcome);
        Ok(self.filler.leased.settle_cache_pin(&self.pin).await?)
    }

    async fn count(&mut self) -> Result<()> {
        (self.pin.objects, self.pin.bytes, self.pin.ready_bytes) = (0, 0, 0);
        let mut next = Some(Marker::default());
        while let Some(from) = next {
            let page = self.list(&from).await?;
            let (objects, bytes) = totals(&page);
            self.pin.objects += objects;
            self.pin.bytes += bytes;
            self.save_if_due().await?;
            next = page.next;
        }
        Ok(())
    }

    async fn list(&self, from: &Marker) -> Result<Page> {
        let source = &self.filler.source;
        let request = ListRequest {
            prefix: &self.pin.prefix,
            ..source.list_all_request()
        };
        retrying(TransferError::is_brief, |_| source.list(request, from)).await
    }

    /// Looks up the cached keys after `after` that `page` should have and lacks. A listing may be
    /// unsorted or hide keys, so it does not prove a delete. Returns the last key that is checked now.
    async fn sync_unlisted(&mut self, page: &Page, mut after: String) -> Result<String> {
        let last_listed = page.keys.keys().next_back().cloned().unwrap_or_default();
        loop {
            let (metadata, pin) = (&self.filler.leased, &self.pin);
            let mut copies = metadata
                .cached_under(pin.bucket, &pin.prefix, &after, PAGE_LEN)
                .await?;
            copies.retain(|it| page.next.is_none() || it.key <= last_listed);
            let Some(last) = copies.last() else {
                return Ok(after.max(last_listed));
            };
            after.clone_from(&last.key);
            copies.retain(|it| !page.keys.contains_key(&it.key));
            let unlisted = Vec::from_iter(copies.into_iter().map(|it| (it.key, None)));
            self.sync_all(unlisted).await?;
        }
    }

    async fn sync_all(&mut self, entries: Vec<Entry>) -> Result<()> {
        let filler = self.filler.clone();
        let synced = stream::iter(entries).map(|entry: Entry| filler.sync(entry));
        let mut synced = synced
            .buffer_unordered(filler.source.remote.parallel)
            .boxed();
        loop {
            // The progress is also saved while all copies are long, or wait for room.
            match timeout(SAVE_EVERY, synced.try_next()).await {
                Ok(Err(error)) => return Err(error),
                Ok(Ok(None)) => return Ok(()),
                Ok(Ok(Some((size, PinState::Ready)))) => self.pin.ready_bytes += size,
                Ok(Ok(Some((_, state)))) if self.outcome != PinState::Lost => self.outcome = state,
                Ok(Ok(Some(_))) | Err(_) => {}
            }
            self.save_if_due().await?;
        }
    }

    async fn save_if_due(&mut self) -> Result<()> {
        if self.saved.0.elapsed() >= SAVE_EVERY && self.saved.1 != self.pin {
            self.filler.leased.save_cache_pin(&self.pin).await?;
            self.saved = (Instant::now(), self.pin.clone());
        }
        Ok(())
    }
}

/// Returns the number of a page's objects, and their size.
fn totals(page: &Page) -> (u64, u64) {
    let bytes = page.keys.values().flatten().map(|it| it.size).sum();
    (page.keys.len() as u64, bytes)
}
