//! Reads the nodes, drives and processes of a cluster with one statement, which every process sends
//! each second.
//!
//! There are many drives, and they rarely change. Their rows are therefore returned only if their
//! digest differs from the reader's.

use crate::cluster::drives::{self, DriveRecord};
use crate::cluster::{ProcessHeartbeat, StorageNode};
use crate::error::Result;
use crate::sql::{Row, Tx, values};

/// The nodes, drives and processes of a cluster at one moment. Empty by default.
#[derive(Debug, Default)]
pub struct Membership {
    /// The storage nodes, in name order.
    pub nodes: Vec<StorageNode>,
    /// The drives in id order, including removed ones.
    pub drives: Vec<DriveRecord>,
    /// The processes that were seen within a day.
    pub processes: Vec<ProcessHeartbeat>,
    drives_digest: Vec<u8>,
}

impl Membership {
    /// Updates the membership with the result of a later [`read`].
    pub(crate) fn update(&mut self, mut newer: Self) {
        if newer.drives_digest == self.drives_digest {
            newer.drives = std::mem::take(&mut self.drives);
        }
        *self = newer;
    }

    fn add(&mut self, row: &Row, now_ms: u64) -> Result<()> {
        match row.str(5)? {
            "drive" => self.drives.push(drives::queries::record(row)?),
            "node" => self.nodes.push(row.json(3)?),
            "process" => self.processes.push(ProcessHeartbeat {
                process: row.json(3)?,
                seen_ms_ago: now_ms.saturating_sub(row.number(2)?),
            }),
            _ => self.drives_digest = row.bytes(0)?,
        }
        Ok(())
    }
}

/// The statement. Each row has the columns of [`drives::queries::record`], followed by its kind:
/// `drive`, `node`, `process` or `digest`.
macro_rules! members {
    ($digest:literal) => {
        concat!(
            "WITH summary AS MATERIALIZED (SELECT ",
            $digest,
            " AS digest) SELECT drive_id, duty, duty_since_ms, detail, COALESCE(class, 'default'), 'drive' \
             FROM drives WHERE (SELECT digest FROM summary) <> $1 \
             UNION ALL SELECT NULL, NULL, NULL, detail, NULL, 'node' FROM nodes \
             UNION ALL SELECT NULL, NULL, seen_ms, detail, NULL, 'process' FROM processes \
             UNION ALL SELECT digest, NULL, NULL, NULL, NULL, 'digest' FROM summary"
        )
    };
}

/// Reads the current membership. The drives are left out if `known` already has the same ones.
pub(crate) async fn read(tx: &mut Tx<'_>, known: &Membership) -> Result<Membership> {
    let sql = tx.dialect().pick(
        members!("randomblob(16)"),
        // The digest covers every column that is returned. SHA-256 of whole rows took four times as
        // long.
        members!(
            "(SELECT numeric_send(COALESCE(SUM(hashtextextended(\
             concat_ws(' ', drive_id, duty, duty_since_ms, class, detail), 0)), 0)) FROM drives)"
        ),
    );
    let mut members = Membership::default();
    let rows = tx.fetch(sql, values![&known.drives_digest]).await?;
    for row in rows {
        members.add(&row, tx.now_ms())?;
    }
    members
        .nodes
        .sort_by(|one, other| one.name.cmp(&other.name));
    members.drives.sort_by_key(|record| record.id);
    Ok(members)
}
