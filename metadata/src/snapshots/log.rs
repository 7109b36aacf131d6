//! Reads the history of a file, and the deleted files of a folder, from the undo log (the table
//! `history`). Only rows in the bucket's history window, the recent period whose states are kept,
//! are read.
//!
//! A row has a key's object at a *cut*, a consistent state of the bucket, and the changes of the
//! key until the next cut. An object that was both written and replaced between two cuts has an
//! event, but can't be restored unless it still exists as a noncurrent version. [`last_deletions`]
//! decides who deleted a key and which object comes back, for both a folder's list and its restore.
//!
//! A process of release 0.23.0 records no changes, so a row may lack some or all of them. What
//! happened is therefore derived from the objects, and a write or deletion without a recorded
//! change is listed without an author.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use holdfast_metadata_macros::query;
use holdfast_model::history::log::{Action, Cause, Event, HistoryEntry, HistoryPage};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::histories::HistoryRow;
use super::kept::UID;
use super::listing::folders::{keys_in_history, keys_of_deleted_folders};
use super::undo_log::history_columns;
use super::view::{PRESENT, View};
use super::{DiffCursor, Point, paths};
use crate::error::Result;
use crate::model::{Bucket, ChangeCause, ChangeEvent, Logged, Version, Versioning};
use crate::objects::listing::scan::MAX_PAGE;
use crate::objects::lookup::versions::{self, version_columns};
use crate::sql::{ListSql, Row, Tx, list, values};

/// A change as a row of `history` stores it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RecordedChange {
    #[serde(flatten)]
    event: Event,
    /// The version or delete marker that it created.
    uid: Option<Uuid>,
}

impl RecordedChange {
    pub(crate) fn new(
        time_ms: u64,
        action: Action,
        logged: Option<Logged<'_>>,
        uid: Option<Uuid>,
        size: Option<u64>,
    ) -> Self {
        use ChangeEvent::{ExpireDelete, ExpireMarker, Transition};
        let origin = logged.and_then(|it| it.origin);
        let cause = match (logged.map(|it| it.event), origin.map(|it| it.cause)) {
            (Some(ExpireDelete | ExpireMarker | Transition), _)
            | (_, Some(ChangeCause::Lifecycle)) => Cause::Lifecycle,
            (_, Some(ChangeCause::Copy)) => Cause::Copy,
            (_, Some(ChangeCause::Rename)) => Cause::Rename,
            (_, Some(ChangeCause::Restore)) => Cause::Restore,
            (_, Some(ChangeCause::Replication)) => Cause::Replication,
            (_, Some(ChangeCause::Request | ChangeCause::Form) | None) => Cause::Request,
        };
        let author = origin.and_then(|it| it.author.as_deref().cloned());
        let event = Event {
            time_ms,
            action,
            cause: Some(cause),
            author,
            size,
        };
        Self { event, uid }
    }
}

/// The columns of a [`LogRow`].
macro_rules! log_columns {
    () => {
        concat!(
            history_columns!(),
            ", history.cut, history.changed_ms, history.earlier_count, \
             COALESCE(history.earlier_changes, '') || COALESCE(history.last_change, '')"
        )
    };
}
pub(super) use log_columns;

/// A row of `history`.
pub(super) struct LogRow {
    key: Vec<u8>,
    cut: u64,
    /// The key's object at the cut.
    object: Option<Version>,
    first_change_ms: u64,
    /// The recorded changes, oldest first.
    changes: Vec<RecordedChange>,
    /// Number of changes that the row counts but does not store.
    omitted: u64,
}

impl LogRow {
    pub(super) fn read(row: &Row) -> Result<Self> {
        let changes = serde_json::Deserializer::from_str(row.str(18)?).into_iter();
        // The row's checksum does not cover the changes. If one is damaged, none is trusted.
        let changes: Vec<_> = changes.collect::<Result<_, _>>().unwrap_or_default();
        let count = row.optional_number(17)?.unwrap_or(0) + 1;
        Ok(Self {
            key: row.bytes(2)?,
            cut: row.number(15)?,
            object: row
                .optional_uuid(0)?
                .map(|_| versions::read(row))
                .transpose()?,
            first_change_ms: row.optional_number(16)?.unwrap_or(0),
            omitted: count.saturating_sub(changes.len().max(1) as u64),
            changes,
        })
    }

    /// Returns the recorded change that left the key without an object, given that it has none
    /// after this row. Adding a second delete marker, or removing one, does not count as that
    /// change. A deletion by version id may uncover an older version, so a delete marker that
    /// follows it does count.
    fn recorded_deletion(&self) -> Option<&RecordedChange> {
        use Action::{Changed, Deleted, MarkerDeleted, Written};
        let max_changes = if self.omitted > 0 { 1 } else { usize::MAX };
        let mut found: Option<&RecordedChange> = None;
        for change in self.changes.iter().rev().take(max_changes) {
            match (change.event.action, found.map(|it| it.event.action)) {
                (Written | Changed, _) => break,
                (_, None | Some(MarkerDeleted)) | (Deleted, Some(Deleted)) => found = Some(change),
                _ => break,
            }
        }
        found
    }

    fn unrecorded_deletion(&self) -> Event {
        let time_ms = self
            .changes
            .last()
            .map_or(self.first_change_ms, |it| it.event.time_ms);
        Event {
            time_ms,
            action: Action::Deleted,
            cause: None,
            author: None,
            size: None,
        }
    }
}

/// The change that left a key without an object.
pub(super) struct Deletion {
    event: Event,
    /// The object that a restore brings back, if any is kept.
    pub(super) object: Option<Version>,
    /// A cut that has the object.
    cut: Option<u64>,
}

/// Returns each key's last deletion between the view's cut and the cut `until`. The keys must have
/// no object at `until`. A deletion's object is the version that its delete marker hid, or else the
/// key's last object at a cut.
pub(super) async fn last_deletions(
    tx: &mut Tx<'_>,
    view: &View,
    keys: &[Vec<u8>],
    until: u64,
) -> Result<BTreeMap<Vec<u8>, Deletion>> {
    let (mut deletions, mut markers, mut without_object) =
        (BTreeMap::new(), Vec::new(), Vec::new());
    for row in view.last_rows_that_had_objects(tx, keys, until).await? {
        let change = row.recorded_deletion();
        // If the row has only one change, that change hid the row's own object, so no lookup is
        // needed.
        if row.changes.len() > 1 {
            markers.extend(change.and_then(|it| it.uid));
        }
        let event = change.map_or_else(|| row.unrecorded_deletion(), |it| it.event.clone());
        let (cut, object) = (row.object.is_some().then_some(row.cut), row.object);
        if object.is_none() {
            without_object.push(row.key.clone());
        }
        deletions.insert(row.key, Deletion { event, object, cut });
    }
    for row in view.last_objects(tx, &without_object, until).await? {
        if let Some(deletion) = deletions.get_mut(&row.key) {
            (deletion.object, deletion.cut) = (row.object, Some(row.cut));
        }
    }
    for hidden in hidden_versions(tx, &markers).await? {
        if let Some(deletion) = deletions.get_mut(&hidden.key)
            && deletion
                .object
                .as_ref()
                .is_none_or(|it| it.uid != hidden.uid)
        {
            (deletion.object, deletion.cut) = (Some(hidden), None);
        }
    }
    Ok(deletions)
}

/// Returns the versions that these delete markers made noncurrent. If such a version was deleted
/// since, the older one below it does not count: it may never have been visible in the window.
async fn hidden_versions(tx: &mut Tx<'_>, markers: &[Uuid]) -> Result<Vec<Version>> {
    static HIDDEN: ListSql = ListSql::new(
        UID,
        concat!(
            "SELECT ",
            version_columns!(),
            " FROM (SELECT marker.last_modified_ms AS hidden_ms, (SELECT below.uid FROM versions AS below \
             WHERE below.bucket_id = marker.bucket_id AND below.key = marker.key AND below.sequence < marker.sequence \
             ORDER BY below.key, below.sequence DESC LIMIT 1) AS hidden_uid \
             FROM versions AS marker WHERE marker.uid {IN_LIST}) AS markers CROSS JOIN versions \
             WHERE uid = hidden_uid AND is_marker = 0 AND noncurrent_since_ms >= hidden_ms"
        ),
    );
    if markers.is_empty() {
        return Ok(Vec::new());
    }
    let uids = list(markers.iter().map(|uid| [hex::encode(uid.as_bytes())]))?;
    let rows = tx.fetch(HIDDEN.text(tx.dialect()), values![&uids]).await?;
    rows.iter().map(versions::read).collect()
}

fn entry(key: &[u8], event: Event) -> HistoryEntry {
    HistoryEntry {
        key: String::from_utf8_lossy(key).into_owned(),
        folder: None,
        event,
        point: None,
        version_id: None,
        is_current: false,
        omitted: 0,
    }
}

/// Returns the entry of a version whose creation has no recorded change.
fn creation(version: &Version) -> HistoryEntry {
    let cause = match version.is_expiry() {
        true => Some(Cause::Lifecycle),
        false => version.is_imported().then_some(Cause::Import),
    };
    let (action, size) = match version.is_delete_marker {
        true => (Action::Deleted, None),
        false => (Action::Written, Some(version.size)),
    };
    let time_ms = version.last_modified_ms;
    entry(
        &version.key,
        Event {
            time_ms,
            action,
            cause,
            author: None,
            size,
        },
    )
}

async fn window_cut(tx: &mut Tx<'_>, bucket: &Bucket) -> Result<u64> {
    let history = HistoryRow::read(tx, bucket.id).await?;
    Ok(history.and_then(|it| it.window_cut).unwrap_or(PRESENT))
}

/// Returns the newest 1,000 entries of a key's history. `with_versions` adds the versions and
/// delete markers of a versioned bucket, whatever their age.
#[query(snapshot)]
pub async fn key_history(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    key: &[u8],
    with_versions: bool,
) -> Result<HistoryPage> {
    let sql = concat!(
        "SELECT ",
        log_columns!(),
        " FROM history WHERE bucket_id = $1 AND key = $2 AND cut >= $3 ORDER BY key DESC, cut DESC LIMIT $4"
    );
    let first_cut = window_cut(tx, bucket).await?;
    let rows = tx
        .fetch(sql, values![bucket.id.0, key, first_cut, MAX_PAGE + 1])
        .await?;
    let rows = rows.iter().map(LogRow::read).collect::<Result<Vec<_>>>()?;
    let present = View::at(tx, bucket, None).await?;
    let current = present.objects(tx, &[key.to_vec()]).await?.remove(key);

    let mut objects = BTreeMap::new();
    if let Some(current) = &current {
        objects.insert(
            current.uid,
            HistoryEntry {
                is_current: true,
                ..creation(current)
            },
        );
    }
    for row in &rows {
        if let Some(object) = &row.object {
            let object_entry = objects
                .entry(object.uid)
                .or_insert_with(|| creation(object));
            object_entry
                .point
                .get_or_insert_with(|| Point::Cut(row.cut).to_string());
        }
    }
    let with_versions = with_versions && bucket.versioning != Versioning::Unversioned;
    if with_versions {
        let sql = concat!(
            "SELECT ",
            version_columns!(),
            " FROM versions WHERE bucket_id = $1 AND key = $2 ORDER BY key, sequence DESC LIMIT $3"
        );
        for row in tx
            .fetch(sql, values![bucket.id.0, key, MAX_PAGE + 1])
            .await?
        {
            let version = versions::read_listed(&row)?;
            let object_entry = objects
                .entry(version.uid)
                .or_insert_with(|| creation(&version));
            object_entry.version_id = Some(version.version_id.0);
        }
    }

    let (mut entries, mut exists_after) = (Vec::new(), current.is_some());
    for row in rows {
        // With `with_versions`, the delete marker's entry already shows an unrecorded deletion.
        if !exists_after && !with_versions && row.recorded_deletion().is_none() {
            entries.push(entry(key, row.unrecorded_deletion()));
        }
        exists_after = row.object.is_some();
        let mut omitted = row.omitted;
        for RecordedChange { event, uid } in row.changes.into_iter().rev() {
            let (object, omitted) = (
                uid.and_then(|it| objects.remove(&it)),
                std::mem::take(&mut omitted),
            );
            let object = object.unwrap_or_else(|| entry(key, event.clone()));
            entries.push(HistoryEntry {
                event,
                omitted,
                ..object
            });
        }
    }
    entries.extend(objects.into_values().rev());
    entries.sort_by_key(|it| Reverse(it.event.time_ms));
    let is_truncated = entries.len() > MAX_PAGE;
    entries.truncate(MAX_PAGE);
    Ok(HistoryPage {
        entries,
        is_truncated,
        ..HistoryPage::default()
    })
}

/// Returns the deleted keys below `prefix` whose deletion is in the window, in key order. A page
/// examines up to 1,000 names. With `by_folder`, a subfolder is one entry, if it has no object
/// left. An entry's size is that of the object that a restore brings back, and `None` if none is
/// kept.
#[query(snapshot)]
pub async fn deleted_keys(
    tx: &mut Tx<'_>,
    bucket: &Bucket,
    prefix: &[u8],
    by_folder: bool,
    from: &DiffCursor,
) -> Result<HistoryPage> {
    let first_cut = window_cut(tx, bucket).await?;
    if first_cut == PRESENT {
        return Ok(HistoryPage::default());
    }
    let folder_of = |key: &[u8]| {
        let slash = key[prefix.len()..]
            .iter()
            .position(|it| by_folder && *it == b'/');
        slash.map(|at| key[..=prefix.len() + at].to_vec())
    };
    // A position within a subfolder would reveal a key that the caller may not be allowed to list.
    let entry_of = |key: &[u8]| {
        let folder = key.strip_prefix(prefix).and_then(|_| folder_of(key));
        folder.unwrap_or_else(|| key.to_vec())
    };
    let from = entry_of(&from.key);
    let mut keys = keys_in_history(tx, bucket.id, (prefix, &from), by_folder, MAX_PAGE + 1).await?;
    let next = paths::split_page(&mut keys, MAX_PAGE).map(|mut next| {
        next.key = entry_of(&next.key);
        next.to_string()
    });
    let folders = Vec::from_iter(keys.iter().filter_map(|it| folder_of(it)));
    keys.retain(|it| folder_of(it).is_none());
    keys.extend(keys_of_deleted_folders(tx, bucket.id, &folders, first_cut).await?);
    let present = View::at(tx, bucket, None).await?;
    let existing = present.objects(tx, &keys).await?;
    keys.retain(|it| !existing.contains_key(it));
    let window = present.with_cut(first_cut);
    let mut entries = Vec::new();
    for (key, mut deletion) in last_deletions(tx, &window, &keys, PRESENT).await? {
        deletion.event.size = deletion.object.map(|it| it.size);
        entries.push(HistoryEntry {
            folder: folder_of(&key).map(|it| String::from_utf8_lossy(&it).into_owned()),
            point: deletion.cut.map(|it| Point::Cut(it).to_string()),
            ..entry(&key, deletion.event)
        });
    }
    Ok(HistoryPage {
        entries,
        next,
        ..HistoryPage::default()
    })
}
