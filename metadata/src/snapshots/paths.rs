//! The parts of a restore that differ if an S3 request started it.
//!
//! - It covers a *path*: one key, or a folder. It walks the undo log (the saved old states of keys)
//!   by key, so its cost does not depend on the changes in the rest of the bucket.
//! - It may name no past state. It then restores the last object of each deleted key.
//! - It has only its requester's permissions, which are checked when each key is restored.

use std::collections::BTreeMap;
use std::sync::Arc;

use holdfast_identity::Identity;
use holdfast_metadata_macros::query;
use holdfast_model::history::log::is_folder;
use serde::{Deserialize, Serialize};

use super::diff::{self, WrittenKeys};
use super::listing::folders::keys_in_history;
use super::log::last_deletions;
use super::view::{PRESENT, View};
use super::{DiffCursor, DiffEntry, DiffPage, RestoreRequest};
use crate::error::Result;
use crate::identity::BucketContext;
use crate::model::{Bucket, BucketId};
use crate::objects::listing::scan::MAX_PAGE;
use crate::sql::Tx;

/// Number of keys that one step reads while it only counts them.
const COUNTED_AT_ONCE: usize = 5000;

/// The sender of the S3 request that started a restore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// The key that signed the request.
    pub access_key: String,
    /// The bucket's name.
    pub bucket: String,
    /// The request's condition keys, such as `aws:SourceIp`. `None` is an unknown value.
    pub conditions: BTreeMap<String, Option<String>>,
    /// Whether the gateway is compatible with MinIO.
    pub is_like_minio: bool,
}

/// Returns why the requester may not restore a key at the given time, if so.
pub type RestoreCheck =
    fn(&Arc<Identity>, &Arc<BucketContext>, &Requester, u64, &DiffEntry) -> Result<(), String>;

/// Keeps the first `limit` keys, and returns the position of the next one.
pub(super) fn split_page(keys: &mut Vec<Vec<u8>>, limit: usize) -> Option<DiffCursor> {
    let key = keys.get(limit).cloned()?;
    keys.truncate(limit);
    Some(DiffCursor { cut: 0, key })
}

/// Returns up to `limit` keys of the path that may have changed, and the position of the next one.
async fn keys(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    path: &str,
    from: &DiffCursor,
    limit: usize,
) -> Result<(Vec<Vec<u8>>, Option<DiffCursor>)> {
    if !is_folder(path) {
        return Ok((vec![path.into()], None));
    }
    let mut keys =
        keys_in_history(tx, bucket, (path.as_bytes(), &from.key), false, limit + 1).await?;
    let next = split_page(&mut keys, limit);
    Ok((keys, next))
}

/// Like [`diff::count`], for the keys of a path.
pub(super) async fn count(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    path: &str,
    from: &DiffCursor,
) -> Result<(u64, Option<DiffCursor>)> {
    let (keys, next) = keys(tx, bucket, path, from, COUNTED_AT_ONCE).await?;
    Ok((keys.len() as u64, next))
}

/// Like [`diff::written`], for up to `limit` changed keys of a path. With `only_deleted`, these are
/// the keys without an object in the state `until`, each with its last object since the state of
/// `view`.
pub(super) async fn written(
    tx: &mut Tx<'_>,
    view: &View,
    until: u64,
    (path, only_deleted): (&str, bool),
    from: &DiffCursor,
    limit: usize,
) -> Result<WrittenKeys> {
    // Most keys of a folder may be unchanged, so read more keys than fit in the page.
    let (mut keys, mut next) = keys(tx, view.bucket(), path, from, MAX_PAGE.min(5 * limit)).await?;
    let mut after = view.with_cut(until).objects(tx, &keys).await?;
    let mut before = if only_deleted {
        let deleted = Vec::from_iter(keys.iter().filter(|it| !after.contains_key(*it)).cloned());
        after.clear();
        let deletions = last_deletions(tx, view, &deleted, until).await?;
        let objects = deletions.into_values().filter_map(|it| it.object);
        objects.map(|it| (it.key.clone(), it)).collect()
    } else {
        view.objects(tx, &keys).await?
    };
    let is_changed = |key: &Vec<u8>| before.get(key) != after.get(key);
    let mut changed = Vec::from_iter(keys.iter().filter(|it| is_changed(it)).cloned());
    if let Some(earlier) = split_page(&mut changed, limit) {
        keys.retain(|it| *it < earlier.key);
        next = Some(earlier);
    }
    let entry = |key: Vec<u8>| DiffEntry {
        from: before.remove(&key),
        to: after.remove(&key),
        key,
    };
    Ok(WrittenKeys {
        entries: changed.into_iter().map(entry).collect(),
        rows: keys.len() as u64,
        next,
    })
}

/// One page of the keys that the restore of a path would change now, in key order.
///
/// # Errors
/// `History`.
#[query(snapshot)]
pub async fn preview_restore(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    request: &RestoreRequest,
    from: &DiffCursor,
) -> Result<DiffPage> {
    let cut = request.first_cut(tx, bucket).await?;
    let view = View::of_cut(tx, bucket.id, cut).await?;
    let path = (request.prefix.as_str(), request.point.is_none());
    let WrittenKeys {
        mut entries, next, ..
    } = written(tx, &view, PRESENT, path, from, MAX_PAGE).await?;
    entries.retain(|it| it.from.is_some() || !request.keep_new);
    let entries = diff::differing(tx, entries).await?;
    Ok(DiffPage { entries, next })
}
