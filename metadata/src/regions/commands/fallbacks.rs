//! What becomes of replaced versions that were kept for a region: see [`crate::regions::tables::fallbacks`].

use async_trait::async_trait;
use uuid::Uuid;

use crate::commands::open::{BucketRead, Keys, Open, Opened};
use crate::commands::release::Place;
use crate::commands::{Apply, locks};
use crate::error::Result;
use crate::links::mirror;
use crate::model::{BucketId, Origin};
use crate::queries::versions;
use crate::regions::destinations::Candidate;
use crate::regions::tables::copies::{self, Policies};
use crate::regions::tables::fallbacks::{self, can_replace_lost};
use crate::regions::{BytesOf, Turn};
use crate::snapshots::kept;
use crate::sql::{Reads, Statement, Tx, Writes, values};
use crate::versions::drop_bytes;
use crate::versions::slices;
use crate::versions::write::{self, NewVersion};

/// A fallback that is to be looked at.
#[derive(Debug, Clone)]
pub(crate) struct DueFallback {
    pub(crate) uid: Uuid,
    pub(crate) bucket: BucketId,
    pub(crate) key: Vec<u8>,
    pub(crate) replaced_ms: u64,
}

/// Those that are due, the most overdue first.
pub(crate) async fn due(tx: &mut Tx<'_>, floor: u64, limit: usize) -> Result<Vec<DueFallback>> {
    let now_ms = tx.now_ms();
    let rows = tx
        .fetch(
            "SELECT uid, bucket_id, key, replaced_ms FROM fallbacks WHERE due_ms BETWEEN $3 AND $1 \
             ORDER BY due_ms, uid LIMIT $2",
            values![now_ms, limit, floor],
        )
        .await?;
    rows.iter()
        .map(|row| {
            Ok(DueFallback {
                uid: row.uuid(0)?,
                bucket: BucketId(row.signed(1)?),
                key: row.bytes(2)?,
                replaced_ms: row.number(3)?,
            })
        })
        .collect()
}

/// Lets a fallback go that no region needs.
pub(crate) async fn review_fallback(tx: &mut Tx<'_>, due: DueFallback) -> Result<()> {
    let DueFallback {
        uid,
        bucket,
        key,
        replaced_ms,
    } = &due;
    // Whoever replaces the successor decides whether that is kept by where its bytes are now.
    tx.fetch_one(
        "SELECT last_sequence FROM heads WHERE bucket_id = $1 AND key = $2 FOR UPDATE",
        values![bucket.0, key],
    )
    .await?;
    if let Some(need) = fallbacks::need(tx, uid).await? {
        return fallbacks::postpone(tx, uid, need, *replaced_ms).await;
    }
    fallbacks::pass_on_age(tx, uid).await?;
    let is_kept = kept::keep_fallback(tx, uid).await?;
    let gone = tx
        .execute("DELETE FROM fallbacks WHERE uid = $1", values![uid])
        .await?;
    if gone > 0 && !is_kept {
        drop_bytes::drop_or_queue(tx, uid, Place::AtKey(*bucket, key)).await?;
    }
    Ok(())
}

/// Makes the fallback of an object that was lost with a region its current version; whether there was one.
pub(crate) struct FallBack {
    pub(crate) bucket: String,
    pub(crate) key: Vec<u8>,
}

#[async_trait]
impl Apply for FallBack {
    type Outcome = bool;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<bool> {
        let mut reads = Reads::new();
        let bucket = BucketRead::add(tx.pin, &mut reads, &self.bucket, None);
        let key = Open::new(&self.bucket, &self.key, Keys::Known).add_to(tx, &mut reads);
        let fallback = reads.add(self.fallback());
        let mut rows = tx.fetch_batch(&reads).await?;
        let mut opened = Opened::read(&mut rows, bucket, key)?;
        opened.bucket.mode.ignore_history_limit();
        let (Some(found), Some(lost)) = (rows.row(fallback), opened.existing.as_ref()) else {
            return Ok(false);
        };
        if !lost.version_id.is_null() || !copies::has_lost(tx, &lost.uid).await? {
            return Ok(false);
        }
        let found = versions::read(&found)?;
        // Whoever forgets that they are owed, because no version has them, has finished or sees this one.
        tx.fetch_in_turn(&[locks::share_blobs_of(&found.uid)])
            .await?;
        let (bucket, uid) = (&opened.bucket, Uuid::now_v7());
        let origin = Origin::default();
        let new = NewVersion::copy(bucket, uid, &found, &origin);
        let object = Candidate::new(&self.key, &found.attributes, found.size);
        let owed = Policies::fetch(tx).await?.owed(bucket, &object);
        let taken = BytesOf::Version(found.uid);
        let mut writes = Writes::new();
        writes.extend(owed.stored(&taken, Turn::Written, tx.now_ms()));
        writes.extend(match kept::keep_fallback(tx, &found.uid).await? {
            true => slices::copy(&found.uid, &uid),
            false => slices::reassign(&found.uid, &uid),
        });
        writes.push(Statement::new(
            "DELETE FROM fallbacks WHERE uid = $1",
            values![&found.uid],
        ));
        let writing = opened.writing(&self.key)?;
        write::replace(tx, writing, Some(lost), &new, writes).await?;
        mirror::note_restored(tx, bucket, &self.key, &uid).await?;
        Ok(true)
    }
}

impl FallBack {
    /// The fallback as the version that it was.
    fn fallback(&self) -> Statement<'_> {
        Statement::new(
            concat!(
                "SELECT fallbacks.uid, fallbacks.bucket_id, fallbacks.key, fallbacks.sequence, \
                 'null', CAST(0 AS BIGINT), CAST(0 AS BIGINT), fallbacks.size, fallbacks.etag, \
                 fallbacks.last_modified_ms, fallbacks.parts, fallbacks.attributes, \
                 CAST(NULL AS TEXT), CAST(NULL AS BIGINT), CAST(NULL AS BIGINT) \
                 FROM fallbacks JOIN versions ON ",
                can_replace_lost!(),
                " WHERE versions.key = $2 AND versions.bucket_id = \
                 (SELECT bucket_id FROM buckets WHERE name = $1)"
            ),
            values![&self.bucket, &self.key],
        )
    }
}
