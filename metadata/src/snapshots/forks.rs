//! Forks: buckets that inherit the objects of a past state (a *cut*) of another bucket, their
//! *base*, until they change them. *Detaching* a fork copies all inherited objects into it, so that
//! it no longer needs its base.
//!
//! Before a fork's key is written, [`Inherit`] copies the inherited object's metadata into the fork
//! and records the key in `fork_keys`. Clients can't observe this step, so it runs in its own
//! transaction. The write that follows needs no special case for forks.

use holdfast_macros::boxed;
use uuid::Uuid;

use super::base_denies::{self, BaseDenies, StoredDenies};
use super::histories::{self, HistoryRow, request_review};
use super::view::{MAX_LAYERS, PRESENT, View};
use super::{Fork, ForkState, Point, cuts, listing, take};
use crate::buckets;
use crate::buckets::commands::delete_bucket;
use crate::buckets::mode::BaseMode;
use crate::command::{CreateBucket, DeleteObject, WriteCondition};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::identity::NewBucketAccess;
use crate::identity::access::backup_objects::has_backups;
use crate::model::{Bucket, BucketId, Bypass, OpId, Origin, Version, VersionSelector};
use crate::objects::versions::drop_bytes::Disposal;
use crate::objects::versions::write::{self, NewVersion, WriteTarget};
use crate::objects::versions::{KeyChange, Kind, slices};
use crate::objects::{locks, protection};
use crate::regions::copying::table::Policies;
use crate::regions::destinations::Candidate;
use crate::regions::{CopyPriority, StoredBytes};
use crate::sql::{Row, Tx, Writes, values};

/// Number of objects that one transaction copies or deletes.
pub(crate) const OBJECTS_AT_ONCE: usize = 50;

/// Creates a private bucket with the owner, the storage policy and the default encryption of its
/// base.
pub(crate) struct CreateFork {
    pub(crate) name: String,
    pub(crate) base: String,
    pub(crate) point: Point,
    pub(crate) denies: BaseDenies,
}

#[boxed]
impl Apply for CreateFork {
    type Outcome = ();

    fn stores(&self) -> bool {
        true
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let base = buckets::commands::lock_shared(tx, &self.base).await?;
        let create = CreateBucket {
            name: self.name.clone(),
            policy: base.policy.clone(),
            location: base.location.clone(),
            object_lock: false,
            settings: std::collections::BTreeMap::new(),
            access: NewBucketAccess {
                owner: base.owner,
                ..NewBucketAccess::default()
            },
        };
        let fork = create.apply(tx).await?;
        HistoryRow::lock(tx, base.id).await?;
        take::require_bucket(tx, base.id).await?;
        let cut = cuts::resolve(tx, &base, &self.point).await?;
        check_base(tx, &base).await?;
        let (bucket, number) = (base.id, cut);
        super::safe_points::recount(tx, cuts::Cut { bucket, number }).await?;
        base_denies::set(tx, fork.id, self.denies).await?;
        fork.set_mode(tx, |it| it.base = BaseMode::Fork).await?;
        let sql = "UPDATE buckets SET encryption = $2 WHERE bucket_id = $1";
        tx.execute(sql, values![fork.id.0, base.encryption.as_deref()])
            .await?;
        tx.execute(
            "INSERT INTO forks (bucket_id, base_bucket_id, base_cut, source, state, from_key, objects_done) \
             VALUES ($1, $2, $3, $4, 'attached', $5, 0)",
            values![fork.id.0, base.id.0, cut, &self.point.to_string(), &b""[..]],
        )
        .await
        .map(drop)
    }
}

async fn check_base(tx: &mut Tx<'_>, base: &Bucket) -> Result<()> {
    let reason = if !base.regions.is_empty() {
        "is confined to regions, and shares its bytes with no other bucket"
    } else if has_backups(tx, base).await? {
        "holds metadata backups, which contain secrets"
    } else if View::of_cut(tx, base.id, PRESENT).await?.depth() == MAX_LAYERS {
        "is the fourth in a chain of forks: detach it first"
    } else {
        return Ok(());
    };
    Err(MetadataError::conflict(format!(
        "bucket {} can't be forked because it {reason}",
        base.name
    )))
}

pub(super) async fn any_based_on(tx: &mut Tx<'_>, base: BucketId) -> Result<bool> {
    let sql = "SELECT 1 FROM forks WHERE base_bucket_id = $1 LIMIT 1";
    tx.exists(sql, values![base.0]).await
}

/// Returns the forks whose names follow `after`, or only the fork named `only`.
pub(crate) async fn page(
    tx: &mut Tx<'_>,
    only: Option<&str>,
    after: &str,
    limit: usize,
) -> Result<Vec<Fork>> {
    let sql = "SELECT buckets.name, (SELECT base.name FROM buckets AS base WHERE base.bucket_id = base_bucket_id), source, \
               state, objects_done, (SELECT value FROM bucket_settings AS own \
               WHERE own.bucket_id = forks.bucket_id AND own.name = 'base_denies') \
               FROM forks JOIN buckets ON buckets.bucket_id = forks.bucket_id \
               WHERE buckets.name > $1 AND buckets.name BETWEEN $2 AND $3 ORDER BY buckets.name LIMIT $4";
    let rows = tx
        .fetch(
            sql,
            values![after, only.unwrap_or(""), only.unwrap_or("~"), limit],
        )
        .await?;
    let fork = |row: &Row| {
        Ok(Fork {
            bucket: row.text(0)?,
            base: row.optional_text(1)?,
            point: row.text(2)?,
            state: state(row, 3)?,
            objects_done: row.number(4)?,
            denies: row.optional_json(5)?.as_ref().map(StoredDenies::choice),
        })
    };
    rows.iter().map(fork).collect()
}

fn state(row: &Row, column: usize) -> Result<ForkState> {
    serde_json::from_value(row.text(column)?.into())
        .map_err(|error| MetadataError::Corrupt(error.to_string()))
}

/// Returns the objects that the fork still inherits for these keys.
pub(crate) async fn inherited(
    tx: &mut Tx<'_>,
    fork: BucketId,
    keys: &[Vec<u8>],
) -> Result<Vec<Version>> {
    let objects = View::of_cut(tx, fork, PRESENT)
        .await?
        .objects(tx, keys)
        .await?;
    Ok(objects
        .into_values()
        .filter(|it| it.bucket != fork)
        .collect())
}

/// Copies [`inherited`] objects into the fork, keeping their ETag and Last-Modified. Ignores quotas
/// and logs no change.
pub(crate) struct Inherit {
    pub(crate) fork: BucketId,
    /// Sorted by key.
    pub(crate) objects: Vec<Version>,
}

#[boxed]
impl Apply for Inherit {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        // These objects were read in an earlier transaction. Their data still exists if the bucket
        // is still a fork, because the base's cut and its data are kept for as long as the fork
        // inherits from it.
        let fork = buckets::commands::lock_by_id(tx, self.fork).await?;
        let Some(fork) = fork.filter(|it| it.mode.is_fork() && !self.objects.is_empty()) else {
            return Ok(());
        };
        let blobs: Vec<_> = self
            .objects
            .iter()
            .map(|it| locks::share_blobs_of(&it.uid))
            .collect();
        tx.run_sequentially(&blobs).await?;
        let policies = Policies::fetch(tx).await?;
        for object in &self.objects {
            let mut head = write::lock_key(tx, fork.id, &object.key).await?;
            let sql = "INSERT INTO fork_keys (bucket_id, key) VALUES ($1, $2) ON CONFLICT (bucket_id, key) DO NOTHING";
            if tx.execute(sql, values![fork.id.0, &object.key]).await? > 0 {
                head.last_modified_ms = object.last_modified_ms;
                let target = WriteTarget {
                    bucket: &fork,
                    key: &object.key,
                    head,
                };
                insert_inherited(tx, target, object, &policies).await?;
                protection::queue_restored_if_underprotected(tx, &fork, object).await?;
            }
        }
        Ok(())
    }
}

/// Generates a time-ordered uid for an inherited, imported or replicated object version. The UUID's
/// version field is set to `Custom`, which marks an object that need not have a row in the change
/// log.
pub(crate) fn inherited_uid() -> Uuid {
    let ordered = uuid::Builder::from_bytes(Uuid::now_v7().into_bytes());
    ordered.with_version(uuid::Version::Custom).into_uuid()
}

pub(crate) fn is_inherited(uid: &Uuid) -> bool {
    uid.get_version() == Some(uuid::Version::Custom)
}

async fn insert_inherited(
    tx: &mut Tx<'_>,
    target: WriteTarget<'_>,
    object: &Version,
    policies: &Policies,
) -> Result<()> {
    let origin = Origin::default();
    let new = NewVersion::copy(target.bucket, inherited_uid(), object, &origin);
    let candidate = Candidate::new(target.key, &object.attributes, object.size);
    let copy_plan = policies.owed(
        target.bucket,
        &candidate.written_at(object.last_modified_ms),
    );
    let bytes = StoredBytes::Version(object.uid);
    let mut writes = Writes::new();
    writes.extend(slices::copy(&object.uid, &new.uid));
    writes.extend(copy_plan.stored(&bytes, CopyPriority::Older, tx.now_ms()));
    let change = KeyChange::new(tx, target, Kind::Inherit(&new), Disposal::Now)?;
    change.run(tx, writes).await.map(drop)
}

/// Starts to detach or to delete a fork.
pub(crate) async fn end_fork(tx: &mut Tx<'_>, name: String, state: ForkState) -> Result<()> {
    let fork = buckets::commands::lock_exclusive(tx, &name).await?;
    if fork.mode.is_deleting() && state == ForkState::Deleting {
        return Ok(());
    }
    if !fork.mode.is_fork() {
        return Err(MetadataError::conflict(format!(
            "bucket {} is not a fork",
            fork.name
        )));
    }
    if state == ForkState::Detaching {
        let sql = "UPDATE forks SET state = 'detaching' WHERE bucket_id = $1";
        return tx.execute(sql, values![fork.id.0]).await.map(drop);
    }
    histories::end_with_bucket(tx, fork.id).await?;
    tx.execute(
        "UPDATE forks SET objects_done = 0 WHERE bucket_id = $1",
        values![fork.id.0],
    )
    .await?;
    release_base(tx, &fork, BaseMode::DeletingFork).await
}

/// Ends the fork's dependency on its base. The caller holds the fork's lock exclusively.
async fn release_base(tx: &mut Tx<'_>, fork: &Bucket, new_mode: BaseMode) -> Result<()> {
    let state = match new_mode {
        BaseMode::DeletingFork => "deleting",
        _ => "detached",
    };
    base_denies::copy(tx, fork.id).await?;
    let sql =
        "SELECT base_bucket_id FROM forks WHERE bucket_id = $1 AND base_bucket_id IS NOT NULL";
    if let Some(base) = tx.fetch_one(sql, values![fork.id.0]).await? {
        request_review(tx, BucketId(base.signed(0)?)).await?;
    }
    let sql =
        "UPDATE forks SET state = $2, base_bucket_id = NULL, base_cut = NULL WHERE bucket_id = $1";
    tx.execute(sql, values![fork.id.0, state]).await?;
    fork.set_mode(tx, |it| it.base = new_mode).await.map(drop)
}

/// Fails if a fork still inherits an object, and otherwise releases its base. The caller holds the
/// bucket's lock exclusively, has found no versions in it, and is deleting it.
pub(crate) async fn end_with_bucket(tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
    let fork = crate::buckets::queries::of_id(tx, bucket).await?;
    let Some(fork) = fork.filter(|it| it.mode.is_fork()) else {
        return Ok(());
    };
    // The following reads need no database snapshot. The fork is locked, and its base's cut never
    // changes. They could miss an object only if the base is itself a fork that is detached
    // meanwhile, and the base then keeps a copy of that object.
    let (view, mut from) = (View::of_cut(tx, bucket, PRESENT).await?, Some(Vec::new()));
    while let Some(key) = from {
        let (objects, next) = listing::walk(tx, &view, &key, 1).await?;
        if !objects.is_empty() {
            return Err(MetadataError::BucketNotEmpty);
        }
        from = next;
    }
    release_base(tx, &fork, BaseMode::None).await
}

/// The background worker's next step for a fork that is being detached or deleted.
pub(crate) enum ForkStep {
    /// Copies objects into the fork, and continues at the given key.
    Detach(Inherit, Vec<u8>),
    /// Releases the base of a fork that inherits nothing.
    Release(BucketId),
    /// Cleans up after the base was released. Removes the fork's objects if it is being deleted,
    /// and then its `fork_keys`. The last step removes its row in `forks`, and the bucket of a
    /// deleted fork.
    Clean(BucketId, ForkState),
}

/// Plans the next step of a fork that is being detached or deleted.
pub(crate) async fn plan(tx: &mut Tx<'_>, fork: BucketId) -> Result<Option<ForkStep>> {
    let Some(row) = tx
        .fetch_one(
            "SELECT state, from_key FROM forks WHERE bucket_id = $1",
            values![fork.0],
        )
        .await?
    else {
        return Ok(None);
    };
    Ok(match state(&row, 0)? {
        ForkState::Attached => None,
        ForkState::Detaching => {
            let view = View::of_cut(tx, fork, PRESENT).await?;
            let (objects, next) = listing::walk(tx, &view, &row.bytes(1)?, OBJECTS_AT_ONCE).await?;
            // Read the objects again by key. A listing tolerates a damaged row, which must not be
            // copied.
            let keys: Vec<_> = objects
                .into_iter()
                .filter(|it| it.bucket != fork)
                .map(|it| it.key)
                .collect();
            let inherit = Inherit {
                fork,
                objects: inherited(tx, fork, &keys).await?,
            };
            Some(match next.or(keys.last().cloned()) {
                Some(next) => ForkStep::Detach(inherit, next),
                None => ForkStep::Release(fork),
            })
        }
        ended => Some(ForkStep::Clean(fork, ended)),
    })
}

#[boxed]
impl Apply for ForkStep {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        match self {
            Self::Detach(inherit, next) => {
                inherit.apply(tx).await?;
                let sql = "UPDATE forks SET from_key = $2, objects_done = objects_done + $3 \
                           WHERE bucket_id = $1 AND state = 'detaching'";
                tx.execute(sql, values![inherit.fork.0, next, inherit.objects.len()])
                    .await
                    .map(drop)
            }
            Self::Release(fork) => {
                match buckets::commands::lock_exclusive_by_id(tx, *fork).await? {
                    Some(fork) if fork.mode.is_fork() => {
                        release_base(tx, &fork, BaseMode::None).await
                    }
                    _ => Ok(()),
                }
            }
            Self::Clean(fork, state) => clean(tx, *fork, *state).await,
        }
    }
}

/// Deletes one batch of a fork's objects or rows. See [`ForkStep::Clean`].
async fn clean(tx: &mut Tx<'_>, id: BucketId, state: ForkState) -> Result<()> {
    let fork = crate::buckets::queries::of_id(tx, id)
        .await?
        .filter(|_| state == ForkState::Deleting);
    if let Some(fork) = &fork
        && delete_objects(tx, fork).await? > 0
    {
        return Ok(());
    }
    let sql = "DELETE FROM fork_keys WHERE bucket_id = $1 AND key <= (SELECT key FROM \
               (SELECT key FROM fork_keys WHERE bucket_id = $1 ORDER BY key LIMIT 500) AS page ORDER BY key DESC LIMIT 1)";
    if tx.execute(sql, values![id.0]).await? > 0 {
        return Ok(());
    }
    if let Some(fork) = fork
        && buckets::commands::lock_exclusive_by_id(tx, id)
            .await?
            .is_some()
    {
        delete_bucket(tx, &fork.name).await?;
    }
    tx.execute("DELETE FROM forks WHERE bucket_id = $1", values![id.0])
        .await
        .map(drop)
}

/// Deletes the next objects of a fork, and returns how many. A fork has no noncurrent versions, so
/// this empties it.
async fn delete_objects(tx: &mut Tx<'_>, fork: &Bucket) -> Result<usize> {
    let sql = "SELECT key FROM versions WHERE bucket_id = $1 ORDER BY key LIMIT $2";
    let rows = tx.fetch(sql, values![fork.id.0, OBJECTS_AT_ONCE]).await?;
    // The commands below refer to the bucket by name, and another bucket may have that name by now.
    if rows.is_empty() || buckets::commands::lock_by_id(tx, fork.id).await?.is_none() {
        return Ok(0);
    }
    for row in &rows {
        let delete = DeleteObject {
            op: OpId::generate(),
            bucket: fork.name.clone(),
            key: row.bytes(0)?,
            version: VersionSelector::Current,
            condition: WriteCondition::default(),
            bypass: Bypass::No,
            origin: Origin::default(),
        };
        delete.apply(tx).await?;
    }
    let sql = "UPDATE forks SET objects_done = objects_done + $2 WHERE bucket_id = $1";
    tx.execute(sql, values![fork.id.0, rows.len()]).await?;
    Ok(rows.len())
}
