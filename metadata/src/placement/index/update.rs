//! Updates the placement index for a batch of blobs, taken from the queue first and then from the
//! backfill.
//!
//! A *placement set* is the blobs that have the same layout, drives and missing fragments. The
//! placement index counts and lists the members of each set. Triggers queue each blob that changes.
//! The *backfill* adds the blobs that are older than the index.
//!
//! Queue rows are deleted before the blobs are read. A change that the read misses therefore leaves
//! a new row in the queue.

use std::collections::{BTreeMap, HashMap, HashSet};

use holdfast_metadata_macros::command;
use holdfast_types::BlobId;

use super::bit;
use super::current::{self, CurrentPlacement, Placed};
use crate::error::{MetadataError, Result};
use crate::placement::drive_numbers::NUMBER_LEN;
use crate::placement::placements::numbers;
use crate::placement::{BLOB, blob_list};
use crate::sql::Column::{Bytes, Number, Text};
use crate::sql::{ListSql, Row, Tx, list, values};

/// The `layout` value of the set that collects unreadable placements.
const UNREADABLE: &str = "?";

/// A set's *urgency* is the number of further fragments that its members can lose, and repair takes
/// the lowest first. This value is for sets with too few fragments to rebuild. Only another region
/// can repair them, so they sort last.
const BEYOND_PARITY: i64 = 1000;

/// The properties that all members of a set share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SetKey {
    drives: Vec<u8>,
    damaged: u64,
    layout: String,
    region: String,
}

/// A change to a set's counters. `urgency` and `oldest_ms` apply only if the set is new.
#[derive(Debug, Default)]
struct Delta {
    blobs: i64,
    bytes: i64,
    urgency: Option<i64>,
    oldest_ms: Option<u64>,
}

struct Member {
    blob: BlobId,
    set: SetKey,
    generation: u32,
    bytes: u64,
}

/// Indexes up to `limit` blobs, and returns whether more are pending. `floor` is a lower bound on
/// the change numbers in the queue.
#[command(keeps_settings)]
pub(super) async fn index_blobs(tx: &mut Tx<'_>, limit: usize, floor: u64) -> Result<bool> {
    // Locking this row serializes the updates.
    let sql = "UPDATE placement_index SET updates = updates + 1 RETURNING updates, backfill_after";
    let state = tx.fetch_one(sql, values![]).await?;
    let state = state.ok_or(MetadataError::NotFound("placement index"))?;
    let mut blobs = take_queued(tx, floor, limit).await?;
    let mut has_more = blobs.len() == limit;
    if let (false, Some(after)) = (has_more, state.optional_bytes(1)?) {
        let remaining = limit - blobs.len();
        let backfilled = take_backfill(tx, &after, remaining).await?;
        has_more = backfilled.len() == remaining;
        blobs.extend(backfilled);
    }
    let mut blobs: Vec<BlobId> = blobs.into_iter().flatten().collect();
    blobs.sort_unstable();
    blobs.dedup();
    if !blobs.is_empty() {
        index(tx, &blobs, state.number(0)?).await?;
    }
    Ok(has_more)
}

/// Dequeues up to `limit` blobs. A corrupt id is returned as `None`, so that it can't block the
/// index.
async fn take_queued(tx: &mut Tx<'_>, floor: u64, limit: usize) -> Result<Vec<Option<BlobId>>> {
    let sql = tx.dialect().pick(
        "DELETE FROM changed_blobs WHERE change_number IN \
         (SELECT change_number FROM changed_blobs WHERE change_number >= $2 ORDER BY change_number LIMIT $1) RETURNING blob_id",
        "DELETE FROM changed_blobs WHERE change_number = ANY(ARRAY(\
         SELECT change_number FROM changed_blobs WHERE change_number >= $2 ORDER BY change_number LIMIT $1)) RETURNING blob_id",
    );
    let rows = tx.fetch(sql, values![limit, floor]).await?;
    Ok(rows.iter().map(|row| row.blob(0).ok()).collect())
}

async fn take_backfill(tx: &mut Tx<'_>, after: &[u8], limit: usize) -> Result<Vec<Option<BlobId>>> {
    let sql = "SELECT blob_id FROM placements WHERE blob_id > $1 ORDER BY blob_id LIMIT $2";
    let rows = tx.fetch(sql, values![after, limit]).await?;
    match rows.last().filter(|_| rows.len() == limit) {
        Some(last) => {
            let sql = "UPDATE placement_index SET backfill_after = $1";
            tx.execute(sql, values![&last.bytes(0)?]).await?
        }
        None => {
            let sql = "UPDATE placement_index SET backfill_after = NULL";
            tx.execute(sql, values![]).await?
        }
    };
    Ok(rows.iter().map(|row| row.blob(0).ok()).collect())
}

async fn index(tx: &mut Tx<'_>, blobs: &[BlobId], update: u64) -> Result<()> {
    let mut deltas = remove_members(tx, blobs).await?;
    let mut current = current::of_blobs(tx, blobs).await?;
    reject_unknown_drives(tx, &mut current).await?;
    let members = current.into_iter().map(|it| join(it, &mut deltas));
    let members: Vec<Member> = members.collect();
    if deltas.is_empty() {
        return Ok(());
    }
    let ids = change_sets(tx, &deltas, update).await?;
    insert_members(tx, &members, &ids).await
}

static REMOVE_MEMBERS: ListSql = ListSql::new(
    BLOB,
    "DELETE FROM set_members WHERE blob_id {IN_LIST} RETURNING set_id, bytes",
);

static SELECT_SET_KEYS: ListSql = ListSql::new(
    &[Number("set_id")],
    "SELECT set_id, drives, damaged, layout, region FROM placement_sets WHERE set_id {IN_LIST}",
);

/// Removes the blobs from their sets and returns the resulting counter changes.
async fn remove_members(tx: &mut Tx<'_>, blobs: &[BlobId]) -> Result<BTreeMap<SetKey, Delta>> {
    let (dialect, blobs) = (tx.dialect(), blob_list(blobs)?);
    let mut by_id: HashMap<i64, Delta> = HashMap::new();
    let sql = REMOVE_MEMBERS.text(dialect);
    for row in tx.fetch(sql, values![&blobs]).await? {
        let delta = by_id.entry(row.signed(0)?).or_default();
        delta.blobs -= 1;
        delta.bytes -= row.signed(1)?;
    }
    let mut deltas = BTreeMap::new();
    if !by_id.is_empty() {
        let ids = list(by_id.keys().map(|id| [*id]))?;
        for row in tx
            .fetch(SELECT_SET_KEYS.text(dialect), values![&ids])
            .await?
        {
            let delta = by_id.remove(&row.signed(0)?).unwrap_or_default();
            deltas.insert(read_key(&row)?, delta);
        }
    }
    Ok(deltas)
}

/// Reads a set's key from columns 1 to 4.
fn read_key(row: &Row) -> Result<SetKey> {
    Ok(SetKey {
        drives: row.bytes(1)?,
        damaged: row.number(2)?,
        layout: row.text(3)?,
        region: row.text(4)?,
    })
}

/// Treats a placement with an unknown drive number as unreadable. It is corrupt and may have
/// referred to any drive.
async fn reject_unknown_drives(tx: &mut Tx<'_>, current: &mut [CurrentPlacement]) -> Result<()> {
    let placed = current.iter().filter_map(|it| it.placed.as_ref());
    let drive_numbers = placed.flat_map(|it| numbers(&it.placement.drives));
    let mut unknown: HashSet<u32> = drive_numbers.map(|(_, number)| number).collect();
    unknown.retain(|number| tx.drives().drive(*number).is_err());
    if unknown.is_empty() {
        return Ok(());
    }
    for row in tx
        .fetch("SELECT drive_number FROM drives", values![])
        .await?
    {
        unknown.remove(&row.small::<u32>(0)?);
    }
    for entry in current {
        entry.placed.take_if(|placed| {
            numbers(&placed.placement.drives).any(|(_, number)| unknown.contains(&number))
        });
    }
    Ok(())
}

/// Determines the set to which a placement belongs, and adds the placement to that set's entry in
/// `deltas`.
fn join(current: CurrentPlacement, deltas: &mut BTreeMap<SetKey, Delta>) -> Member {
    let mut member = Member {
        blob: current.blob,
        set: SetKey {
            drives: Vec::new(),
            damaged: 0,
            layout: UNREADABLE.to_owned(),
            region: current.region,
        },
        generation: 0,
        bytes: 0,
    };
    if let Some(placed) = &current.placed {
        let layout = placed.placement.layout;
        (member.set.drives, member.set.damaged) = sorted_drives(placed);
        member.set.layout = layout.to_string();
        member.generation = placed.placement.generation.0;
        member.bytes = layout.fragment_len(placed.len);
    }
    let delta = deltas.entry(member.set.clone()).or_default();
    delta.blobs += 1;
    delta.bytes = delta.bytes.saturating_add_unsigned(member.bytes);
    if let Some(placed) = current.placed.filter(|it| !it.debts.is_empty()) {
        let layout = placed.placement.layout;
        let spares = i64::from(layout.width() - layout.k()) - placed.debts.len() as i64;
        delta.urgency = Some(if spares < 0 { BEYOND_PARITY } else { spares });
        let times = placed.debts.iter().map(|(debt, _)| debt.created_ms);
        delta.oldest_ms = times.chain(delta.oldest_ms).min();
    }
    member
}

/// Returns the sorted, packed drive numbers and a bit mask of the drives with a debt.
fn sorted_drives(placed: &Placed) -> (Vec<u8>, u64) {
    let has_debt = |index| placed.debts.iter().any(|(debt, _)| debt.index == index);
    let drives = numbers(&placed.placement.drives);
    let mut drives: Vec<(u32, bool)> = drives.map(|(at, it)| (it, has_debt(at))).collect();
    drives.sort_unstable();
    let (mut packed, mut damaged) = (Vec::with_capacity(drives.len() * NUMBER_LEN), 0);
    for (at, (number, has_debt)) in drives.into_iter().enumerate() {
        packed.extend_from_slice(&number.to_be_bytes());
        damaged |= if has_debt { bit(at) } else { 0 };
    }
    (packed, damaged)
}

static CHANGE_SETS: ListSql = ListSql::new(
    &[
        Bytes("drives"),
        Number("damaged"),
        Text("layout"),
        Text("region"),
        Number("debts"),
        Number("urgency"),
        Number("blobs"),
        Number("bytes"),
        Number("oldest_ms"),
    ],
    "INSERT INTO placement_sets (drives, damaged, layout, region, debts, urgency, blobs, bytes, \
     oldest_ms, changed_in) SELECT listed.*, $2 FROM listed WHERE true \
     ON CONFLICT (drives, damaged, layout, region) DO UPDATE SET \
     blobs = placement_sets.blobs + excluded.blobs, bytes = placement_sets.bytes + excluded.bytes, \
     oldest_ms = CASE WHEN excluded.oldest_ms BETWEEN 1 AND placement_sets.oldest_ms \
     THEN excluded.oldest_ms ELSE placement_sets.oldest_ms END, changed_in = excluded.changed_in \
     RETURNING set_id, drives, damaged, layout, region, blobs",
);

static DELETE_SETS: ListSql = ListSql::new(
    &[Number("set_id")],
    "DELETE FROM placement_sets WHERE set_id {IN_LIST}",
);

/// Applies the changes, and deletes the sets that they leave empty. Returns the ids of the others.
async fn change_sets(
    tx: &mut Tx<'_>,
    deltas: &BTreeMap<SetKey, Delta>,
    update: u64,
) -> Result<BTreeMap<SetKey, i64>> {
    let changes = list(deltas.iter().map(|(key, delta)| {
        (
            hex::encode(&key.drives),
            key.damaged,
            &key.layout,
            &key.region,
            key.damaged.count_ones(),
            delta.urgency,
            delta.blobs,
            delta.bytes,
            delta.oldest_ms.unwrap_or(0),
        )
    }))?;
    let (dialect, mut ids, mut empty) = (tx.dialect(), BTreeMap::new(), Vec::new());
    let sql = CHANGE_SETS.text(dialect);
    for row in tx.fetch(sql, values![&changes, update]).await? {
        if row.signed(5)? > 0 {
            ids.insert(read_key(&row)?, row.signed(0)?);
        } else {
            empty.push([row.signed(0)?]);
        }
    }
    if !empty.is_empty() {
        let empty = list(empty)?;
        tx.execute(DELETE_SETS.text(dialect), values![&empty])
            .await?;
    }
    Ok(ids)
}

static INSERT_MEMBERS: ListSql = ListSql::new(
    &[
        Bytes("blob_id"),
        Number("set_id"),
        Number("generation"),
        Number("bytes"),
    ],
    "INSERT INTO set_members (blob_id, set_id, generation, bytes) SELECT * FROM listed",
);

async fn insert_members(
    tx: &mut Tx<'_>,
    members: &[Member],
    ids: &BTreeMap<SetKey, i64>,
) -> Result<()> {
    let mut rows = Vec::with_capacity(members.len());
    for member in members {
        let id = ids.get(&member.set);
        let id = id.ok_or(MetadataError::NotFound("placement set"))?;
        let blob = hex::encode(member.blob.as_bytes());
        rows.push((blob, *id, member.generation, member.bytes));
    }
    if !rows.is_empty() {
        let (sql, rows) = (INSERT_MEMBERS.text(tx.dialect()), list(rows)?);
        tx.execute(sql, values![&rows]).await?;
    }
    Ok(())
}
