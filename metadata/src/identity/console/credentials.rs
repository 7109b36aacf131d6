//! The console's sign-ins and links that belong to permanent keys. They are listed and revoked
//! together with sessions.
//!
//! Sign-ins and links of temporary credentials need no handling here. They stop working when those
//! credentials end, and ended credentials never become valid again.

use holdfast_metadata_macros::query;
use serde::Deserialize;

use crate::error::Result;
use crate::handle::MAX_ROWS;
use crate::identity::SessionFilter;
use crate::identity::console::{RecordKind, SESSION_SECONDS, SIGN_IN_LINK_MINUTES};
use crate::identity::keys::key_is_enabled;
use crate::sql::{Row, Tx, values};

/// The kinds of credentials, sorted by name for paging. Revocation deletes them in this order too.
/// Sessions must go before share links, or a session could create a new link in between.
const KINDS: [RecordKind; 3] = [
    RecordKind::Session,
    RecordKind::Share,
    RecordKind::SignInLink,
];

/// A sign-in, share link or sign-in link, without its secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsoleCredential {
    /// `KIND:ID`. An operator can give this name in place of an access key to revoke the
    /// credential. It sorts after the access keys of all temporary credentials, so both can be
    /// paged as one list.
    pub name: String,
    /// Its kind.
    pub kind: RecordKind,
    /// The key whose rights it has.
    pub access_key: String,
    /// The user of that key; `None` for a root key.
    pub user_id: Option<String>,
    /// When it was created.
    pub created_ms: u64,
    /// When it expires.
    pub expires_ms: u64,
}

/// Selects the records of kind $1 in account $2 that are valid at time $4. $3 is an access key, the
/// name of one record, or NULL for all. Until the upgrade from 0.23 is finished, an `owner` can end
/// with a space and a fingerprint of 16 digits.
macro_rules! selected {
    () => {
        concat!(
            "FROM console_records AS r JOIN access_keys AS k ON k.access_key = \
             CASE WHEN r.owner LIKE '% ________________' THEN substr(r.owner, 1, length(r.owner) - 17) ELSE r.owner END \
             WHERE r.kind = $1 AND COALESCE(k.account_id, '100000000001') = $2 \
             AND (CAST($3 AS TEXT) IS NULL OR k.access_key = $3 OR r.kind || ':' || substr(r.id, 1, 32) = $3) \
             AND r.expires_ms > $4 AND (k.expires_ms IS NULL OR k.expires_ms > $4) AND ",
            key_is_enabled!()
        )
    };
}

/// Ends a key's sign-ins, links and folder deletions.
pub(crate) async fn revoke_for_key(tx: &mut Tx<'_>, access_key: &str) -> Result<()> {
    // `owner` is the access key. In rows of older releases, a space and a fingerprint follow it.
    // The range covers both forms, because `!` is the character after the space.
    let sql = "DELETE FROM console_records WHERE kind = $1 AND owner >= $2 AND owner < $3";
    let end = format!("{access_key}!");
    for kind in KINDS.into_iter().chain([RecordKind::Job]) {
        tx.execute(sql, values![kind.as_str(), access_key, &end])
            .await?;
    }
    Ok(())
}

/// Ends the selected sign-ins and links, and returns their number. Also stops the folder deletions
/// of the selected keys.
pub(crate) async fn revoke(tx: &mut Tx<'_>, filter: &SessionFilter) -> Result<u64> {
    if !selects_keys(filter) {
        return Ok(0);
    }
    let sql = concat!(
        "DELETE FROM console_records WHERE kind = $1 AND id IN (SELECT r.id ",
        selected!(),
        ")"
    );
    let (account, now_ms, mut total) = (filter.account.to_string(), tx.now_ms(), 0);
    for kind in KINDS.into_iter().chain([RecordKind::Job]) {
        let ended = tx
            .execute(
                sql,
                values![
                    kind.as_str(),
                    &account,
                    filter.access_key.as_deref(),
                    now_ms
                ],
            )
            .await?;
        if kind != RecordKind::Job {
            total += ended;
        }
    }
    Ok(total)
}

/// A page of the selected sign-ins and links of permanent keys, by name.
#[query]
pub async fn console_credentials(
    tx: &mut Tx<'_>,
    filter: &SessionFilter,
    after: &str,
    limit: usize,
) -> Result<Vec<ConsoleCredential>> {
    let limit = limit.min(MAX_ROWS);
    let sql = concat!(
        "SELECT r.kind || ':' || substr(r.id, 1, 32), k.access_key, k.user_id, r.expires_ms, \
         COALESCE(k.expires_ms, r.expires_ms), r.detail ",
        selected!(),
        " AND r.id > $5 ORDER BY r.id LIMIT $6"
    );
    let (account, now_ms, mut found) = (filter.account.to_string(), tx.now_ms(), Vec::new());
    let (after_kind, after_id) = after.split_once(':').unwrap_or_default();
    for kind in KINDS {
        let remaining = limit - found.len();
        if !selects_keys(filter) || kind.as_str() < after_kind || remaining == 0 {
            continue;
        }
        // The cursor has only the first 32 characters of an id. Appending `~` makes it sort after
        // the whole id.
        let from = if kind.as_str() == after_kind {
            format!("{after_id}~")
        } else {
            String::new()
        };
        let selected = values![
            kind.as_str(),
            &account,
            filter.access_key.as_deref(),
            now_ms,
            &from,
            remaining
        ];
        for row in tx.fetch(sql, selected).await? {
            found.push(read(kind, &row)?);
        }
    }
    Ok(found)
}

const fn selects_keys(filter: &SessionFilter) -> bool {
    filter.role_id.is_none() && filter.subject.is_none()
}

fn read(kind: RecordKind, row: &Row) -> Result<ConsoleCredential> {
    #[derive(Deserialize)]
    struct Share {
        created_ms: u64,
    }
    let expires_ms: u64 = row.number(3)?;
    Ok(ConsoleCredential {
        name: row.text(0)?,
        kind,
        access_key: row.text(1)?,
        user_id: row.optional_text(2)?,
        created_ms: match kind {
            RecordKind::Share => row.json::<Share>(5)?.created_ms,
            RecordKind::SignInLink => expires_ms.saturating_sub(SIGN_IN_LINK_MINUTES * 60_000),
            _ => expires_ms.saturating_sub(u64::from(SESSION_SECONDS) * 1000),
        },
        expires_ms: expires_ms.min(row.number(4)?),
    })
}
