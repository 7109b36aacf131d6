//! Tracks the last ACL, tags and encryption of a deleted key, which restrict the object that a
//! restore brings back.
//!
//! The undo log `history` has only the states at *cuts*, the moments that snapshots capture. An ACL
//! that was narrowed between the last cut and the deletion is only in the version's row in
//! `kept_versions`, the table of removed versions. That row is deleted (*released*) unless
//! `history` refers to the version. Its ACL, tags and encryption are then copied to the row of the
//! key's previous kept version, as the JSON member `successor` of its attributes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::kept::UID;
use crate::engine::apply::json;
use crate::error::Result;
use crate::model::{Attributes, BucketId};
use crate::sql::{ListSql, Row, Tx, list, values};

const SUCCESSOR: &str = "successor";

/// The ACL, tags and encryption of the version with this sequence.
#[derive(Serialize, Deserialize)]
struct LastState {
    sequence: u64,
    attributes: Attributes,
}

impl LastState {
    /// Reads the columns `sequence` and `attributes`, starting at column `at`. If the attributes
    /// have a `successor` member, returns that state instead.
    fn read(row: &Row, at: usize) -> Result<Self> {
        let members: Map<String, Value> = row.json(at + 1)?;
        if let Some(successor) = members
            .get(SUCCESSOR)
            .and_then(|it| Self::deserialize(it).ok())
        {
            return Ok(successor);
        }
        let attributes: Attributes = row.json(at + 1)?;
        Ok(Self {
            sequence: row.number(at)?,
            attributes: Attributes {
                access: attributes.access,
                tags: attributes.tags,
                encryption: attributes.encryption,
                ..Attributes::default()
            },
        })
    }
}

/// Returns the ACL, tags and encryption of the key's newest object: a noncurrent version, a removed
/// version, or a version in history from `cut` on.
pub(super) async fn of_deleted(
    tx: &mut Tx<'_>,
    bucket: BucketId,
    key: &[u8],
    cut: u64,
) -> Result<Option<Attributes>> {
    let sql = "SELECT sequence, attributes FROM history WHERE bucket_id = $1 AND key = $2 AND cut >= $3 \
               AND attributes IS NOT NULL ORDER BY key DESC, cut DESC LIMIT 1";
    let mut rows = Vec::from_iter(tx.fetch_one(sql, values![bucket.0, key, cut]).await?);
    for sql in [
        "SELECT sequence, attributes FROM kept_versions WHERE bucket_id = $1 AND key = $2 \
         ORDER BY key, sequence DESC LIMIT 1",
        "SELECT sequence, attributes FROM versions WHERE bucket_id = $1 AND key = $2 AND is_marker = 0 \
         ORDER BY key, sequence DESC LIMIT 1",
    ] {
        rows.extend(tx.fetch_one(sql, values![bucket.0, key]).await?);
    }
    let states = rows.iter().map(|row| LastState::read(row, 0));
    let states = states.collect::<Result<Vec<_>>>()?;
    // If several rows describe the same version, the one from `history` has the oldest state and
    // must lose. It comes first, and `max_by_key` returns the last of equal elements.
    Ok(states
        .into_iter()
        .max_by_key(|it| it.sequence)
        .map(|it| it.attributes))
}

/// Returns the attributes that a version has now, or had at its removal.
pub(super) async fn of_version(tx: &mut Tx<'_>, uid: &Uuid) -> Result<Option<Attributes>> {
    let sql = "SELECT attributes FROM versions WHERE uid = $1 UNION ALL SELECT attributes FROM kept_versions WHERE uid = $1";
    let rows = tx.fetch(sql, values![uid]).await?;
    rows.first().map(|row| row.json(0)).transpose()
}

/// Preserves the last state of the kept versions that the caller is about to release. The caller
/// holds the bucket's history row.
pub(super) async fn copy_to_predecessors(tx: &mut Tx<'_>, released: &[Uuid]) -> Result<()> {
    /// Pairs each released version with its key's previous kept version that history still refers
    /// to.
    static PAIRS: ListSql = ListSql::new(
        UID,
        "SELECT previous.uid, previous.sequence, previous.attributes, released.sequence, released.attributes \
         FROM kept_versions AS released JOIN kept_versions AS previous ON previous.uid = \
         (SELECT kept.uid FROM kept_versions AS kept WHERE kept.bucket_id = released.bucket_id \
         AND kept.key = released.key AND kept.sequence < released.sequence \
         AND (SELECT 1 FROM history WHERE history.uid = kept.uid LIMIT 1) IS NOT NULL \
         ORDER BY kept.key, kept.sequence DESC LIMIT 1) WHERE released.uid {IN_LIST}",
    );
    if released.is_empty() {
        return Ok(());
    }
    let uids = list(released.iter().map(|uid| [hex::encode(uid.as_bytes())]))?;
    let rows = tx.fetch(PAIRS.text(tx.dialect()), values![&uids]).await?;
    let mut newest: BTreeMap<Uuid, (LastState, Option<String>)> = BTreeMap::new();
    for row in &rows {
        // A damaged row must not stop the release of others.
        let (Ok(previous), Ok(later)) = (LastState::read(row, 1), LastState::read(row, 3)) else {
            continue;
        };
        let uid = row.uuid(0)?;
        if later.sequence
            > newest
                .get(&uid)
                .map_or(previous.sequence, |it| it.0.sequence)
        {
            let mut members: Map<String, Value> = row.json(2)?;
            members.insert(SUCCESSOR.to_owned(), serde_json::json!(later));
            let changed = (later.attributes != previous.attributes).then(|| json(&members));
            newest.insert(uid, (later, changed.transpose()?));
        }
    }
    for (uid, (_, changed)) in &newest {
        if let Some(attributes) = changed {
            let sql = "UPDATE kept_versions SET attributes = $2 WHERE uid = $1";
            tx.execute(sql, values![uid, attributes]).await?;
        }
    }
    Ok(())
}
