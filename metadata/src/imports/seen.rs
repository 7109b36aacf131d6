//! Records the source's state as this store last saw it. If the two sides differ later, the record
//! shows which of them has changed.
//!
//! An *import* copies a bucket from another S3 service, its *source*, while clients already use the
//! local bucket. The records are rows of `import_seen`. A version is *overridden* once a client has
//! changed or deleted it here.
//!
//! An imported version that no client has changed needs no row, because it still equals the
//! source's version as it was seen. A row is written before a client changes such a version, and
//! when a client reads a version from the source. A row that is missing or outdated causes a
//! conflict, never a loss.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_metadata_macros::{command, query};
use serde::{Deserialize, Serialize};

use super::{at_finish, overrides, place};
use crate::buckets;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::links::mirror;
use crate::model::{
    Bucket, BucketId, BucketLock, LockState, RetentionMode, Version, VersionId, VersionLock,
    VersionSelector,
};
use crate::objects::foreign::insert::Content;
use crate::objects::foreign::{Arrival, Foreign, ImportPosition};
use crate::objects::heads;
use crate::objects::lookup::versions;
use crate::objects::versions::write::{self, WriteTarget};
use crate::objects::versions::{Edit, KeyChange, Kind, LockEdit};
use crate::regions::copying::table::Policies;
use crate::sql::{Tx, values};

/// The parts of a version that can change while its id stays the same.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceState {
    /// Its ETag.
    pub etag: String,
    /// Its tags.
    pub tags: BTreeMap<String, String>,
    /// Its retention and legal hold.
    pub lock: LockState,
}

impl From<&Version> for SourceState {
    fn from(version: &Version) -> Self {
        Self {
            etag: version.etag.clone(),
            tags: version.attributes.tags.clone(),
            lock: match version.lock {
                VersionLock::Known(lock) => lock,
                VersionLock::Unreadable => LockState::default(),
            },
        }
    }
}

/// The reason to record a version of the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RecordReason {
    /// A client reads the version from the source, or an operator has decided about it. This
    /// replaces any earlier record.
    Latest,
    /// A client is about to change the local copy. An existing record is kept, because it is at
    /// least as new as that copy.
    First,
    /// An operator has rejected the source's version in favour of this store's state. The version
    /// is also marked as overridden.
    Rejected,
}

/// The documents of a bucket's setting when both sides last agreed. `None` if it was not set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenSetting {
    /// At the source.
    pub there: Option<String>,
    /// In this store, which has other defaults.
    pub here: Option<String>,
    /// Documents that the source had before, the newest first.
    pub earlier: Vec<String>,
}

/// A bucket's settings, by the name of their S3 subresource, such as `lifecycle`.
pub type SeenSettings = BTreeMap<String, SeenSetting>;

/// One version of a key. Unlike [`super::KeyState`], its cost does not depend on the number of
/// versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionState {
    /// The version here.
    pub version: Option<Version>,
    /// Whether the version was changed or deleted here.
    pub is_overridden: bool,
    /// Whether the version is overridden only because its whole key is. That happens, for example,
    /// before the key's local changes are sent back to the source.
    is_only_detached: bool,
    /// The version's recorded state at the source.
    pub seen: Option<SourceState>,
}

impl VersionState {
    /// Returns whether a client has changed this specific version.
    pub const fn is_changed(&self) -> bool {
        self.is_overridden && !self.is_only_detached
    }
}

/// Returns the import state of the version with `id`, or of the current version.
#[query(snapshot)]
pub async fn import_version(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &str,
    id: Option<&str>,
) -> Result<VersionState> {
    let key = key.as_bytes();
    overrides::require_attached(tx, bucket).await?;
    let selector = id.map_or(VersionSelector::Current, |id| {
        VersionSelector::Exact(VersionId(id.to_owned()))
    });
    let version = match versions::version(tx, bucket, key, &selector).await {
        Err(MetadataError::NoSuchKey | MetadataError::NoSuchVersion) => None,
        found => Some(found?),
    };
    let id = version
        .as_ref()
        .map(|it| it.version_id.0.as_str())
        .or(id)
        .unwrap_or("null");
    let sql = "SELECT seen FROM import_seen WHERE bucket_id = $1 AND key = $2 AND version_id = $3";
    let row = tx.fetch_one(sql, values![bucket.0, key, id]).await?;
    let sql = "SELECT version_id FROM import_overrides WHERE bucket_id = $1 AND key = $2 AND version_id IN ($3, '')";
    let overrides = tx.fetch(sql, values![bucket.0, key, id]).await?;
    let overrides = overrides
        .iter()
        .map(|it| it.text(0))
        .collect::<Result<Vec<_>>>()?;
    Ok(VersionState {
        seen: row.map(|it| it.json(0)).transpose()?,
        is_overridden: !overrides.is_empty(),
        is_only_detached: overrides == [super::KeyState::ALL_VERSIONS],
        version,
    })
}

pub(super) async fn lock_importing(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Bucket> {
    let bucket = buckets::commands::lock_by_id(tx, bucket).await?;
    bucket
        .filter(|it| it.mode.is_importing())
        .ok_or(MetadataError::SourceChanged)
}

const INSERT: &str = "INSERT INTO import_seen (bucket_id, key, version_id, seen) VALUES ($1, $2, $3, $4) \
                      ON CONFLICT (bucket_id, key, version_id) DO NOTHING";
pub(super) const UPSERT: &str = "INSERT INTO import_seen (bucket_id, key, version_id, seen) VALUES ($1, $2, $3, $4) \
                      ON CONFLICT (bucket_id, key, version_id) DO UPDATE SET seen = excluded.seen";

/// Updates an existing record to match a newly imported copy.
pub(crate) async fn refresh(
    tx: &mut Tx<'_>,
    target: &WriteTarget<'_>,
    id: &VersionId,
    seen: &SourceState,
) -> Result<()> {
    let sql =
        "UPDATE import_seen SET seen = $4 WHERE bucket_id = $1 AND key = $2 AND version_id = $3";
    tx.execute(
        sql,
        values![target.bucket.id.0, target.key, &id.0, &json(seen)?],
    )
    .await
    .map(drop)
}

/// Records `seen` under the key and the id of `version`.
#[command(keeps_settings)]
pub async fn record_import_seen(
    tx: &mut Tx<'_>,
    version: &Version,
    seen: SourceState,
    record_reason: RecordReason,
) -> Result<()> {
    let (bucket, key, id) = (version.bucket, &version.key, &version.version_id.0);
    lock_importing(tx, bucket).await?;
    if record_reason == RecordReason::Rejected {
        let at_ms = write::lock_key(tx, bucket, key).await?.last_modified_ms;
        let writes = [
            overrides::insert(bucket, key, id, at_ms),
            heads::queue(bucket, key, tx.now_ms()),
        ];
        tx.execute_all(&writes).await?;
    }
    let sql = if record_reason == RecordReason::First {
        INSERT
    } else {
        UPSERT
    };
    tx.execute(sql, values![bucket.0, key, id, &json(&seen)?])
        .await
        .map(drop)
}

/// Adds keys that an operator has named, because the source may serve them without listing them.
/// Every later pass over the source then looks for these keys.
#[command(keeps_settings)]
pub async fn add_unlisted_import_keys(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    keys: BTreeSet<String>,
) -> Result<()> {
    lock_importing(tx, bucket).await?;
    let empty_state = json(&SourceState::default())?;
    for key in &keys {
        tx.execute(
            INSERT,
            values![
                bucket.0,
                key.as_bytes(),
                super::KeyState::ALL_VERSIONS,
                &empty_state
            ],
        )
        .await?;
    }
    Ok(())
}

/// Gives an imported version the tags and the lock of `wanted`, unless they have changed since
/// `local` was read. Also records `at_source` as the version's last seen state at the source. This
/// causes no event.
#[command(keeps_settings)]
pub async fn relabel_imported(
    tx: &mut Tx<'_>,
    local: &Version,
    wanted: SourceState,
    at_source: SourceState,
) -> Result<()> {
    let (bucket, key) = (&lock_importing(tx, local.bucket).await?, &local.key);
    let head = write::lock_key(tx, bucket.id, key).await?;
    let own = versions::of_uid(tx, &local.uid).await?;
    let own = own
        .filter(|it| it.lock == local.lock && it.attributes.tags == local.attributes.tags)
        .ok_or(MetadataError::SourceChanged)?;
    super::earlier_tags::remember(tx, &own, &at_source).await?;
    let target = WriteTarget { bucket, key, head };
    set_lock(tx, &target, local, wanted.lock).await?;
    let policies = Policies::fetch(tx).await?;
    let edit = Edit::SourceTags(&wanted.tags, &policies);
    KeyChange::apply(tx, target, Kind::Update(&own, edit)).await?;
    if own.is_current {
        notify_mirror(tx, bucket, local, &at_source).await?;
    } else if !overrides::exists(tx, bucket.id, key, &own.version_id.0).await? {
        // For a noncurrent version that no client has changed, only update an existing record.
        // A new record would imply that clients have seen the version, and would end a conflict
        // without an operator's choice.
        return refresh(tx, &target, &own.version_id, &at_source).await;
    }
    tx.execute(
        UPSERT,
        values![bucket.id.0, key, &own.version_id.0, &json(&at_source)?],
    )
    .await
    .map(drop)
}

async fn notify_mirror(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    local: &Version,
    at_source: &SourceState,
) -> Result<()> {
    let version = Foreign {
        version_id: local.version_id.clone(),
        last_modified_ms: local.last_modified_ms,
        etag: local.etag.clone(),
        arrival: Arrival::Import(ImportPosition::default()),
    };
    let mut content = Content::default();
    content.attributes.tags.clone_from(&at_source.tags);
    mirror::note_imported(tx, bucket, &local.key, &version, &content, at_source.lock).await
}

async fn set_lock(
    tx: &mut Tx<'_>,
    target: &WriteTarget<'_>,
    local: &Version,
    wanted: LockState,
) -> Result<()> {
    let (uid, before) = (&local.uid, SourceState::from(local).lock);
    if !wanted.is_empty() && target.bucket.object_lock == BucketLock::Off {
        return Err(MetadataError::NoObjectLock);
    }
    if wanted.legal_hold != before.legal_hold {
        let edit = LockEdit::LegalHold(wanted.legal_hold == Some(true));
        KeyChange::apply(tx, *target, Kind::SourceLock(uid, edit)).await?;
    }
    let compliance_until_ms = |lock: LockState| {
        lock.retention
            .filter(|it| it.mode == RetentionMode::Compliance)
            .map(|it| it.until_ms)
    };
    let retention = if compliance_until_ms(before) <= Some(tx.now_ms()) {
        let sql = "DELETE FROM import_locks WHERE bucket_id = $1 AND key = $2 AND uid = $3";
        tx.execute(sql, values![target.bucket.id.0, target.key, uid])
            .await?;
        place::defer_compliance(tx, target, uid, wanted)
            .await?
            .retention
    } else if compliance_until_ms(wanted) >= compliance_until_ms(before) {
        wanted.retention
    } else {
        return Err(MetadataError::conflict(
            "a client has set COMPLIANCE retention here, which can't be shortened",
        ));
    };
    let edit = LockEdit::Retention(retention);
    KeyChange::apply(tx, *target, Kind::SourceLock(uid, edit)).await
}

/// Returns the bucket's settings as of the last time that the source and this store agreed.
#[query]
pub async fn import_settings(tx: &mut Tx<'_>, bucket: BucketId) -> Result<SeenSettings> {
    let sql = "SELECT settings FROM import_settings WHERE bucket_id = $1";
    let row = tx.fetch_one(sql, values![bucket.0]).await?;
    Ok(row.map(|it| it.json(0)).transpose()?.unwrap_or_default())
}

/// Replaces the result of [`crate::Metadata::import_settings`].
#[command(keeps_settings)]
pub async fn save_import_settings(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    settings: SeenSettings,
) -> Result<()> {
    lock_importing(tx, bucket).await?;
    let sql = "INSERT INTO import_settings (bucket_id, settings) VALUES ($1, $2) \
               ON CONFLICT (bucket_id) DO UPDATE SET settings = excluded.settings";
    tx.execute(sql, values![bucket.0, &json(&settings)?])
        .await
        .map(drop)
}

/// Deletes some records of an import that has ended, but not the rows that [`at_finish`] keeps in
/// the same table. Returns whether more may remain.
pub(crate) async fn prune(tx: &mut Tx<'_>, bucket: BucketId) -> Result<bool> {
    tx.execute(
        "DELETE FROM import_settings WHERE bucket_id = $1",
        values![bucket.0],
    )
    .await?;
    let sql = "DELETE FROM import_seen WHERE bucket_id = $1 AND (key, version_id) IN \
               (SELECT key, version_id FROM import_seen WHERE bucket_id = $1 AND key < $2 ORDER BY key, version_id LIMIT 500)";
    Ok(tx
        .execute(sql, values![bucket.0, at_finish::PREFIX])
        .await?
        > 0)
}
