//! The start, the progress and the end of an import.
//!
//! An *import* copies a bucket from another S3 service, its *source*, while clients already use the
//! local bucket. The local bucket is an *overlay*: a key that has not arrived yet is read from the
//! source. A *mirror* is the route that sends an importing bucket's changes back to the import's
//! source.

use holdfast_metadata_macros::{command, query};

use super::place::RESERVED_SEQUENCES;
use super::{Import, ImportJob, ImportPhase, SeenSettings, at_finish, seen};
use crate::buckets;
use crate::buckets::mode::{BaseMode, Capability, HistoryMode};
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::links::{Destination, RoutePlan, registry, routes};
use crate::links::{Pair, differences};
use crate::model::{Bucket, BucketId, Retention, RetentionMode};
use crate::objects::heads;
use crate::objects::versions::write::{self, WriteTarget};
use crate::objects::versions::{KeyChange, Kind, LockEdit};
use crate::snapshots::{histories, safe_points};
use crate::sql::{Row, Tx, values};

/// All imports, or that of one bucket.
#[query]
pub async fn imports(tx: &mut Tx<'_>, only: Option<BucketId>) -> Result<Vec<Import>> {
    let sql = "SELECT imports.bucket_id, COALESCE(name, ''), link, revision, job FROM imports \
               LEFT JOIN buckets ON buckets.bucket_id = imports.bucket_id \
               WHERE imports.bucket_id BETWEEN $1 AND $2 ORDER BY imports.bucket_id";
    let (first, last) = only.map_or((0, i64::MAX), |it| (it.0, it.0));
    let read = |row: &Row| {
        Ok(Import {
            bucket: BucketId(row.signed(0)?),
            name: row.text(1)?,
            link: row.optional_text(2)?,
            revision: row.number(3)?,
            job: row.json(4)?,
        })
    };
    tx.fetch(sql, values![first, last])
        .await?
        .iter()
        .map(read)
        .collect()
}

pub(crate) async fn check_importable(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<()> {
    if !imports(tx, Some(bucket.id)).await?.is_empty() {
        return Err(bucket.not_importable("already has an import"));
    }
    safe_points::recover::refuse_if_loss_snapshot(tx, bucket).await?;
    let mut without_safe_points = bucket.clone();
    if !histories::has_user_history(tx, bucket.id).await? {
        without_safe_points.mode.history = HistoryMode::Off;
    }
    without_safe_points.check_allows(Capability::Import)?;
    let sql = "SELECT 1 FROM versions WHERE bucket_id = $1 LIMIT 1";
    match tx.fetch_one(sql, values![bucket.id.0]).await? {
        Some(_) => Err(bucket.not_importable("already has objects here")),
        None => Ok(()),
    }
}

/// Returns one key that the mirror `route` still has to compare with the source, and that key's
/// last error. Keys without an error come first.
#[query]
pub async fn uncompared_key(
    tx: &mut Tx<'_>,
    route: uuid::Uuid,
) -> Result<Option<(Vec<u8>, Option<String>)>> {
    for sql in [
        "SELECT key, error FROM link_queue WHERE route_id = $1 AND comparison <> 0 AND error IS NULL LIMIT 1",
        "SELECT key, error FROM link_queue WHERE route_id = $1 AND comparison <> 0 LIMIT 1",
    ] {
        if let Some(row) = tx.fetch_one(sql, values![&route]).await? {
            return Ok(Some((row.bytes(0)?, row.optional_text(1)?)));
        }
    }
    Ok(None)
}

/// Makes an empty bucket an overlay of a bucket at `link`.
#[command(shapes_new_bytes)]
pub async fn start_import(
    tx: &mut Tx<'_>,
    bucket: &str,
    link: &str,
    job: ImportJob,
    settings: SeenSettings,
    mirrors_back: bool,
) -> Result<()> {
    let mut bucket = buckets::commands::lock_exclusive(tx, bucket).await?;
    // An importing bucket can't have snapshots, so drop the automatic ones that are kept for other
    // regions (safe points). This also takes the lock that creating a snapshot needs, so none can
    // appear after the check below.
    safe_points::drop_unless_user_history(tx, bucket.id).await?;
    check_importable(tx, &bucket).await?;
    registry::hold(tx, link).await?;
    let after_sequence = Some(reserve_low_sequences(tx, bucket.id).await?);
    // The revision is above that of any earlier import of the bucket.
    let (stored, revision) = (json(&job)?, tx.now_ms());
    let sql = "INSERT INTO imports (bucket_id, link, revision, job) VALUES ($1, $2, $3, $4)";
    tx.execute(sql, values![bucket.id.0, link, revision, &stored])
        .await?;
    bucket.mode = bucket
        .set_mode(tx, |it| {
            it.base = BaseMode::Import;
            it.history = HistoryMode::Off;
            it.has_foreign_ids = true;
        })
        .await?;
    seen::save_import_settings(tx, bucket.id, settings).await?;
    let mirror = mirrors_back.then(|| RoutePlan {
        author: None,
        author_address: None,
        destination: Destination {
            link: Some(link.to_owned()),
            bucket: job.source.bucket.as_ref().unwrap_or(&bucket.name).clone(),
        },
        rules: Vec::new(),
        after_sequence,
    });
    routes::replace(tx, &bucket, mirror.as_slice(), RoutePlan::is_mirror).await
}

/// Reserves the low sequence numbers of the bucket's keys for imported versions, and returns the
/// boundary. (A *sequence* orders the versions of a key.) Every later local change gets a sequence
/// above the boundary. No imported version exceeds it. Neither does any row that is already in the
/// change log, such as the deletes that emptied the bucket, so the mirror can skip those. The
/// caller holds the bucket's exclusive lock.
pub(super) async fn reserve_low_sequences(tx: &mut Tx<'_>, bucket: BucketId) -> Result<u64> {
    let sql = "SELECT COALESCE(MAX(sequence), 0) FROM changes WHERE bucket_id = $1";
    let logged = tx.fetch_one(sql, values![bucket.0]).await?;
    let sequence = RESERVED_SEQUENCES.max(logged.map_or(Ok(0), |row| row.number(0))?);
    let floor = heads::floor(tx).await?.sequence;
    if floor < sequence {
        heads::raise_floor(tx, sequence - floor).await?;
    }
    let sql = "UPDATE heads SET last_sequence = $2 WHERE bucket_id = $1 AND last_sequence < $2";
    tx.execute(sql, values![bucket.0, sequence]).await?;
    Ok(sequence)
}

/// Saves the progress of the running phase. Fails with `SourceChanged` if another phase has begun.
#[command(keeps_settings)]
pub async fn save_import(tx: &mut Tx<'_>, import: &Import) -> Result<()> {
    update(tx, import, import.revision).await
}

/// Stores the job with the new `revision`, unless the stored revision has changed since it was
/// read.
async fn update(tx: &mut Tx<'_>, import: &Import, revision: u64) -> Result<()> {
    let link = import
        .link
        .as_deref()
        .filter(|_| !import.job.phase.is_detached());
    let sql = "UPDATE imports SET job = $3, revision = $4, link = $5 WHERE bucket_id = $1 AND revision = $2";
    match tx
        .execute(
            sql,
            values![
                import.bucket.0,
                import.revision,
                &json(&import.job)?,
                revision,
                link
            ],
        )
        .await?
    {
        0 => Err(MetadataError::SourceChanged),
        _ => Ok(()),
    }
}

/// Begins the phase that the job names, and ends the running one. Fails with `SourceChanged` if
/// another phase has begun since the import was read.
#[command]
pub async fn begin_import_phase(tx: &mut Tx<'_>, import: &Import) -> Result<()> {
    let phase = import.job.phase;
    if phase.is_detached()
        && let Some(mut bucket) = buckets::commands::lock_exclusive_by_id(tx, import.bucket).await?
    {
        if bucket.mode.is_importing() {
            let sql = "UPDATE lifecycle_rules SET walk = 'versions', after_key = NULL, after_sequence = NULL, \
                       after_upload = NULL, walked = 0 WHERE bucket_id = $1";
            tx.execute(sql, values![bucket.id.0]).await?;
            bucket.mode = bucket.set_mode(tx, |it| it.base = BaseMode::None).await?;
        }
        if phase == ImportPhase::Stopping {
            routes::replace(tx, &bucket, &[], RoutePlan::is_mirror).await?;
        }
    }
    update(tx, import, import.revision + 1).await
}

/// Runs one step of an import's last phases, which delete its records. `Locking` also applies the
/// COMPLIANCE retentions that were deferred during the import, and ends in `Finished`. `Stopping`
/// ends by deleting the import itself. Returns whether more steps remain.
#[command(keeps_settings)]
pub async fn clean_up_import(tx: &mut Tx<'_>, import: &Import) -> Result<bool> {
    let id = import.bucket;
    let bucket = buckets::commands::lock_by_id(tx, id).await?;
    let finishing_bucket = bucket.filter(|_| import.job.phase == ImportPhase::Locking);
    let is_finishing = finishing_bucket.is_some();
    update(tx, import, import.revision).await?;
    let sql = "SELECT key, uid, until_ms FROM import_locks WHERE bucket_id = $1 ORDER BY key, uid LIMIT 50";
    let locks = tx.fetch(sql, values![id.0]).await?;
    for row in &locks {
        let (key, uid) = (row.bytes(0)?, row.uuid(1)?);
        if let Some(bucket) = &finishing_bucket {
            let (key, head) = (&key, write::lock_key(tx, id, &key).await?);
            let sql = "SELECT COALESCE(retain_until_ms, 0) FROM versions WHERE uid = $1";
            if let Some(version_row) = tx.fetch_one(sql, values![&uid]).await? {
                let retention = Retention {
                    mode: RetentionMode::Compliance,
                    until_ms: row.number(2)?.max(version_row.number(0)?),
                };
                let kind = Kind::SourceLock(&uid, LockEdit::Retention(Some(retention)));
                KeyChange::apply(tx, WriteTarget { bucket, key, head }, kind).await?;
            }
        }
        let sql = "DELETE FROM import_locks WHERE bucket_id = $1 AND key = $2 AND uid = $3";
        tx.execute(sql, values![id.0, &key, &uid]).await?;
    }
    let sql = "DELETE FROM import_overrides WHERE bucket_id = $1 AND (key, version_id) IN \
               (SELECT key, version_id FROM import_overrides WHERE bucket_id = $1 ORDER BY key, version_id LIMIT 500)";
    if tx.execute(sql, values![id.0]).await? > 0
        || !locks.is_empty()
        || seen::prune(tx, id).await?
        || !is_finishing && at_finish::prune(tx, id).await?
        || !is_finishing && differences::prune(tx, Pair::import(id)).await?
    {
        return Ok(true);
    }
    if is_finishing {
        let mut finished = import.clone();
        finished.job.phase = ImportPhase::Finished;
        update(tx, &finished, finished.revision + 1).await?;
    } else {
        tx.execute("DELETE FROM imports WHERE bucket_id = $1", values![id.0])
            .await?;
    }
    Ok(false)
}
