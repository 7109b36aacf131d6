//! Distinguishes rows that a database has lost from rows that a revocation deleted. A restore needs
//! this when it compares the backup (`old`) with a newer state of the metadata (`new`), because it
//! repeats only the revocations.
//!
//! Holdfast keeps no tombstones for permissions. A row therefore counts as lost only if Holdfast
//! could not have produced the state without it.

use super::state::{
    ATTACHMENTS, AccessState, BUCKETS, CHANGED_TABLES, DOCUMENTS, ENTITIES, INLINE, KEYS, MEMBERS,
    Row, SETTINGS,
};
use crate::identity::keys::fingerprints::RETIRED;
use crate::recovery::image::Cell;

/// Foreign keys: a table, its referencing columns and the referenced table. Holdfast deletes a
/// referenced row only together with the rows that refer to it.
const REFERENCES: [(&str, &[&str], &str); 8] = [
    (KEYS, &["user_id"], ENTITIES),
    (MEMBERS, &["user_id"], ENTITIES),
    (MEMBERS, &["group_id"], ENTITIES),
    (INLINE, &["holder_id"], ENTITIES),
    (ATTACHMENTS, &["holder_id"], ENTITIES),
    (DOCUMENTS, &["policy_id"], ENTITIES),
    (ENTITIES, &["entity_id", "default_version"], DOCUMENTS),
    (SETTINGS, &["bucket_id"], BUCKETS),
];

/// Returns a copy of `new`, with the rows of `old` that `new` has lost added back. Also returns
/// whether a revocation may have changed those rows before the loss.
pub(super) fn with_lost_rows(new: &AccessState, old: &AccessState) -> (AccessState, bool) {
    // Each change of IAM through Holdfast replaces this token. If both states have the same token,
    // nothing was revoked, so every missing IAM row was lost.
    let token = new.meta("iam_version");
    let has_same_iam = !token.is_empty() && token == old.meta("iam_version");
    let is_unchanged = |table| has_same_iam && ![SETTINGS, BUCKETS].contains(&table);
    let mut lost = Vec::new();
    for (table, _) in CHANGED_TABLES {
        if is_unchanged(table) || is_emptied(new, old, table) {
            lost.extend(old.rows(table).keys().map(|key| (table, key.clone())));
        }
    }
    for (table, columns, target) in REFERENCES {
        let key = |row: &Row| Vec::from_iter(columns.iter().map(|it| row.cell(it)));
        lost.extend(new.rows(table).values().map(|row| (target, key(row))));
    }
    let (mut state, mut may_hide_revocations) = (new.clone(), false);
    for (table, key) in lost {
        if let Some(row) = old.rows(table).get(&key).filter(|it| !it.is_root_key())
            && !new.rows(table).contains_key(&key)
        {
            may_hide_revocations |= !is_unchanged(table);
            state.rows_mut(table).insert(key, row.clone());
        }
    }
    for (arn, id) in &old.policies {
        state.policies.entry(arn.clone()).or_insert(id.clone());
    }
    (state, may_hide_revocations)
}

/// Whether the table was dropped, or has lost all its rows at once.
fn is_emptied(new: &AccessState, old: &AccessState, table: &str) -> bool {
    let survives =
        |(key, row): (&Vec<Cell>, &Row)| !row.is_root_key() && new.rows(table).contains_key(key);
    let has_loss = new.was_truncated_since(old) || table == KEYS && has_lost_root_key(new, old);
    !new.has_table(table) || has_loss && !old.rows(table).iter().any(survives)
}

/// Whether the root key's row was lost. Holdfast deletes that row only when it retires the key, and
/// recreates a lost one at the next start.
fn has_lost_root_key(new: &AccessState, old: &AccessState) -> bool {
    let created = |state: &AccessState| {
        let root = state.rows(KEYS).values().find(|it| it.is_root_key());
        root.map(|it| it.number("created_ms"))
    };
    let is_retired = new.setting(RETIRED) != old.setting(RETIRED);
    created(new) != created(old)
        && (created(new).is_none() || !is_retired)
        && created(old).is_some()
}
