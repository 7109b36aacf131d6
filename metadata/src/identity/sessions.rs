//! Temporary credentials: their rows, and their revocation.
//!
//! Gateways cache each caller's rights until `context_generation` changes. No trigger on this table
//! changes it, so creating a session does not empty those caches. A revocation changes it
//! explicitly.
//!
//! Backups and the journal leave the table out: a restore ends all sessions instead of reviving
//! revoked ones. No worker cleans the table. Instead, each insert also removes up to 16 expired
//! rows.

mod methods;
pub(super) mod personal;

use std::collections::BTreeMap;

use holdfast_identity::{AccountId, SessionFacts, SessionOrigin, TokenClaims};
use holdfast_macros::boxed;
use holdfast_metadata_macros::{command, query};
use holdfast_sealing::SessionSalt;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use self::personal::Personal;
use super::keys::key_is_enabled;
use super::writes;
use crate::engine::apply::{Apply, json};
use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::identity::console::credentials;
use crate::sql::{Row, Tx, Value, values};

/// The start of every session's access key, as at AWS. An imported permanent key may have it too.
pub const SESSION_KEY_PREFIX: &str = "ASIA";

/// Maximum number of concurrent sessions of one key, or of one subject of a provider. A training
/// job uses one per process.
pub const MAX_SESSIONS_PER_SOURCE: u64 = 100_000;

/// One set of temporary credentials, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionRecord {
    /// Its access key.
    pub access_key: String,
    /// The account that it acts in.
    pub account: AccountId,
    /// Its ARN when it was created.
    pub arn: String,
    /// Whose rights it has.
    pub rights: SessionRights,
    /// The key or provider that it was obtained with. The session ends with its source.
    pub source: SessionSource,
    /// The session that it was obtained with, if any. It ends with that session too.
    pub parent_session: Option<String>,
    /// When it was created.
    pub created_ms: u64,
    /// When it expires.
    pub expires_ms: u64,
    /// Its claims and tags.
    #[serde(default)]
    pub attributes: SessionAttributes,
    /// Set if it outlasts the console sign-in that created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub personal: Option<Personal>,
}

/// The values of a session that policies can test.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SessionAttributes {
    /// The claims of the source token. `None` without a token, and for sessions from before 0.13.0.
    pub claims: Option<TokenClaims>,
    /// The session's tags, which override the role's tags of the same names.
    pub tags: BTreeMap<String, String>,
    /// The names of the tags that chained sessions inherit.
    pub transitive_tags: Vec<String>,
}

impl SessionRecord {
    /// The session as policies see it.
    pub(super) fn facts(&self) -> SessionFacts {
        let from_source = || match &self.source {
            SessionSource::Key(_) => None,
            SessionSource::WebIdentity {
                provider, subject, ..
            } => {
                let mut claims = TokenClaims::only_subject(self.account, provider, subject);
                // A session that was obtained with another session may have its origin in a
                // provider of another account. So don't attribute its subject to a provider of this
                // account.
                if self.parent_session.is_some() {
                    claims.known.clear();
                }
                Some(claims)
            }
        };
        SessionFacts {
            origin: self.source.origin(),
            issued_ms: self.created_ms,
            claims: self.attributes.claims.clone().or_else(from_source),
        }
    }
}

/// Whose rights a session has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionRights {
    /// The rights of its source key.
    Key,
    /// The rights of its source key that this session policy also allows. The key has no limit of
    /// its own.
    KeyWithin(String),
    /// The rights of a role.
    Role {
        /// The role.
        role_id: String,
        /// Chosen by the client.
        session_name: String,
        /// The session policies as they were when it was created. Without any, it has all rights of
        /// the role.
        policies: Vec<String>,
    },
    /// The rights that its source provider gives to these groups.
    Groups {
        /// The name to display.
        name: String,
        /// The person's groups when they signed in, or when their directory was last checked.
        groups: Vec<String>,
        /// A session policy, which must allow each request too.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        policy: Option<String>,
    },
}

/// The credential with which a session, or the first of a chain of sessions, was obtained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionSource {
    /// A permanent access key.
    Key(String),
    /// A token of an OpenID Connect provider, or a password of a directory.
    WebIdentity {
        /// The provider's id.
        provider_id: String,
        /// The provider's name.
        provider: String,
        /// The claim `sub`.
        subject: String,
    },
}

impl SessionSource {
    /// Converts this to the form that an identity uses.
    pub fn origin(&self) -> SessionOrigin {
        match self.clone() {
            Self::Key(key) => SessionOrigin::Key(key),
            Self::WebIdentity {
                provider, subject, ..
            } => SessionOrigin::WebIdentity { provider, subject },
        }
    }

    /// Returns the value of the column `source`. The two forms can't collide, because no access key
    /// contains a space.
    fn text(&self) -> String {
        match self {
            Self::Key(key) => key.clone(),
            Self::WebIdentity {
                provider_id,
                subject,
                ..
            } => format!("{provider_id} {subject}"),
        }
    }

    fn key(&self) -> Option<&str> {
        match self {
            Self::Key(key) => Some(key),
            Self::WebIdentity { .. } => None,
        }
    }

    fn provider_id(&self) -> Option<&str> {
        match self {
            Self::Key(_) => None,
            Self::WebIdentity { provider_id, .. } => Some(provider_id),
        }
    }
}

/// Selects the sessions of one account that match all given fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionFilter {
    /// The account that they act in.
    pub account: AccountId,
    /// The access key of one session, or the permanent key that they were obtained with.
    pub access_key: Option<String>,
    /// Their role.
    pub role_id: Option<String>,
    /// The claim `sub` that they were obtained with, of any provider.
    pub subject: Option<String>,
}

/// The condition for a [`SessionFilter`] in $1 to $4, and for sessions that have not expired at $5.
/// The sessions of an account include those that its keys obtained in other accounts.
macro_rules! is_selected {
    () => {
        "(owner_id = $1 OR EXISTS (SELECT 1 FROM access_keys WHERE access_key = parent_key \
         AND COALESCE(account_id, '100000000001') = $1)) \
         AND (CAST($2 AS TEXT) IS NULL OR session_key = $2 OR parent_key = $2) \
         AND (CAST($3 AS TEXT) IS NULL OR holder_id = $3) \
         AND (CAST($4 AS TEXT) IS NULL OR source = provider_id || ' ' || $4) AND ends_ms > $5"
    };
}

/// Stores a session. Returns false, without a change, if its source already has
/// [`MAX_SESSIONS_PER_SOURCE`] sessions, or too many personal ones.
pub(crate) struct CreateSession(pub(crate) SessionRecord, pub(crate) SessionSalt);

#[boxed]
impl Apply for CreateSession {
    type Outcome = bool;
    const MAY_CHANGE_SETTINGS: bool = false;

    fn stores(&self) -> bool {
        true
    }

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<bool> {
        let (Self(new, salt), now_ms) = (self, tx.now_ms());
        let source = new.source.text();
        let excess =
            "SELECT 1 FROM iam_sessions WHERE source = $1 AND ends_ms > $2 LIMIT 1 OFFSET $3";
        let excess_values = values![&source, now_ms, MAX_SESSIONS_PER_SOURCE - 1];
        if tx.exists(excess, excess_values).await? {
            return Ok(false);
        }
        if let Some(origin) = &new.personal
            && !personal::has_room(tx, new, origin).await?
        {
            return Ok(false);
        }
        check_parents(tx, new).await?;
        remove_expired(tx).await?;
        let holder_id = match &new.rights {
            SessionRights::Key | SessionRights::KeyWithin(_) => None,
            SessionRights::Role { role_id, .. } => Some(role_id.as_str()),
            SessionRights::Groups { .. } => new.source.provider_id(),
        };
        tx.execute(
            "INSERT INTO iam_sessions (session_key, owner_id, holder_id, provider_id, parent_key, parent_session, source, \
             ends_ms, salt, detail, signed_in_ms, links_of) VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12) \
             ON CONFLICT (session_key) DO NOTHING",
            values![
                &new.access_key,
                &new.account.to_string(),
                holder_id,
                new.source.provider_id(),
                new.source.key(),
                new.parent_session.as_deref(),
                &source,
                new.expires_ms,
                salt.as_str(),
                &json(new)?,
                new.personal.as_ref().map(|it| it.signed_in_ms),
                new.personal.as_ref().and_then(Personal::links_of)
            ],
        )
        .await?;
        Ok(true)
    }
}

/// Checks that the source key and the parent session are still valid. A concurrent revocation of
/// the parent session either comes first and fails this check, or waits and then finds the new row.
/// The key needs no lock, because each request checks it.
async fn check_parents(tx: &mut Tx<'_>, new: &SessionRecord) -> Result<()> {
    let key = concat!(
        "SELECT 1 FROM access_keys WHERE access_key = $1 AND ",
        key_is_enabled!()
    );
    let session = tx.dialect().pick(
        "SELECT 1 FROM iam_sessions WHERE session_key = $1",
        "SELECT 1 FROM iam_sessions WHERE session_key = $1 FOR UPDATE",
    );
    for (sql, id) in [
        (key, new.source.key()),
        (session, new.parent_session.as_deref()),
    ] {
        if id.is_some() && !tx.exists(sql, values![id]).await? {
            return Err(MetadataError::NotFound("access key"));
        }
    }
    Ok(())
}

async fn remove_expired(tx: &mut Tx<'_>) -> Result<()> {
    macro_rules! delete {
        ($locking:literal) => {
            concat!(
                "DELETE FROM iam_sessions WHERE session_key IN (SELECT session_key FROM iam_sessions WHERE ends_ms <= $1 \
                 ORDER BY ends_ms LIMIT 16",
                $locking,
                ")"
            )
        };
    }
    let sql = tx
        .dialect()
        .pick(delete!(""), delete!(" FOR UPDATE SKIP LOCKED"));
    let expired_ms = tx.trusted_ms().min(tx.now_ms());
    tx.execute(sql, values![expired_ms]).await.map(drop)
}

/// Ends the selected sessions and those that were obtained with them, and returns their number.
#[command]
pub async fn revoke_sessions(tx: &mut Tx<'_>, filter: SessionFilter) -> Result<u64> {
    writes::replace_version(tx, None).await?;
    let (account, now_ms) = (filter.account.to_string(), tx.now_ms());
    let selected = values![
        &account,
        filter.access_key.as_deref(),
        filter.role_id.as_deref(),
        filter.subject.as_deref(),
        now_ms
    ];
    let sql = concat!("DELETE FROM iam_sessions WHERE ", is_selected!());
    let ended = delete_with_descendants(tx, sql, selected).await?;
    if ended > 0 {
        replace_generation(tx).await?;
    }
    Ok(ended + credentials::revoke(tx, &filter).await?)
}

/// Makes all gateways drop the rights that they have cached.
pub(super) async fn replace_generation(tx: &mut Tx<'_>) -> Result<()> {
    let sql = "UPDATE meta SET value = $1 WHERE name = 'context_generation'";
    tx.execute(sql, values![&Uuid::new_v4().simple().to_string()])
        .await
        .map(drop)
}

/// Ends the sessions, sign-ins and links of a key that is deleted or disabled, so that they don't
/// become valid again if the key is re-enabled or created again.
pub(super) async fn revoke_for_key(tx: &mut Tx<'_>, access_key: &str) -> Result<()> {
    credentials::revoke_for_key(tx, access_key).await?;
    // This also ends the sessions that were obtained with those sessions, because they have the
    // same `source`.
    let sql = "DELETE FROM iam_sessions WHERE source = $1";
    tx.execute(sql, values![access_key]).await.map(drop)
}

/// Ends the sessions of a role or provider that is deleted.
pub(super) async fn revoke_for_entity(tx: &mut Tx<'_>, id: &str) -> Result<()> {
    let sql = "DELETE FROM iam_sessions WHERE holder_id = $1 OR provider_id = $1";
    delete_with_descendants(tx, sql, values![id])
        .await
        .map(drop)
}

/// Runs a DELETE, then deletes the descendants of the deleted sessions.
async fn delete_with_descendants(
    tx: &mut Tx<'_>,
    delete: &'static str,
    values: &[Value<'_>],
) -> Result<u64> {
    let orphans = "DELETE FROM iam_sessions WHERE parent_session IS NOT NULL AND ends_ms > $1 AND NOT EXISTS \
                   (SELECT 1 FROM iam_sessions AS parent WHERE parent.session_key = iam_sessions.parent_session)";
    let (mut total, mut ended, now_ms) = (0, tx.execute(delete, values).await?, tx.now_ms());
    while ended > 0 {
        total += ended;
        ended = tx.execute(orphans, values![now_ms]).await?;
    }
    Ok(total)
}

/// The session with this access key, even if it has expired.
#[query(lookup)]
pub async fn session(tx: &mut Tx<'_>, access_key: &str) -> Result<Option<SessionRecord>> {
    let sql = "SELECT detail, ends_ms FROM iam_sessions WHERE session_key = $1";
    let row = tx.fetch_one(sql, values![access_key]).await?;
    row.as_ref().map(read).transpose()
}

/// A page of the selected sessions that have not expired, by access key.
#[query]
pub async fn sessions(
    tx: &mut Tx<'_>,
    filter: &SessionFilter,
    after: &str,
    limit: usize,
) -> Result<Vec<SessionRecord>> {
    let limit = limit.min(MAX_ROWS);
    let sql = concat!(
        "SELECT detail, ends_ms FROM iam_sessions WHERE ",
        is_selected!(),
        " AND session_key > $6 ORDER BY session_key LIMIT $7"
    );
    let (account, now_ms) = (filter.account.to_string(), tx.now_ms());
    let selected = values![
        &account,
        filter.access_key.as_deref(),
        filter.role_id.as_deref(),
        filter.subject.as_deref(),
        now_ms,
        after,
        limit
    ];
    let rows = tx.fetch(sql, selected).await?;
    rows.iter().map(read).collect()
}

/// Reads `detail` and `ends_ms`. Only the column has the expiry of a session that was shortened.
pub(super) fn read(row: &Row) -> Result<SessionRecord> {
    let mut record: SessionRecord = row.json(0)?;
    record.expires_ms = row.number(1)?;
    Ok(record)
}
