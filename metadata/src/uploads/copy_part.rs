//! CopyPart: creates a part whose slices are ranges of another object's slices.
//!
//! A *slice* is a version's or part's reference to a byte range of a blob. No bytes are copied.
//!
//! The upload is locked in shared mode, as for any other part. The source's row is not locked (see
//! `publish.rs`), but its blobs are. The number of copied slices must equal the number that was
//! found to cover the whole range.

use std::ops::Range;

use holdfast_macros::boxed;
use uuid::Uuid;

use crate::command::CopyPart;
use crate::engine::apply::Apply;
use crate::error::{MetadataError, Result};
use crate::model::{OpId, Part};
use crate::objects::locks;
use crate::objects::outcomes::Recorded;
use crate::objects::publish::count_if_complete;
use crate::objects::versions::slices::{overlap, overlap_len, share_slices};
use crate::placement::reencode::layout_checks::{check_slices, has_class, has_other_policy};
use crate::regions::{CopyPriority, StoredBytes, copying};
use crate::sql::{Statement, Tx, Writes, values};
use crate::uploads::commands::{insert_part, open_for_part};

#[boxed]
impl Apply for CopyPart {
    type Outcome = Part;

    fn stores(&self) -> bool {
        true
    }

    fn op(&self) -> Option<OpId> {
        Some(self.op)
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<Part> {
        let (source, range) = (&self.source, &self.range);
        let upload_key = (self.bucket.as_str(), self.key.as_slice(), &self.upload);
        let (lock, read) = (locks::share_blobs_of(source), live_slices(source, range));
        let (upload, slices) = open_for_part(tx, upload_key, Some(lock), Some(read)).await?;
        if tx.has_regions() {
            let sharing_conflict = copying::table::sharing_conflict(source, &self.bucket);
            if !tx.fetch_statement(&sharing_conflict).await?.is_empty() {
                return Err(MetadataError::SourceChanged);
            }
        }
        let part = Part {
            part_number: self.part_number,
            uid: Uuid::now_v7(),
            size: range.end.saturating_sub(range.start),
            etag: self.etag.clone(),
            last_modified_ms: tx.now_ms(),
            checksum: self.checksum.clone(),
        };
        let slices = match count_if_complete(slices.as_ref(), part.size) {
            Err(MetadataError::SourceChanged) if copying::table::has_lost(tx, source).await? => {
                return Err(MetadataError::Lost);
            }
            slices => slices?,
        };
        let mut writes = Writes::new();
        let recorded = Recorded::add(&mut writes, &self.op, tx.now_ms());
        let mut shared_slices = None;
        if part.size > 0 {
            shared_slices = Some(writes.add(share_slices(source, range, &part)));
            writes.push(check_layouts(source, range, &upload.bucket.policy));
        }
        let mut changed =
            insert_part(tx, &upload.bucket, &self.upload, (&part, None), 0, writes).await?;
        recorded.check(&mut changed)?;
        if shared_slices.is_some_and(|shared_slices| changed.take(shared_slices) != slices) {
            return Err(MetadataError::SourceChanged);
        }
        let early_copies = (
            upload.early_copies(&self.key, part.size),
            StoredBytes::Version(part.uid),
        );
        copying::table::queue_all(tx, &[early_copies], CopyPriority::Older).await?;
        Ok(part)
    }
}

/// Returns the statement that counts the range's slices with live blobs, and their bytes within the
/// range. It yields no row if the source no longer exists. The caller holds the blobs' locks in
/// shared mode.
fn live_slices<'s>(source: &'s Uuid, range: &Range<u64>) -> Statement<'s> {
    Statement::new(
        concat!(
            "SELECT COUNT(*), CAST(COALESCE(SUM(",
            overlap_len!(),
            "), 0) AS BIGINT) FROM slices JOIN blobs ON blobs.blob_id = slices.blob_id \
             WHERE blobs.state = 'live' AND NOT EXISTS (SELECT 1 FROM lost_blobs \
             WHERE lost_blobs.blob_id = slices.blob_id) AND ",
            overlap!(),
            " HAVING EXISTS (SELECT 1 FROM versions WHERE versions.uid = $1 \
             AND versions.is_marker = 0 AND versions.size >= $3) \
             OR EXISTS (SELECT 1 FROM history WHERE history.uid = $1 AND history.size >= $3)"
        ),
        values![source, range.start, range.end],
    )
}

/// Returns the statement that queues the range's blobs for a layout check if the source has a
/// storage class or another policy. The part may then need another layout.
fn check_layouts<'s>(source: &'s Uuid, range: &Range<u64>, policy: &'s str) -> Statement<'s> {
    Statement::new(
        check_slices!(
            overlap!(),
            concat!(
                has_class!("SELECT attributes FROM versions WHERE uid = $1"),
                " OR ",
                has_other_policy!("$4")
            )
        ),
        values![source, range.start, range.end, policy],
    )
}
