//! Pins: the objects under a prefix are copied to a region and kept there until the pin is released
//! or expires.
//!
//! A pin guarantees locality, not durability. Its blobs become [copies on demand](super::demand),
//! which are cached copies, but are never evicted. If a policy sends a blob to the region anyway,
//! the pin only waits for that copy.
//!
//! Requests only write the table `pins`. The region's copy worker does the rest in bounded
//! [`steps`]. The same worker drops copies, so a blob can't be dropped while it is being pinned.
//!
//! The stored progress records which blobs have arrived. A copy can be damaged later, so the query
//! `pins` checks for damage.
//!
//! In a bucket that caches another store, the objects come from that store: see [`cached`].

pub(crate) mod cached;
mod methods;
pub(crate) mod steps;

use holdfast_metadata_macros::{command, query};
pub use holdfast_model::regions::{PinState, PinStatus};
use holdfast_types::{BlobId, Region};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::cached::CachePin;
pub use self::steps::{PinJob, PinWindow};
use crate::buckets;
use crate::buckets::queries::of_id;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::model::BucketId;
use crate::regions::lag::damaged::Damage;
use crate::regions::queries::region;
use crate::snapshots::view::View;
use crate::sql::{Row, Tx, values};

/// Maximum number of pins per bucket.
const MAX_PINS: u64 = 100;

/// A sentinel `read_ms` (last read time) value for a pinned copy. It keeps the copy from being
/// chosen for eviction.
pub(crate) const PINNED_MS: u64 = i64::MAX as u64;

/// A sentinel `read_ms` value for a copy whose last pin was released. Such a copy is dropped
/// regardless of the budget.
pub const RELEASED_MS: u64 = 0;

/// Whether a pin includes the blob `$blob` in the region `$region`.
macro_rules! is_pinned {
    ($blob:literal, $region:literal) => {
        concat!(
            "(SELECT 1 FROM pinned_blobs AS pinned WHERE pinned.blob_id = ",
            $blob,
            " AND pinned.region = ",
            $region,
            " LIMIT 1) IS NOT NULL"
        )
    };
}
pub(crate) use is_pinned;

/// Identifies a pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PinKey {
    /// The bucket.
    pub bucket: String,
    /// The region, which the caller has checked.
    pub region: Region,
    /// The prefix.
    pub prefix: String,
    /// See [`PinStatus::name`].
    pub name: String,
}

/// The JSON in the column `progress`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    /// A token that changes with each renewal, so that a step that was planned before the renewal
    /// is discarded.
    walk: Uuid,
    state: PinState,
    /// The next key to list; `None` at the beginning and after the end.
    next_key: Option<Vec<u8>>,
    /// A cursor over the pin's blobs, in id order. The region has this blob and all earlier ones.
    after: Option<BlobId>,
    objects: u64,
    bytes: u64,
    needed_bytes: u64,
    /// Total bytes of the blobs after `after`. `missing_bytes` is the part not known to be in the
    /// region.
    unchecked_bytes: u64,
    missing_bytes: u64,
    has_lost: bool,
    /// Whether a listed object was deleted or replaced before it was checked.
    has_changed: bool,
    /// Number of times the prefix was listed again because of such changes.
    repeats: u32,
}

/// Pins a prefix for `seconds`. An existing pin is renewed, and gains the objects that were
/// written since.
///
/// # Errors
/// `NoSuchBucket`, `Conflict`.
#[command]
pub async fn create_pin(tx: &mut Tx<'_>, key: PinKey, seconds: u64) -> Result<PinStatus> {
    let PinKey {
        region,
        prefix,
        name,
        ..
    } = &key;
    let bucket = buckets::commands::lock_shared(tx, &key.bucket).await?;
    let refuse = |reason: String| {
        Err(MetadataError::Conflict(format!(
            "bucket {} {reason}",
            bucket.name
        )))
    };
    if !bucket.admits(region) {
        return refuse(format!("is confined to other regions than {region}"));
    }
    if bucket.mode.is_importing() {
        return refuse(
            "can't be pinned during its import, because some objects may be only at the source"
                .to_owned(),
        );
    }
    // Many clients, such as the processes of one training job, may request the same pin at once.
    // They derive the same id, so they share one row.
    let id = key.id(bucket.id);
    let now_ms = tx.now_ms();
    let sql = "SELECT COUNT(*) FROM pins WHERE bucket_id = $1 AND expires_ms > $2 AND pin_id <> $3";
    if tx
        .number_or_zero(sql, values![bucket.id.0, now_ms, &id])
        .await?
        >= MAX_PINS
    {
        return refuse(format!(
            "has {MAX_PINS} pins, which is the limit: release one, or pin a shorter prefix"
        ));
    }
    let progress = Progress {
        walk: Uuid::now_v7(),
        ..Progress::default()
    };
    let expires_ms = now_ms + seconds * 1000;
    if bucket.mode.is_cache() {
        cached::set_expiry(tx, bucket.id, id, expires_ms).await?;
    }
    tx.execute(
        "INSERT INTO pins (pin_id, bucket_id, region, prefix, name, expires_ms, is_settled, progress) \
         VALUES ($1, $2, $3, $4, $5, $6, 0, $7) ON CONFLICT (pin_id) DO UPDATE SET expires_ms = $6, is_settled = 0, progress = $7",
        values![&id, bucket.id.0, region.as_str(), prefix.as_bytes(), name, expires_ms, &json(&progress)?],
    )
    .await?;
    Ok(progress.status(key.clone(), expires_ms))
}

impl PinKey {
    fn id(&self, bucket: BucketId) -> Uuid {
        use sha2::Digest as _;
        // Neither a region nor a name has a slash.
        let digest = sha2::Sha256::digest(format!(
            "{}/{}/{}/{}",
            bucket.0, self.region, self.name, self.prefix
        ));
        Uuid::from_bytes(digest[..16].try_into().expect("a SHA-256 has 32 bytes"))
    }
}

impl Progress {
    fn status(&self, key: PinKey, expires_ms: u64) -> PinStatus {
        PinStatus {
            bucket: key.bucket,
            region: key.region,
            prefix: key.prefix,
            name: key.name,
            expires_ms,
            state: self.state,
            objects: self.objects,
            bytes: self.bytes,
            ready_bytes: self.bytes.saturating_sub(self.missing_bytes),
            needed_bytes: self.needed_bytes,
        }
    }
}

/// Releases a pin, and returns whether it existed.
///
/// The worker drops its copies.
///
/// # Errors
/// `NoSuchBucket`.
#[command]
pub async fn release_pin(tx: &mut Tx<'_>, key: PinKey) -> Result<bool> {
    let bucket = buckets::commands::lock_shared(tx, &key.bucket).await?;
    let id = key.id(bucket.id);
    if bucket.mode.is_cache() {
        cached::set_expiry(tx, bucket.id, id, 0).await?;
    }
    let sql = "UPDATE pins SET expires_ms = 0 WHERE pin_id = $1 AND expires_ms > $2";
    let now_ms = tx.now_ms();
    Ok(tx.execute(sql, values![&id, now_ms]).await? > 0)
}

/// Returns the pins of one bucket or of all buckets, in all regions. Must run in a database
/// snapshot.
///
/// # Errors
/// If the database fails.
#[query(snapshot)]
pub async fn pins(tx: &mut Tx<'_>, bucket: Option<BucketId>) -> Result<Vec<PinStatus>> {
    let sql = "SELECT buckets.name, region, prefix, pins.name, expires_ms, progress, pins.bucket_id FROM pins \
               JOIN buckets ON buckets.bucket_id = pins.bucket_id \
               WHERE pins.bucket_id BETWEEN $1 AND $2 AND expires_ms > $3 ORDER BY 1, 3, 2, 4";
    let (first, last) = bucket.map_or((0, i64::MAX), |it| (it.0, it.0));
    let now_ms = tx.now_ms();
    let read = |row: &Row| {
        let key = PinKey {
            bucket: row.text(0)?,
            region: region(row, 1)?,
            prefix: String::from_utf8_lossy(&row.bytes(2)?).into_owned(),
            name: row.text(3)?,
        };
        Ok(row.json::<Progress>(5)?.status(key, row.number(4)?))
    };
    let rows = tx.fetch(sql, values![first, last, now_ms]).await?;
    let mut pins = rows.iter().map(read).collect::<Result<Vec<_>>>()?;
    if !pins.iter().any(|it| is_settled(it.state)) {
        return Ok(pins);
    }
    let damage = Damage::read(tx).await?;
    for (pin, row) in pins.iter_mut().zip(&rows) {
        if is_settled(pin.state) && damage.may_affect(&pin.region) {
            subtract_damage(tx, BucketId(row.signed(6)?), pin, &damage).await?;
        }
    }
    Ok(pins)
}

/// Whether the worker has finished with a pin.
const fn is_settled(state: PinState) -> bool {
    matches!(state, PinState::Ready | PinState::Lost | PinState::Changing)
}

/// Adjusts a pin's status for damaged copies. The pin is `Copying` again if repair can rebuild them
/// from another region or a cache fetches them again, and otherwise `Lost`.
async fn subtract_damage(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    pin: &mut PinStatus,
    damage: &Damage,
) -> Result<()> {
    let Some(bucket) = of_id(tx, bucket).await? else {
        return Ok(());
    };
    let view = View::at(tx, &bucket, None).await?;
    let prefix = pin.prefix.as_bytes();
    let damaged = damage.in_view(tx, &view, &pin.region, prefix).await?;
    let intact_bytes = pin.bytes.saturating_sub(damaged.bytes);
    pin.ready_bytes = pin.ready_bytes.min(intact_bytes);
    if damaged.lacks_source && !bucket.mode.is_cache() {
        pin.state = PinState::Lost;
    } else if !damaged.is_intact && pin.state != PinState::Lost {
        pin.state = PinState::Copying;
    }
    Ok(())
}
