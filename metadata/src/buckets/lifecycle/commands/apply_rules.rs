//! Applies the lifecycle rules to one version or upload: expires it, adds a delete marker, changes
//! its storage class, or aborts the upload. The lifecycle worker sends these commands for each row
//! whose *due time* (the time of its next check) has come.
//!
//! The bucket and the key are locked as for a client request. Then the command reads the version:
//! its kind, whether and since when it is noncurrent, its tags, and the current rules. The due time
//! only triggers this check and is not trusted for the decision. If the version was deleted in the
//! meantime, its due time was deleted with it. The command is idempotent: after a lost reply, the
//! next attempt sees the result of the first.

use holdfast_macros::boxed;
use uuid::Uuid;

use crate::buckets;
use crate::buckets::lifecycle::{Decision, LifecycleOutcome, LifecycleState, Subject};
use crate::engine::apply::{Apply, SetKey, SetKind};
use crate::error::{MetadataError, Result};
use crate::links::status::is_unsent;
use crate::model::{Attributes, BucketId, Bypass, ChangeEvent, Logged, VersionId, Versioning};
use crate::objects::foreign::Provenance;
use crate::objects::locks;
use crate::objects::lookup::versions;
use crate::objects::versions::dating::{rules_of, set_due_time};
use crate::objects::versions::write::{self, ExistingVersion, NewVersion, WriteTarget};
use crate::objects::versions::{Edit, KeyChange, Kind};
use crate::regions::copying::table::Policies;
use crate::snapshots::forks::is_inherited;
use crate::sql::{Statement, Tx, Writes, values};
use crate::uploads::release;

/// Applies the lifecycle rules to a version.
pub(crate) struct ApplyToVersion {
    pub(crate) bucket: BucketId,
    pub(crate) key: Vec<u8>,
    pub(crate) uid: Uuid,
}

/// The current state of a version.
struct DueVersion {
    existing: ExistingVersion,
    since_ms: Option<u64>,
    attributes: Attributes,
    /// The reason why the version's row cannot be trusted, if there is one.
    corruption: Option<MetadataError>,
}

#[boxed]
impl Apply for ApplyToVersion {
    type Outcome = LifecycleOutcome;

    fn set_key(&self) -> Option<SetKey> {
        Some(SetKey::new(SetKind::Lifecycle, self.bucket, &self.key))
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<LifecycleOutcome> {
        let Some(bucket) = buckets::commands::lock_by_id(tx, self.bucket).await? else {
            return Ok(LifecycleOutcome::Nothing);
        };
        let target = WriteTarget {
            bucket: &bucket,
            key: &self.key,
            head: write::lock_key(tx, bucket.id, &self.key).await?,
        };
        let Some(found) = self.read(tx).await? else {
            return Ok(LifecycleOutcome::Nothing);
        };
        // No rule acts while the bucket is being imported. Clearing the due time is safe then,
        // because the end of the import computes all due times again.
        let Some(rules) = rules_of(tx, &bucket)
            .await?
            .filter(|_| !bucket.mode.is_importing())
        else {
            set_due_time(tx, &self.uid, None).await?;
            return Ok(LifecycleOutcome::Nothing);
        };
        if let Some(corruption) = &found.corruption {
            // The version's age may be as wrong as the rest of its row.
            tracing::error!("lifecycle skipped a version: {corruption}");
            self.try_again_tomorrow(tx).await?;
            return Ok(LifecycleOutcome::Nothing);
        }
        let subject = Subject {
            key: &self.key,
            size: found.existing.size,
            tags: Some(&found.attributes.tags),
            state: self.state(tx, &found).await?,
        };
        let max = rules.keep_newer_counts(&self.key).last().copied();
        let newer = self.newer_noncurrent(tx, &found, max).await?;
        let (day, now_ms, existing) = (tx.rules().day(), tx.trusted_ms(), &found.existing);
        let class = found.attributes.storage_class.as_deref();
        let next_class = rules
            .next_class(&subject, class, newer, day, now_ms)
            .filter(|_| !existing.is_marker);
        let stays_below_marker = existing.is_current && bucket.versioning == Versioning::Enabled;
        let outcome = match rules.decide(&subject, newer, day, now_ms) {
            Decision::NotBefore(due_ms) => {
                set_due_time(tx, &self.uid, Some(due_ms)).await?;
                LifecycleOutcome::Nothing
            }
            Decision::Never => {
                set_due_time(tx, &self.uid, None).await?;
                LifecycleOutcome::Nothing
            }
            // As at AWS, a transition comes before a delete marker. The version stays due, so the
            // marker follows later.
            Decision::Now(_) if stays_below_marker && next_class.is_some() => {
                LifecycleOutcome::Nothing
            }
            Decision::Now(_) => match self.expire_version(tx, target, existing).await {
                Err(MetadataError::Locked) => self.try_again_tomorrow(tx).await?,
                done => return done,
            },
        };
        let Some(class) = next_class else {
            return Ok(outcome);
        };
        let version = versions::of_uid(tx, &self.uid).await?;
        let version = version.ok_or(MetadataError::NoSuchVersion)?;
        let policies = Policies::fetch(tx).await?;
        let edit = Edit::Class(class, &policies);
        KeyChange::apply(tx, target, Kind::Update(&version, edit)).await?;
        Ok(LifecycleOutcome::Transitioned)
    }
}

impl ApplyToVersion {
    async fn read(&self, tx: &mut Tx<'_>) -> Result<Option<DueVersion>> {
        let row = tx
            .fetch_one(
                "SELECT version_id, noncurrent_since_ms FROM versions \
                 WHERE uid = $1 AND bucket_id = $2 AND key = $3",
                values![&self.uid, self.bucket.0, &self.key],
            )
            .await?;
        let Some(row) = row else {
            return Ok(None);
        };
        let version_id = VersionId(row.text(0)?);
        let existing = write::exact(tx, self.bucket, &self.key, &version_id).await?;
        let Some(existing) = existing.filter(|existing| existing.uid == self.uid) else {
            return Ok(None);
        };
        let (attributes, corruption) = match versions::of_uid(tx, &self.uid).await {
            Ok(Some(version)) => (version.attributes, None),
            Ok(None) => return Ok(None),
            Err(corruption @ MetadataError::Corrupt(_)) => {
                (Attributes::default(), Some(corruption))
            }
            Err(error) => return Err(error),
        };
        Ok(Some(DueVersion {
            existing,
            since_ms: row.optional_number(1)?,
            attributes,
            corruption,
        }))
    }

    /// Classifies the version for the rules: current, noncurrent, or a delete marker with or
    /// without older versions.
    async fn state(&self, tx: &mut Tx<'_>, found: &DueVersion) -> Result<LifecycleState> {
        if let Some(since_ms) = found.since_ms {
            return Ok(LifecycleState::Noncurrent { since_ms });
        }
        let written_ms = found.existing.last_modified_ms;
        if !found.existing.is_marker {
            return Ok(LifecycleState::Current { written_ms });
        }
        let newest = tx
            .fetch(
                "SELECT sequence FROM versions WHERE bucket_id = $1 AND key = $2 \
                 ORDER BY sequence DESC LIMIT 2",
                values![self.bucket.0, &self.key],
            )
            .await?;
        Ok(match newest.len() {
            1 => LifecycleState::LoneMarker { written_ms },
            _ => LifecycleState::MarkerOverVersions,
        })
    }

    /// Counts the noncurrent versions that are newer than this one, up to `max`.
    async fn newer_noncurrent(
        &self,
        tx: &mut Tx<'_>,
        found: &DueVersion,
        max: Option<u32>,
    ) -> Result<u32> {
        let (Some(max), Some(_)) = (max, found.since_ms) else {
            return Ok(0);
        };
        let rows = tx
            .fetch(
                "SELECT sequence FROM versions WHERE bucket_id = $1 AND key = $2 \
                 AND sequence > (SELECT sequence FROM versions WHERE uid = $3) \
                 ORDER BY sequence LIMIT $4",
                // One extra row, because the current version may be among the results.
                values![self.bucket.0, &self.key, &self.uid, max + 1],
            )
            .await?;
        Ok(u32::try_from(rows.len()).map_or(max, |found| found.saturating_sub(1)))
    }

    /// Expires a current object, or permanently removes a noncurrent version or a delete marker.
    async fn expire_version(
        &self,
        tx: &mut Tx<'_>,
        target: WriteTarget<'_>,
        existing: &ExistingVersion,
    ) -> Result<LifecycleOutcome> {
        let expires = existing.is_current && !existing.is_marker;
        if expires && target.bucket.versioning != Versioning::Unversioned {
            put_marker(tx, target, existing).await?;
            return Ok(LifecycleOutcome::MarkerPut);
        }
        // As at AWS, a version stays until it is replicated.
        if target.bucket.mode.has_routes && is_unsent(tx, &self.uid).await? {
            return Err(MetadataError::Locked);
        }
        let logged = Logged {
            event: ChangeEvent::ExpireDelete,
            origin: None,
        };
        KeyChange::apply(tx, target, Kind::Remove(existing, Bypass::No, logged)).await?;
        Ok(match (existing.is_current, existing.is_marker) {
            (true, false) => LifecycleOutcome::Expired,
            (true, true) => LifecycleOutcome::MarkerRemoved,
            (false, _) => LifecycleOutcome::NoncurrentRemoved,
        })
    }

    /// Postpones the version until the next midnight. There is nothing to undo, because the check
    /// whether a version may be removed precedes every change.
    async fn try_again_tomorrow(&self, tx: &mut Tx<'_>) -> Result<LifecycleOutcome> {
        let tomorrow = tx.rules().day().midnight_after(tx.trusted_ms(), 0);
        set_due_time(tx, &self.uid, Some(tomorrow)).await?;
        Ok(LifecycleOutcome::Locked)
    }
}

async fn put_marker(
    tx: &mut Tx<'_>,
    target: WriteTarget<'_>,
    current: &ExistingVersion,
) -> Result<()> {
    // Flag the marker as made by lifecycle, which keeps it from being replicated. Do so only if the
    // bucket sends or receives replicas: other buckets may still be served by older releases, which
    // don't know that flag.
    let is_linked = target.bucket.mode.has_routes || is_inherited(&current.uid);
    let attributes = Attributes {
        provenance: is_linked.then_some(Provenance::Lifecycle),
        ..Attributes::default()
    };
    let logged = Logged {
        event: ChangeEvent::ExpireMarker,
        origin: None,
    };
    let marker = NewVersion::marker(target.bucket, &attributes, logged);
    write::replace(tx, target, Some(current), &marker, Writes::new()).await?;
    Ok(())
}

/// Applies the lifecycle rules to a multipart upload.
pub(crate) struct ApplyToUpload {
    pub(crate) bucket: BucketId,
    pub(crate) key: Vec<u8>,
    pub(crate) id: Uuid,
}

#[boxed]
impl Apply for ApplyToUpload {
    type Outcome = LifecycleOutcome;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<LifecycleOutcome> {
        let bucket = buckets::commands::lock_by_id(tx, self.bucket).await?;
        let upload = Statement::new(
            "SELECT state, created_ms FROM uploads \
             WHERE upload_id = $1 AND bucket_id = $2 FOR UPDATE",
            values![&self.id, self.bucket.0],
        );
        let row = locks::lock_and_fetch(tx, locks::exclusive_upload(&self.id), upload).await?;
        let Some(row) = row else {
            return Ok(LifecycleOutcome::Nothing);
        };
        if row.text(0)? != "open" {
            return Ok(LifecycleOutcome::Nothing);
        }
        let Some(bucket) = bucket else {
            // The bucket was deleted and had too many uploads to abort them all at once.
            release::abort(tx, &self.id).await?;
            return Ok(LifecycleOutcome::UploadAborted);
        };
        let rules = rules_of(tx, &bucket).await?;
        let (day, begun_ms) = (tx.rules().day(), row.number(1)?);
        let due_ms = rules
            .as_ref()
            .and_then(|rules| rules.upload_abort_time(&self.key, begun_ms, day))
            .map(|due| due.0);
        if due_ms.is_some_and(|due_ms| due_ms <= tx.trusted_ms()) {
            release::abort(tx, &self.id).await?;
            return Ok(LifecycleOutcome::UploadAborted);
        }
        tx.execute(
            "UPDATE uploads SET lifecycle_due_ms = $2 WHERE upload_id = $1",
            values![&self.id, due_ms],
        )
        .await?;
        Ok(LifecycleOutcome::Nothing)
    }
}
