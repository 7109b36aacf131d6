//! Publishes a version with a given id, ETag and date, either as the newest version of its key or
//! between existing versions.
//!
//! Imports and replication from other buckets write such *foreign* versions. A key's versions are
//! ordered by *sequence* number.

use holdfast_macros::boxed;

use crate::command::Published;
use crate::engine::apply::Apply;
use crate::error::Result;
use crate::model::{Attributes, Bucket, ChangeEvent, CompletedUpload, LockState, OpId, Origin};
use crate::objects::foreign::{Arrival, Foreign, ForeignWrite, Provenance};
use crate::objects::lock_key::{BucketRead, LockKey, LockScope, LockedState};
use crate::objects::outcomes::{self, Owner, PublishPlan};
use crate::objects::publish::published;
use crate::objects::versions::drop_bytes::Disposal;
use crate::objects::versions::write::{self, ExistingVersion, NewVersion, WriteTarget};
use crate::objects::versions::{KeyChange, Kind, Position};
use crate::objects::{heads, locks, object_lock};
use crate::regions::copying::table::Policies;
use crate::regions::destinations::Candidate;
use crate::regions::{CopyPriority, StoredBytes, copying};
use crate::snapshots::forks::inherited_uid;
use crate::sql::{Counts, Reads, Tx, Writes};
use crate::{imports, links};

pub(crate) struct InsertForeign {
    pub(crate) foreign: Foreign,
    pub(crate) write: ForeignWrite,
}

/// The position of the new version among the versions of its key.
pub(crate) enum Slot {
    /// Becomes the current version and gets a row in the change log, like a client's write.
    Logged,
    /// Becomes the current version at this sequence, without a row in the change log.
    Current {
        sequence: u64,
        replaced: Option<ExistingVersion>,
    },
    /// Is inserted as an older version, without a row in the change log. It counts as noncurrent
    /// since `since_ms`, the date of the next newer version.
    Noncurrent { sequence: u64, since_ms: u64 },
}

/// The version's fields that come from the write.
#[derive(Default)]
pub(crate) struct Content {
    pub(crate) size: u64,
    pub(crate) parts: Option<u32>,
    pub(crate) etag: String,
    pub(crate) attributes: Attributes,
    pub(crate) lock: LockState,
}

impl ForeignWrite {
    fn fields(&self) -> (&OpId, &str, &[u8], &Origin, ChangeEvent) {
        match self {
            Self::Put(it) => (&it.op, &it.bucket, &it.key, &it.origin, ChangeEvent::Put),
            Self::Complete(it) => (
                &it.op,
                &it.bucket,
                &it.key,
                &it.origin,
                ChangeEvent::Complete,
            ),
            Self::Marker(it) => (&it.op, &it.bucket, &it.key, &it.origin, ChangeEvent::Marker),
        }
    }

    async fn content(&self, tx: &mut Tx<'_>, bucket: &Bucket) -> Result<Content> {
        match self {
            Self::Put(put) => Ok(Content {
                size: put.size()?,
                parts: None,
                etag: put.etag.clone(),
                attributes: put.attributes.clone(),
                lock: put.lock,
            }),
            Self::Complete(complete) => complete.content(tx, bucket).await,
            Self::Marker(_) => Ok(Content::default()),
        }
    }
}

#[boxed]
impl Apply for InsertForeign {
    type Outcome = Published;
    const MAY_CHANGE_SETTINGS: bool = false;

    fn locked_keys(&self) -> Vec<&[u8]> {
        vec![self.write.fields().2]
    }

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(*self.write.fields().0)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Published> {
        let (foreign, (op, bucket_name, key, origin, event)) = (&self.foreign, self.write.fields());
        let (blob, complete) = match &self.write {
            ForeignWrite::Put(put) => (put.blob.as_ref(), None),
            ForeignWrite::Complete(complete) => (None, Some(complete)),
            ForeignWrite::Marker(_) => (None, None),
        };
        // The other store has already ordered its versions, so the arrival order does not apply.
        tx.pin.write_order = None;
        let mut reads = Reads::new();
        let lock = complete
            .map(|it| locks::exclusive_upload(&it.upload))
            .or(outcomes::lock_of(blob));
        let bucket = BucketRead::add(tx.pin, &mut reads, bucket_name, lock);
        let key_read = LockKey::new(bucket_name, key, LockScope::All).add_to(tx, &mut reads);
        let locked = LockedState::read(&mut tx.fetch_batch(&reads).await?, bucket, key_read)?;
        let (bucket, mut target) = (&locked.bucket, locked.target(key)?);
        copying::table::check_admitted(bucket, blob)?;
        let (uid, is_marker) = (inherited_uid(), event == ChangeEvent::Marker);
        let mut content = self.write.content(tx, bucket).await?;
        content.attributes.has_foreign_etag = !is_marker && content.etag != foreign.etag;
        let slot = match &foreign.arrival {
            Arrival::Import(import_position) => {
                content.attributes.provenance = Some(Provenance::Import);
                let seen = imports::SourceState {
                    etag: foreign.etag.clone(),
                    tags: content.attributes.tags.clone(),
                    lock: import_position.lock,
                };
                imports::seen::refresh(tx, &target, &foreign.version_id, &seen).await?;
                if bucket.mode.is_cache() {
                    imports::caches::record_copy(tx, target, &uid, content.size).await?;
                }
                content.lock =
                    imports::place::defer_compliance(tx, &target, &uid, import_position.lock)
                        .await?;
                imports::place::find_slot(
                    tx,
                    target,
                    &foreign.version_id,
                    import_position,
                    locked.existing.as_ref(),
                )
                .await?
            }
            Arrival::Replica { origin } => {
                let own_origin = links::place::replica_origin(tx, bucket.id).await?;
                // A version that was first written in this bucket and now comes back is not marked
                // as a replica. Later changes to its tags and lock are therefore still replicated.
                content.attributes.provenance =
                    (*origin != own_origin).then(|| Provenance::Replica(origin.as_str().into()));
                if !is_marker {
                    content.lock = object_lock::of_new(bucket, target.head, &content.lock)?;
                }
                links::place::find_slot(tx, target, foreign, origin, &own_origin).await?
            }
        };
        if let (Arrival::Import(import_position), Slot::Current { .. }) = (&foreign.arrival, &slot)
        {
            links::mirror::note_imported(tx, bucket, key, foreign, &content, import_position.lock)
                .await?;
        }
        if foreign.last_modified_ms >= target.head.last_modified_ms {
            tx.execute_statement(&heads::advance_clock(
                bucket.id,
                key,
                foreign.last_modified_ms,
            ))
            .await?;
        }
        target.head.last_modified_ms = foreign.last_modified_ms;

        let policies = Policies::fetch(tx).await?;
        let copy_plan = policies.owed(
            bucket,
            &Candidate::new(key, &content.attributes, content.size),
        );
        let new = NewVersion {
            uid,
            version_id: foreign.version_id.clone(),
            is_marker,
            size: content.size,
            etag: if is_marker { "" } else { &foreign.etag },
            former_part_bytes: complete.map_or(0, |_| content.size),
            parts: content.parts,
            attributes: &content.attributes,
            lock: content.lock,
            has_pending_copies: false,
            logged: origin.logs(event),
        };
        let published = published(bucket, target.head, new.version_id.clone(), new.etag);
        let outcome = crate::engine::apply::json(&CompletedUpload {
            version_id: published.version_id.clone(),
            etag: published.etag.clone(),
            checksum: content.attributes.checksum.clone(),
            group: None,
        })?;
        let publish_plan = PublishPlan::new(
            tx,
            op,
            blob,
            Owner {
                uid: &uid,
                part_number: None,
                len: new.size,
            },
        )?;
        let parts = complete.map(|it| (it, StoredBytes::Upload(it.upload)));
        let mut writes = Writes::new();
        let publish_checks = publish_plan.add_to(&mut writes);
        writes.extend(
            blob.map(|blob| copy_plan.new_blob(blob, tx.now_ms()))
                .unwrap_or_default(),
        );
        if let Some((complete, bytes)) = &parts {
            writes.extend(copy_plan.stored(bytes, CopyPriority::Written, tx.now_ms()));
            writes.extend(complete.hand_over(&uid, &outcome, tx.now_ms()));
        }
        let mut row_counts = slot
            .write_version(tx, target, locked.existing.as_ref(), &new, writes)
            .await?;
        publish_checks.check(tx, &mut row_counts).await?;
        Ok(published)
    }
}

impl Slot {
    /// Writes the new version at this position.
    async fn write_version(
        &self,
        tx: &mut Tx<'_>,
        mut target: WriteTarget<'_>,
        current: Option<&ExistingVersion>,
        new: &NewVersion<'_>,
        other_writes: Writes<'_>,
    ) -> Result<Counts> {
        let (sequence, position) = match self {
            Self::Logged => return write::replace(tx, target, current, new, other_writes).await,
            Self::Current { sequence, replaced } => {
                (*sequence, Position::Current(replaced.as_ref()))
            }
            Self::Noncurrent { sequence, since_ms } => {
                (*sequence, Position::NoncurrentSince(*since_ms))
            }
        };
        target.head.sequence = sequence;
        let change = KeyChange::new(tx, target, Kind::Adopt(new, position), Disposal::Now)?;
        change.run(tx, other_writes).await
    }
}
