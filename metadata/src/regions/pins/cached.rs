//! The pins of a [cache](crate::imports::caches). Clients create, list and release them like any
//! other pin. But their objects come from the cache's source, so the cache's worker processes them.
//!
//! The worker counts the prefix at the source, and then copies it in one *pass*. From the start of
//! the pass, no object of the prefix is evicted. At its end, the pin becomes a [`ServedPin`]. A
//! renewal begins another pass, during which the pin is still served.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use holdfast_metadata_macros::{command, query};
use uuid::Uuid;

use super::{PinState, Progress, is_settled};
use crate::buckets::queries::bucket_setting;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::imports::caches::{self, Cache, ServedPin, pin_includes};
use crate::model::BucketId;
use crate::sql::{Row, Tx, values};

/// A pin of a cache, with the progress of its pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CachePin {
    /// The pin's id.
    pub id: Uuid,
    /// A token that changes whenever the pin needs a new pass.
    pub walk: Uuid,
    /// The cache.
    pub bucket: BucketId,
    /// The prefix.
    pub prefix: String,
    /// The state of the pass.
    pub state: PinState,
    /// Number of objects under the prefix.
    pub objects: u64,
    /// Their total size.
    pub bytes: u64,
    /// The part of `bytes` that the pass has found or copied.
    pub ready_bytes: u64,
    /// Whether the pin was released or has expired.
    pub has_ended: bool,
    is_served: bool,
    expires_ms: u64,
}

impl CachePin {
    /// Returns whether the pin keeps a copy of `key` from being evicted.
    pub fn protects(&self, key: &str) -> bool {
        self.holds_space() && pin_includes(&self.prefix, key)
    }

    const fn holds_space(&self) -> bool {
        self.is_served
            || !self.has_ended && !matches!(self.state, PinState::Listing | PinState::OverBudget)
    }

    /// Returns whether the pin fits into the budget beside the others of `pins`. A prefix within
    /// another one takes no further space.
    pub fn fits(&self, pins: &[Self], budget_bytes: u64) -> bool {
        let is_other = |it: &&Self| it.id != self.id && it.holds_space() && !it.has_ended;
        let mut held = Vec::from_iter(pins.iter().filter(is_other).chain([self]));
        held.sort_by_key(|it| (it.prefix.clone(), Reverse(it.bytes)));
        held.dedup_by(|inner, outer| inner.prefix.starts_with(&outer.prefix));
        held.iter().map(|it| it.bytes).sum::<u64>() <= budget_bytes
    }

    async fn store(&self, tx: &mut Tx<'_>) -> Result<()> {
        let progress = json(&Progress {
            walk: self.walk,
            state: self.state,
            objects: self.objects,
            bytes: self.bytes,
            needed_bytes: self.bytes,
            missing_bytes: self.bytes.saturating_sub(self.ready_bytes),
            ..Progress::default()
        })?;
        let sql = "UPDATE pins SET progress = $2, is_settled = $3 WHERE pin_id = $1";
        let row = values![&self.id, &progress, is_settled(self.state)];
        tx.execute(sql, row).await.map(drop)
    }

    /// Returns the stored form of this pin among `pins`. Fails with `SourceChanged` if the pin
    /// needs another pass by now, or none.
    fn among<'p>(&self, pins: &'p [Self]) -> Result<&'p Self> {
        let is_same = |it: &&Self| it.id == self.id && it.walk == self.walk && !it.has_ended;
        let stored = pins.iter().find(is_same);
        stored.ok_or(MetadataError::SourceChanged)
    }
}

/// Returns the pins of a cache, including those that have ended.
#[query]
pub async fn cache_pins(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Vec<CachePin>> {
    let sql = "SELECT pin_id, prefix, expires_ms, progress FROM pins WHERE bucket_id = $1 ORDER BY pin_id";
    let rows = tx.fetch(sql, values![bucket.0]).await?;
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let stored = bucket_setting(tx, bucket, caches::SETTING).await?;
    let cache = stored.as_deref().map(caches::parse).transpose()?;
    let (served, now_ms) = (cache.map(|it| it.pins).unwrap_or_default(), tx.trusted_ms());
    let read = |row: &Row| {
        let (id, expires_ms) = (row.uuid(0)?, row.number(2)?);
        let progress: Progress = row.json(3)?;
        Ok(CachePin {
            id,
            walk: progress.walk,
            bucket,
            prefix: String::from_utf8_lossy(&row.bytes(1)?).into_owned(),
            state: progress.state,
            objects: progress.objects,
            bytes: progress.bytes,
            ready_bytes: progress.bytes.saturating_sub(progress.missing_bytes),
            has_ended: expires_ms <= now_ms,
            is_served: served.iter().any(|it| it.id == id),
            expires_ms,
        })
    };
    rows.iter().map(read).collect()
}

/// Saves the progress of a pass, and returns the stored state. That is `OverBudget` if the copying
/// should begin and the pin does not fit.
///
/// # Errors
/// `SourceChanged` if the pin was renewed or has ended.
#[command(keeps_settings)]
pub async fn save_cache_pin(tx: &mut Tx<'_>, pin: &CachePin) -> Result<PinState> {
    let (_, cache) = caches::lock(tx, pin.bucket).await?;
    let (pins, mut pin) = (cache_pins(tx, pin.bucket).await?, pin.clone());
    let begins = pin.among(&pins)?.state != PinState::Copying && pin.state == PinState::Copying;
    if begins && !pin.fits(&pins, cache.budget_bytes) {
        pin.state = PinState::OverBudget;
    }
    pin.store(tx).await.map(|()| pin.state)
}

/// Saves the result of a pass, and begins to serve the pin.
///
/// # Errors
/// `SourceChanged` if the pin was renewed or has ended.
#[command]
pub async fn settle_cache_pin(tx: &mut Tx<'_>, pin: &CachePin) -> Result<()> {
    let (_, mut cache) = caches::lock(tx, pin.bucket).await?;
    let pins = cache_pins(tx, pin.bucket).await?;
    let expires_ms = pin.among(&pins)?.expires_ms;
    let earlier = cache.pins.iter().find(|it| it.id == pin.id);
    let since_ms = earlier.and_then(|it| it.complete_since_ms);
    let since_ms = since_ms.unwrap_or(tx.now_ms());
    cache.pins.retain(|it| it.id != pin.id);
    cache.pins.push(ServedPin {
        id: pin.id,
        prefix: pin.prefix.clone(),
        expires_ms,
        complete_since_ms: (pin.state == PinState::Ready).then_some(since_ms),
    });
    pin.store(tx).await?;
    caches::store(tx, pin.bucket, &cache).await
}

/// Deletes a pin that has ended, unless it was created again. Its objects stay in the cache.
#[command]
pub async fn end_cache_pin(tx: &mut Tx<'_>, pin: &CachePin) -> Result<()> {
    let (_, mut cache) = caches::lock(tx, pin.bucket).await?;
    let pins = cache_pins(tx, pin.bucket).await?;
    if pins.iter().any(|it| it.id == pin.id && !it.has_ended) {
        return Ok(());
    }
    tx.execute("DELETE FROM pins WHERE pin_id = $1", values![&pin.id])
        .await?;
    cache.pins.retain(|it| it.id != pin.id);
    caches::store(tx, pin.bucket, &cache).await
}

/// Locks the cache for a renewal or a release, and applies that to the served pin. A pin that has
/// expired is served again only after a new pass.
pub(super) async fn set_expiry(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    id: Uuid,
    expires_ms: u64,
) -> Result<()> {
    let ((_, mut cache), now_ms) = (caches::lock(tx, bucket).await?, tx.now_ms());
    if cache.is_removed {
        return Err(MetadataError::NoSuchBucket);
    }
    let Some(index) = cache.pins.iter().position(|it| it.id == id) else {
        return Ok(());
    };
    if cache.pins[index].expires_ms.min(expires_ms) > now_ms {
        cache.pins[index].expires_ms = expires_ms;
    } else {
        cache.pins.remove(index);
    }
    caches::store(tx, bucket, &cache).await
}

/// Makes the pins that include one of `keys` incomplete, and gives them a new pass. The caller has
/// locked `cache`.
pub(crate) async fn restart(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    mut cache: Cache,
    keys: &BTreeSet<String>,
) -> Result<()> {
    let is_affected = |prefix: &str| keys.iter().any(|key| pin_includes(prefix, key));
    for mut pin in cache_pins(tx, bucket).await? {
        if is_affected(&pin.prefix) {
            (pin.walk, pin.state, pin.ready_bytes) = (Uuid::now_v7(), PinState::Listing, 0);
            pin.store(tx).await?;
        }
    }
    for pin in &mut cache.pins {
        if is_affected(&pin.prefix) {
            pin.complete_since_ms = None;
        }
    }
    caches::store(tx, bucket, &cache).await
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pin(prefix: &str, bytes: u64, state: PinState) -> CachePin {
        CachePin {
            id: Uuid::new_v4(),
            walk: Uuid::nil(),
            bucket: BucketId(1),
            prefix: prefix.to_owned(),
            state,
            objects: 1,
            bytes,
            ready_bytes: 0,
            has_ended: false,
            is_served: false,
            expires_ms: 1,
        }
    }

    #[test]
    fn nested_and_waiting_pins_take_no_further_space() {
        let pins = [
            pin("a/", 60, PinState::Ready),
            pin("a/x/", 50, PinState::Copying),
            pin("big/", 500, PinState::OverBudget),
        ];
        let fits = |prefix, bytes| pin(prefix, bytes, PinState::Listing).fits(&pins, 100);
        assert!(fits("b/", 40) && fits("a/", 100) && fits("", 100));
        assert!(!fits("b/", 41) && !fits("a/", 101));
    }

    #[test]
    fn a_pin_protects_its_prefix_and_its_folder_name_once_it_copies() {
        let copying = pin("a/", 1, PinState::Copying);
        let protected = ["a/x", "a", "ab", ""].map(|key| copying.protects(key));
        assert_eq!(protected, [true, true, false, false]);
        assert!(!pin("a/", 1, PinState::OverBudget).protects("a/x"));
    }
}
