//! Begins multipart uploads, adds parts to them, and aborts them.
//!
//! Parts take the upload's shared lock. Complete and Abort take it exclusively, so exactly one of
//! the two wins and no part is added afterwards. A command that ends an upload also locks the
//! upload's row. The row lock is needed because the uploads of a deleted bucket are ended without
//! taking each upload's lock. That is safe, because they can get no more parts.

use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use uuid::Uuid;

use crate::buckets::quota::{self, Growth};
use crate::buckets::{self, policies};
use crate::command::{CreateUpload, NewBlob, PutPart};
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{
    Attributes, Bucket, BucketId, BucketLock, Encryption, OpId, Part, StoredChecksum, Upload,
    UploadState,
};
use crate::objects::lock_key::BucketRead;
use crate::objects::locks::{self, Lock};
use crate::objects::outcomes::{self, Owner, PublishPlan};
use crate::objects::versions::dating::LifecycleSchedule;
use crate::objects::versions::drop_bytes::SliceRemoval;
use crate::regions::copying;
use crate::regions::copying::table::{CopyPlan, Policies};
use crate::regions::destinations::Candidate;
use crate::sql::{Counts, Reads, Row, Statement, Tx, Writes, values};
use crate::storage_class::{self, is_aws_class};
use crate::uploads::release::{self, KeyOrigin};

/// Begins an upload. The caller supplies the id, so that a retry after a lost reply creates no
/// second upload.
pub(crate) struct BeginUpload {
    pub(crate) id: Uuid,
    pub(crate) create: CreateUpload,
}

#[boxed]
impl Apply for BeginUpload {
    type Outcome = Upload;

    fn stores(&self) -> bool {
        true
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Upload> {
        let create = &self.create;
        let bucket = lock_for_upload(tx, create).await?;
        let created_ms = tx.now_ms();
        let lifecycle = LifecycleSchedule::of(tx, &bucket).await?;
        let attributes = crate::engine::apply::json(&create.attributes)?;
        let checksum = create
            .checksum
            .as_ref()
            .map(crate::engine::apply::json)
            .transpose()?;
        tx.execute(
            "INSERT INTO uploads \
             (upload_id, bucket_id, key, created_ms, state, since_ms, attributes, checksum, \
             lifecycle_due_ms) VALUES ($1, $2, $3, $4, 'open', $4, $5, $6, $7)",
            values![
                &self.id,
                bucket.id.0,
                &create.key,
                created_ms,
                &attributes,
                checksum.as_deref(),
                lifecycle.due_ms_of_upload(&create.key, created_ms)
            ],
        )
        .await?;
        if !create.lock.is_empty() {
            if bucket.object_lock == BucketLock::Off {
                return Err(MetadataError::NoObjectLock);
            }
            let lock = crate::engine::apply::json(&create.lock)?;
            tx.execute(
                "UPDATE uploads SET object_lock = $2 WHERE upload_id = $1",
                values![&self.id, &lock],
            )
            .await?;
        }
        Ok(Upload {
            id: self.id,
            bucket: bucket.id,
            key: create.key.clone(),
            created_ms,
            state: UploadState::Open,
            attributes: create.attributes.clone(),
            checksum: create.checksum.clone(),
            lock: create.lock,
        })
    }
}

/// Locks the bucket and the policy that the storage class names. Parts use that policy until the
/// upload ends.
async fn lock_for_upload(tx: &mut Tx<'_>, create: &CreateUpload) -> Result<Bucket> {
    let class = create.attributes.storage_class.as_deref();
    let Some(policy) = class.map(storage_class::policy_name) else {
        return buckets::commands::lock_shared(tx, &create.bucket).await;
    };
    let mut reads = Reads::new();
    let bucket = BucketRead::add(
        tx.pin,
        &mut reads,
        &create.bucket,
        [Lock::policy(&policy).share()],
    );
    let policy = reads.add(policies::commands::by_name(&policy));
    let mut rows = tx.fetch_batch(&reads).await?;
    let (bucket, policy) = (bucket.read(&mut rows)?, rows.row(policy));
    if policy.is_none() && !class.is_some_and(is_aws_class) {
        return Err(MetadataError::NotFound("policy"));
    }
    Ok(bucket)
}

#[boxed]
impl Apply for PutPart {
    type Outcome = Part;
    const BUFFERS_WRITES: bool = true;

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Part> {
        let locks = outcomes::lock_of(self.blob.as_ref());
        let upload_key = (self.bucket.as_str(), self.key.as_slice(), &self.upload);
        let (upload, _) = open_for_part(tx, upload_key, locks, None).await?;
        let bucket = &upload.bucket;
        copying::table::check_admitted(bucket, self.blob.as_ref())?;
        let part = Part {
            part_number: self.part_number,
            uid: Uuid::now_v7(),
            size: self.blob.as_ref().map_or(0, NewBlob::content_len),
            etag: self.etag.clone(),
            last_modified_ms: tx.now_ms(),
            checksum: self.checksum.clone(),
        };
        let owner = Owner {
            uid: &part.uid,
            part_number: Some(part.part_number),
            len: part.size,
        };
        let publish_plan = PublishPlan::new(tx, &self.op, self.blob.as_ref(), owner)?;
        let early_copies = upload.early_copies(&self.key, part.size);
        let mut writes = Writes::new();
        let publish_checks = publish_plan.add_to(&mut writes);
        if let Some(blob) = &self.blob {
            writes.extend(early_copies.new_blob(blob, tx.now_ms()));
        }
        let mut changed = insert_part(
            tx,
            bucket,
            &self.upload,
            (&part, self.default_checksum.as_ref()),
            0,
            writes,
        )
        .await?;
        publish_checks.check(tx, &mut changed).await?;
        Ok(part)
    }
}

/// An upload that stays open until the transaction ends.
pub(crate) struct LockedUpload {
    pub(crate) bucket: Bucket,
    attributes: Attributes,
    policies: Policies,
}

impl LockedUpload {
    /// Returns the regions that get a part immediately, because they will get the object whatever
    /// its final size.
    pub(crate) fn early_copies(&self, key: &[u8], part_size: u64) -> CopyPlan {
        let object = Candidate::at_every_size_from(key, &self.attributes, part_size);
        self.policies.early_destinations(&self.bucket, &object)
    }
}

/// Locks the bucket and then the upload for a new part, and fails unless the upload is open. The
/// tuple holds the bucket's name, the key and the upload id. Also takes `lock`, then runs `read`
/// and returns its row.
pub(crate) async fn open_for_part<'p>(
    tx: &mut Tx<'_>,
    (bucket, key, upload): (&'p str, &'p [u8], &'p Uuid),
    lock: Option<Statement<'p>>,
    read: Option<Statement<'p>>,
) -> Result<(LockedUpload, Option<Row>)> {
    let mut reads = Reads::new();
    let locks = std::iter::once(locks::share_upload(upload)).chain(lock);
    let bucket_read = BucketRead::add(tx.pin, &mut reads, bucket, locks);
    let state = reads.add(Statement::new(
        "SELECT state, attributes FROM uploads WHERE upload_id = $1 AND key = $2 \
         AND bucket_id = (SELECT bucket_id FROM buckets WHERE name = $3)",
        values![upload, key, bucket],
    ));
    let read = read.map(|read| reads.add(read));
    let policies = Policies::all(tx).map(|read| reads.add(read));
    let mut rows = tx.fetch_batch(&reads).await?;
    let (bucket, state) = (bucket_read.read(&mut rows)?, rows.row(state));
    check_open(state.as_ref())?;
    let upload = LockedUpload {
        bucket,
        attributes: match state.filter(|_| policies.is_some()) {
            Some(row) => row.json(1)?,
            None => Attributes::default(),
        },
        policies: Policies::read(policies.map(|read| rows.take(read)))?,
    };
    Ok((upload, read.and_then(|read| rows.row(read))))
}

/// Inserts a part, or replaces the part with the same number. `other_writes` holds the command's
/// other writes, which are sent in the same batch. Returns their row counts. `counted_bytes` of the
/// part are already included in the bucket's totals.
pub(crate) async fn insert_part(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    upload: &Uuid,
    (part, default_checksum): (&Part, Option<&StoredChecksum>),
    counted_bytes: u64,
    other_writes: Writes<'_>,
) -> Result<Counts> {
    let checksum = part
        .checksum
        .as_ref()
        .map(crate::engine::apply::json)
        .transpose()?;
    let default_checksum = default_checksum
        .map(|it| crate::engine::apply::json(&(&part.etag, it)))
        .transpose()?;
    let growth_over = |replaced_bytes: u64| Growth {
        part_bytes: part.size.cast_signed() - (counted_bytes + replaced_bytes).cast_signed(),
        ..Growth::default()
    };
    let mut writes = other_writes;
    // This waits for any other transaction that is inserting the same part number.
    let insertion = Statement::new(
        "INSERT INTO parts (upload_id, part_number, uid, size, etag, last_modified_ms, checksum, default_checksum, arrived_ms) \
         VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9) ON CONFLICT (upload_id, part_number) DO NOTHING",
        values![
            upload,
            part.part_number,
            &part.uid,
            part.size,
            &part.etag,
            part.last_modified_ms,
            checksum.as_deref(),
            default_checksum.as_deref(),
            tx.pin.arrived_ms()
        ],
    );
    let inserted = writes.expect(insertion, 1..=1);
    // With a quota, the part is counted only after we know whether it replaces another part.
    let is_counted = quota::is_unlimited(bucket);
    let counted = is_counted.then(|| quota::write(bucket, growth_over(0)));
    writes.extend(counted.flatten());
    let mut changed = tx.execute_batch(&writes).await?;
    if changed.take(inserted) == 1 {
        if !is_counted {
            quota::count(tx, bucket, growth_over(0)).await?;
        }
        return Ok(changed);
    }
    let row = tx
        .fetch_one(
            "SELECT uid, size, arrived_ms FROM parts WHERE upload_id = $1 AND part_number = $2 FOR UPDATE",
            values![upload, part.part_number],
        )
        .await?;
    let row = row.ok_or(MetadataError::SourceChanged)?;
    let last_arrived_ms = row.optional_number(2)?;
    if tx.pin.is_overtaken(last_arrived_ms) {
        return Err(MetadataError::Overtaken);
    }
    let (replaced, size) = (row.uuid(0)?, row.number(1)?);
    let growth = if is_counted {
        Growth {
            part_bytes: -size.cast_signed(),
            ..Growth::default()
        }
    } else {
        growth_over(size)
    };
    quota::check(tx, bucket, growth).await?;
    let mut writes = Writes::new();
    let dropped = SliceRemoval::add(&mut writes, &replaced, tx.garbage_not_before_ms());
    writes.push(Statement::new(
        "UPDATE parts SET uid = $3, size = $4, etag = $5, last_modified_ms = $6, checksum = $7, default_checksum = $8, \
         arrived_ms = $9 WHERE upload_id = $1 AND part_number = $2",
        values![
            upload,
            part.part_number,
            &part.uid,
            part.size,
            &part.etag,
            part.last_modified_ms,
            checksum.as_deref(),
            default_checksum.as_deref(),
            last_arrived_ms.max(Some(tx.pin.arrived_ms()))
        ],
    ));
    writes.extend(quota::write(bucket, growth));
    let mut replace_counts = tx.execute_batch(&writes).await?;
    dropped
        .queue_rest(tx, &mut replace_counts, KeyOrigin::OfUpload(upload))
        .await?;
    Ok(changed)
}

/// Enables SSE-S3 for an open upload that has no encryption. The upload can then be completed
/// only from encrypted parts.
///
/// # Errors
/// `NoSuchUpload`.
#[command]
pub async fn encrypt_upload(tx: &mut Tx<'_>, id: Uuid) -> Result<()> {
    let upload = Statement::new(
        "SELECT state, attributes FROM uploads WHERE upload_id = $1 FOR UPDATE",
        values![&id],
    );
    let row = locks::lock_and_fetch(tx, locks::exclusive_upload(&id), upload).await?;
    check_open(row.as_ref())?;
    let mut attributes: Attributes = row.ok_or(MetadataError::NoSuchUpload)?.json(1)?;
    if attributes.encryption.is_none() {
        attributes.encryption = Some(Encryption::ServerKey);
        attributes.may_have_plain_parts = true;
        let attributes = crate::engine::apply::json(&attributes)?;
        let sql = "UPDATE uploads SET attributes = $2 WHERE upload_id = $1";
        tx.execute(sql, values![&id, &attributes]).await?;
    }
    Ok(())
}

/// Aborts an open upload. Its parts become garbage. For a large upload, that happens in later
/// steps (`expire_uploads`).
///
/// # Errors
/// `NoSuchUpload`.
#[command]
pub async fn abort_upload(tx: &mut Tx<'_>, bucket: BucketId, key: &[u8], id: Uuid) -> Result<()> {
    let state = Statement::new(
        "SELECT state FROM uploads WHERE upload_id = $1 AND bucket_id = $2 AND key = $3 \
         FOR UPDATE",
        values![&id, bucket.0, key],
    );
    let row = locks::lock_and_fetch(tx, locks::exclusive_upload(&id), state).await?;
    check_open(row.as_ref())?;
    release::abort(tx, &id).await
}

/// Fails with `NoSuchUpload` unless the row shows an open upload.
pub(crate) fn check_open(row: Option<&Row>) -> Result<()> {
    let state = row.ok_or(MetadataError::NoSuchUpload)?.text(0)?;
    if state == "open" {
        Ok(())
    } else {
        Err(MetadataError::NoSuchUpload)
    }
}
