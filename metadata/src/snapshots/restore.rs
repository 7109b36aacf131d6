//! Restores a bucket to a *cut*: a numbered past state, such as a snapshot. The job applies the
//! differences between the cut and the present as ordinary copies and deletes.
//!
//! The job first takes the *undo snapshot* of the present state. It then walks the differences
//! between the restored cut and that snapshot. It reads them from the undo log (the saved old
//! states of keys), and they never change. Each step writes some keys and the job's position in one
//! transaction. A key that a client wrote after the undo snapshot is left unchanged.
//!
//! The differences are walked twice. The first walk frees space: it deletes new objects, and
//! restores those that get smaller. The second restores the others. An object that was moved to
//! another key is therefore never counted twice against the bucket's quota.
//!
//! A restore that an S3 request started differs in the ways that `paths.rs` describes.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_macros::boxed;
use holdfast_metadata_macros::{command, query};
use holdfast_model::history::log::Author;
use serde::{Deserialize, Serialize};

use super::cuts::{self, Cut};
use super::histories::request_review;
use super::named::{self, NewSnapshotRow};
use super::take::require_bucket;
use super::view::View;
use super::{
    DiffCursor, DiffEntry, Point, Requester, Restore, RestoreCheck, RestoreRequest, RestoreState,
    SkippedKey, SnapshotName, diff, last_state, paths,
};
use crate::buckets;
use crate::command::{CopyObject, DeleteObject, WriteCondition};
use crate::engine::apply::{Apply, json};
use crate::error::{MetadataError, Result};
use crate::identity::Context;
use crate::identity::access::bucket::check_object_acl;
use crate::identity::access::object_acl::common_access;
use crate::identity::access::object_tags::TagTests;
use crate::model::{
    Attributes, Bucket, BucketId, Bypass, ChangeCause, Encryption, LockState, OpId, Origin,
    Version, VersionSelector,
};
use crate::objects::lookup::versions;
use crate::objects::protection;
use crate::objects::publish::HistoryLimit;
use crate::objects::versions::write;
use crate::sql::{Statement, Tx, values};

/// Number of undo log rows that one step of a restore examines.
const ROWS_AT_ONCE: usize = 50;
/// Number of undo log rows that one step reads while it only counts them.
const COUNTED_AT_ONCE: usize = 20_000;

const MAX_SKIPPED_KEYS: usize = 100;

/// The reason for skipping a key whose object was encrypted since. A restore points the new version
/// at the old bytes and does not rewrite them, so it can't encrypt them.
pub const ENCRYPTED_SINCE: &str = "it was encrypted since, or got another key. Copy it from the snapshot with that \
                                   encryption, or restore with --old-access";

/// The JSON in the column `progress`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Progress {
    #[serde(flatten)]
    restore: Restore,
    principal: Option<String>,
    /// The position in the undo log: first while its rows are counted, and then in each walk.
    after: DiffCursor,
    /// Whether this is the first walk, which frees quota.
    is_deleting: bool,
    /// Whether the first walk also restores the objects that get smaller. False for a restore that
    /// release 0.9.0 began.
    #[serde(default)]
    shrinks_first: bool,
    counted: u64,
    #[serde(default)]
    old_access: bool,
    author: Option<Author>,
    requester: Option<Requester>,
}

/// A row of `restores`.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Job {
    cut: u64,
    undo_cut: u64,
    progress: Progress,
}

impl Job {
    async fn read(tx: &mut Tx<'_>, bucket: BucketId, sql: &'static str) -> Result<Option<Self>> {
        let Some(row) = tx.fetch_one(sql, values![bucket.0]).await? else {
            return Ok(None);
        };
        Ok(Some(Self {
            cut: row.number(0)?,
            undo_cut: row.number(1)?,
            progress: row.json(2)?,
        }))
    }

    async fn save(&self, tx: &mut Tx<'_>, bucket: BucketId) -> Result<()> {
        tx.execute(
            "INSERT INTO restores (bucket_id, cut, undo_cut, is_running, progress) VALUES ($1, $2, $3, $4, $5) \
             ON CONFLICT (bucket_id) DO UPDATE SET cut = $2, undo_cut = $3, is_running = $4, progress = $5",
            values![bucket.0, self.cut, self.undo_cut, self.is_running(), &json(&self.progress)?],
        )
        .await
        .map(drop)
    }

    fn is_running(&self) -> bool {
        self.progress.restore.state == RestoreState::Running
    }

    fn end(&mut self, state: RestoreState, now_ms: u64) {
        (self.progress.restore.state, self.progress.restore.ended_ms) = (state, Some(now_ms));
    }
}

const READ: &str = "SELECT cut, undo_cut, progress FROM restores WHERE bucket_id = $1";
/// Locks the job's row. If the bucket's `HistoryRow` is locked too, it must be locked first.
const LOCK: &str = "SELECT cut, undo_cut, progress FROM restores WHERE bucket_id = $1 FOR UPDATE";

/// The newest restore of a bucket.
#[query(lookup)]
pub async fn newest_restore(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<Restore>> {
    Ok(Job::read(tx, bucket, READ)
        .await?
        .map(|it| it.progress.restore))
}

/// Starts the restore. Returns the cut of its undo snapshot, which is still to be confirmed.
#[boxed]
impl Apply for RestoreRequest {
    type Outcome = (Cut, Restore);
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<(Cut, Restore)> {
        let (bucket, history) = named::lock_bucket(tx, &self.bucket).await?;
        let cut = self.first_cut(tx, &bucket).await?;
        let mut history = history.ok_or(MetadataError::SourceChanged)?;
        require_bucket(tx, bucket.id).await?;
        if Job::read(tx, bucket.id, LOCK)
            .await?
            .is_some_and(|it| it.is_running())
        {
            let message = format!(
                "a restore of bucket {} is running: wait for it or cancel it",
                bucket.name
            );
            return Err(MetadataError::Conflict(message));
        }
        // Only an administrator's undo snapshot may exceed the limit on the number of snapshots.
        if self.requester.is_some() && history.window_cut.is_none() {
            named::check_count(tx, &bucket).await?;
        }
        let (undo, started_ms) = (cuts::insert(tx, &mut history).await?, tx.now_ms());
        // If the bucket has a history window (its recent states are kept for a set time), that
        // keeps the state before the restore and frees it later. A snapshot would stay until
        // someone deletes it, which the sender of an S3 request may not be allowed to do.
        let undo_snapshot = match self.requester.is_some() && history.window_cut.is_some() {
            true => Point::Cut(undo.number).to_string(),
            false => name_undo_cut(tx, undo).await?.into(),
        };
        history.save(tx).await?;
        let restore = Restore {
            point: self
                .point
                .as_ref()
                .map(Point::to_string)
                .unwrap_or_default(),
            prefix: self.prefix.clone(),
            is_s3_request: self.requester.is_some(),
            keep_new: self.keep_new,
            undo_snapshot,
            state: RestoreState::Running,
            started_ms,
            ended_ms: None,
            changes_total: None,
            changes_done: 0,
            restored: 0,
            deleted: 0,
            skipped: 0,
            skipped_keys: Vec::new(),
        };
        let (principal, after) = (self.origin.principal.clone(), DiffCursor::before(cut));
        let progress = Progress {
            restore: restore.clone(),
            principal,
            after,
            is_deleting: self.point.is_some(),
            shrinks_first: true,
            counted: 0,
            old_access: self.old_access,
            author: self.origin.author.as_deref().cloned(),
            requester: self.requester.clone(),
        };
        Job {
            cut,
            undo_cut: undo.number,
            progress,
        }
        .save(tx, bucket.id)
        .await?;
        Ok((undo, restore))
    }
}

impl RestoreRequest {
    /// Returns the cut from which the restore takes its objects.
    pub(super) async fn first_cut(&self, tx: &mut Tx<'_>, bucket: &Bucket) -> Result<u64> {
        match &self.point {
            Some(point) => cuts::resolve(tx, bucket, point).await,
            None => cuts::window_start(tx, bucket).await,
        }
    }
}

/// Names the undo snapshot after the current second, or after the next one whose name is free.
async fn name_undo_cut(tx: &mut Tx<'_>, cut: Cut) -> Result<SnapshotName> {
    let mut at_ms = tx.now_ms();
    loop {
        let name = SnapshotName::timed("undo", at_ms);
        let named = NewSnapshotRow {
            name: &name,
            locked_until_ms: None,
            every_seconds: None,
            regions: &[],
        };
        if named.insert(tx, cut).await? {
            return Ok(name);
        }
        at_ms += 1000;
    }
}

/// Stops a running restore. If `undo_snapshot` is given, it stops only the restore that has it.
///
/// # Errors
/// `NoSuchBucket`, `History`.
#[command(keeps_settings)]
pub async fn cancel_restore(
    tx: &mut Tx<'_>,
    bucket: &str,
    undo_snapshot: Option<String>,
) -> Result<Restore> {
    let (bucket, _) = named::lock_bucket(tx, bucket).await?;
    let job = Job::read(tx, bucket.id, LOCK)
        .await?
        .filter(Job::is_running)
        .filter(|job| {
            undo_snapshot
                .iter()
                .all(|it| *it == job.progress.restore.undo_snapshot)
        });
    let not_running =
        || MetadataError::Conflict(format!("no restore of bucket {} is running", bucket.name));
    let mut job = job.ok_or_else(not_running)?;
    job.end(RestoreState::Cancelled, tx.now_ms());
    job.save(tx, bucket.id).await?;
    request_review(tx, bucket.id).await?;
    Ok(job.progress.restore)
}

/// The next step of a restore, as planned from the job's state `before`.
pub(crate) struct RestoreStep {
    bucket: BucketId,
    before: Job,
    after: Job,
    /// Sorted by key, which is the lock order for every writer of several keys.
    entries: Vec<DiffEntry>,
    /// The keys that the requester may not restore, each with the reason.
    denied: BTreeMap<Vec<u8>, String>,
}

/// Plans the next step. Returns `None` if no restore is running, or its snapshot is not confirmed
/// yet.
pub(crate) async fn plan(tx: &mut Tx<'_>, bucket: BucketId) -> Result<Option<RestoreStep>> {
    let sql = "SELECT cut, undo_cut, progress FROM restores WHERE bucket_id = $1 AND is_running = 1 \
               AND undo_cut <= (SELECT confirmed_cut FROM histories WHERE bucket_id = $1)";
    let Some(before) = Job::read(tx, bucket, sql).await? else {
        return Ok(None);
    };
    let (mut job, mut entries) = (before.clone(), Vec::new());
    let (restore, position) = (&before.progress.restore, &before.progress.after);
    if restore.changes_total.is_none() {
        let (rows, next) = match restore.is_s3_request {
            true => paths::count(tx, bucket, &restore.prefix, position).await?,
            false => diff::count(tx, bucket, position, job.undo_cut, COUNTED_AT_ONCE).await?,
        };
        job.progress.counted += rows;
        job.progress.restore.changes_total = next.is_none().then_some(job.progress.counted);
        job.progress.after = next.unwrap_or(DiffCursor::before(job.cut));
    } else {
        let view = View::of_cut(tx, bucket, job.cut).await?;
        let (prefix, until) = (restore.prefix.as_str(), job.undo_cut);
        let written = if restore.is_s3_request {
            let path = (prefix, restore.point.is_empty());
            paths::written(tx, &view, until, path, position, ROWS_AT_ONCE).await?
        } else {
            diff::written(
                tx,
                &view,
                until,
                prefix.as_bytes(),
                Some(position),
                ROWS_AT_ONCE,
            )
            .await?
        };
        let frees_quota = |it: &DiffEntry| match (&it.from, &it.to) {
            (Some(old), Some(new)) => before.progress.shrinks_first && old.size < new.size,
            (_, new) => new.is_some(),
        };
        let (mut first_walk_entries, second_walk_entries): (Vec<_>, Vec<_>) =
            written.entries.into_iter().partition(frees_quota);
        first_walk_entries.retain(|it| it.from.is_some() || !restore.keep_new);
        let (rows, writes) = match before.progress.is_deleting {
            true => (first_walk_entries.len() as u64, first_walk_entries),
            false => (
                written.rows - first_walk_entries.len() as u64,
                diff::differing(tx, second_walk_entries).await?,
            ),
        };
        entries = writes;
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        job.progress.restore.changes_done += rows;
        match written.next {
            Some(next) => job.progress.after = next,
            None if before.progress.is_deleting => {
                job.progress.is_deleting = false;
                job.progress.after = DiffCursor::before(job.cut);
            }
            None => job.end(RestoreState::Done, tx.now_ms()),
        }
    }
    Ok(Some(RestoreStep {
        bucket,
        before,
        after: job,
        entries,
        denied: BTreeMap::new(),
    }))
}

#[boxed]
impl Apply for RestoreStep {
    type Outcome = ();
    const MAY_CHANGE_SETTINGS: bool = false;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        let Some(bucket) = buckets::commands::lock_by_id(tx, self.bucket).await? else {
            return Ok(());
        };
        if !self.after.is_running() {
            request_review(tx, self.bucket).await?;
        }
        if Job::read(tx, self.bucket, LOCK).await?.as_ref() != Some(&self.before) {
            return Ok(());
        }
        let (mut job, mut restrictions) = (self.after.clone(), Restrictions::default());
        for entry in &self.entries {
            let outcome = self.write(tx, &bucket, entry, &mut restrictions).await?;
            let restore = &mut job.progress.restore;
            match outcome {
                Ok(()) if entry.from.is_some() => restore.restored += 1,
                Ok(()) => restore.deleted += 1,
                Err(reason) => {
                    restore.skipped += 1;
                    restore.skipped_keys.push(SkippedKey {
                        key: String::from_utf8_lossy(&entry.key).into_owned(),
                        reason,
                    });
                    restore.skipped_keys.truncate(MAX_SKIPPED_KEYS);
                }
            }
        }
        job.save(tx, self.bucket).await
    }
}

impl RestoreStep {
    pub(crate) const fn requester(&self) -> Option<&Requester> {
        self.before.progress.requester.as_ref()
    }

    /// Limits the step to the requester's current rights, which `context` has. Ends the restore if
    /// the requester's key no longer works.
    pub(crate) fn authorize(&mut self, context: &Context, check: RestoreCheck, now_ms: u64) {
        let Some(requester) = &self.before.progress.requester else {
            return;
        };
        let (Some(caller), Some(bucket)) = (&context.caller, &context.bucket) else {
            (self.after, self.entries) = (self.before.clone(), Vec::new());
            self.after.end(RestoreState::Cancelled, now_ms);
            let restore = &mut self.after.progress.restore;
            let reason =
                "the key that started the restore was disabled or has expired: start it again";
            let (key, reason) = (restore.prefix.clone(), reason.to_owned());
            restore.skipped += 1;
            return restore.skipped_keys.insert(0, SkippedKey { key, reason });
        };
        for entry in &self.entries {
            if let Err(reason) = check(&caller.identity, bucket, requester, now_ms, entry) {
                self.denied.insert(entry.key.clone(), reason);
            }
        }
    }

    /// Restores one key. The inner error says why the key was skipped.
    async fn write(
        &self,
        tx: &mut Tx<'_>,
        bucket: &Bucket,
        entry: &DiffEntry,
        restrictions: &mut Restrictions,
    ) -> Result<Result<(), String>> {
        if let Some(reason) = self.denied.get(&entry.key) {
            return Ok(Err(reason.clone()));
        }
        write::lock_key(tx, bucket.id, &entry.key).await?;
        let sql = "SELECT 1 FROM history WHERE bucket_id = $1 AND key = $2 AND cut >= $3 ORDER BY key, cut LIMIT 1";
        if tx
            .exists(sql, values![bucket.id.0, &entry.key, self.before.undo_cut])
            .await?
        {
            return Ok(Err("it was written after the restore began".to_owned()));
        }
        let origin = Origin {
            cause: ChangeCause::Restore,
            author: self.before.progress.author.clone().map(Arc::new),
            principal: self.before.progress.principal.clone(),
            ..Origin::default()
        };
        let written = match &entry.from {
            Some(old) => {
                let mut old = old.clone();
                if let Some(later) = self.later_protection(tx, entry).await?
                    && !restrictions.keep(tx, self.bucket, &mut old, &later).await?
                {
                    return Ok(Err(ENCRYPTED_SINCE.to_owned()));
                }
                let read = versions::by_uid(&old.uid);
                restore_version(tx, bucket, &old, read, origin).await
            }
            None => {
                let delete = DeleteObject {
                    op: OpId::generate(),
                    bucket: bucket.name.clone(),
                    key: entry.key.clone(),
                    version: VersionSelector::Current,
                    condition: WriteCondition::default(),
                    bypass: Bypass::No,
                    origin,
                };
                delete.apply(tx).await.map(drop)
            }
        };
        match written {
            // These errors occur before the command has written anything.
            Err(
                refusal @ (MetadataError::Lost
                | MetadataError::OverQuota(_)
                | MetadataError::Locked),
            ) => Ok(Err(refusal.to_string())),
            written => written.map(Ok),
        }
    }

    /// Returns the attributes whose ACL, tags and encryption restrict the restored object. They are
    /// those of the current object or, for a deleted key, of its last object.
    async fn later_protection(
        &self,
        tx: &mut Tx<'_>,
        entry: &DiffEntry,
    ) -> Result<Option<Attributes>> {
        if self.before.progress.old_access {
            return Ok(None);
        }
        if let Some(present) = &entry.to {
            return Ok(Some(present.attributes.clone()));
        }
        last_state::of_deleted(tx, self.bucket, &entry.key, self.before.cut).await
    }
}

/// Applies later access restrictions to the objects that one transaction restores in one bucket.
/// Reads the policies at most once, and only if tags differ.
#[derive(Default)]
pub(super) struct Restrictions(Option<TagTests>);

impl Restrictions {
    /// Narrows the ACL and tags of `old` to the last state of its own version, and to those of
    /// `later`. Returns `false` if restoring it would weaken the encryption.
    pub(super) async fn keep(
        &mut self,
        tx: &mut Tx<'_>,
        bucket: BucketId,
        old: &mut Version,
        later: &Attributes,
    ) -> Result<bool> {
        if let Some(own_last_state) = last_state::of_version(tx, &old.uid).await? {
            self.narrow(tx, bucket, &mut old.attributes, &own_last_state)
                .await?;
        }
        self.narrow(tx, bucket, &mut old.attributes, later).await?;
        Ok(!loses_encryption(&old.attributes, later))
    }

    async fn narrow(
        &mut self,
        tx: &mut Tx<'_>,
        bucket: BucketId,
        old: &mut Attributes,
        later: &Attributes,
    ) -> Result<()> {
        old.access = common_access(old.access.as_ref(), later.access.as_ref());
        if old.tags != later.tags && self.0.is_none() {
            self.0 = Some(TagTests::read(tx, bucket).await?);
        }
        if let Some(tests) = &self.0 {
            old.tags = tests.common(&old.tags, &later.tags);
        }
        Ok(())
    }
}

/// Whether `later` is encrypted, and `earlier` is unencrypted or readable without the key of
/// `later`. An `earlier` object with SSE-C always counts as protected, because two customer keys
/// can't be compared.
pub fn loses_encryption(earlier: &Attributes, later: &Attributes) -> bool {
    match (&earlier.encryption, &later.encryption) {
        (_, None)
        | (Some(_), Some(Encryption::ServerKey))
        | (Some(Encryption::CustomerKey { .. }), _) => false,
        (Some(Encryption::Kms(old)), Some(Encryption::Kms(new))) => {
            old.key_name != new.key_name || old.context != new.context
        }
        _ => true,
    }
}

/// Copies `old` back to its key. `read` selects the row of `old`, unless only history has it. An
/// ACL that the bucket no longer allows is not restored.
pub(super) async fn restore_version(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    old: &Version,
    read: Statement<'_>,
    origin: Origin,
) -> Result<()> {
    let mut attributes = old.attributes.clone();
    if let Some(access) = &old.attributes.access {
        match check_object_acl(tx, bucket.id, &access.acl).await {
            Err(MetadataError::Refused(_)) => attributes.access = None,
            checked => checked?,
        }
    }
    let copy = CopyObject {
        op: OpId::generate(),
        source: old.uid,
        bucket: bucket.name.clone(),
        key: old.key.clone(),
        attributes,
        condition: WriteCondition::default(),
        lock: LockState::default(),
        origin,
    };
    copy.publish(tx, read, HistoryLimit::Ignored).await?;
    protection::queue_restored_if_underprotected(tx, bucket, old).await
}
