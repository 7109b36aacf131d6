//! *Personal* sessions, which outlast the console sign-in that created them: a person's keys, and
//! the session that signs the share links of one sign-in.
//!
//! An OpenID Connect provider confirms a person only at a sign-in. So a personal session ends at most the
//! provider's key lifetime after that sign-in, also if the lifetime is lowered later.

use holdfast_metadata_macros::query;
use serde::{Deserialize, Serialize};

use super::{SessionRecord, SessionSource, read};
use crate::error::{MetadataError, Result};
use crate::identity::OidcProvider;
use crate::sql::{Tx, values};

/// Maximum number of valid personal keys of one subject of a provider.
pub const MAX_PERSONAL_KEYS: usize = 20;

/// Denies a personal session every way to further credentials, whatever its groups may do.
pub(in crate::identity) const ONLY_S3: &str = r#"{"Version": "2012-10-17",
    "Statement": {"Effect": "Deny", "Action": ["iam:*", "sts:*", "admin:*"], "Resource": "*"}}"#;

/// The origin and the purpose of a personal session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Personal {
    /// The access key of the sign-in that created it.
    pub sign_in: String,
    /// The time of that sign-in, in whole seconds.
    pub signed_in_ms: u64,
    /// The description of a personal key. `None` for the session that signs share links.
    pub description: Option<String>,
}

impl Personal {
    /// Returns the value of the column `links_of`.
    pub(super) fn links_of(&self) -> Option<&str> {
        self.description.is_none().then_some(self.sign_in.as_str())
    }
}

/// Returns whether the person may have this further session. Fails with `NotFound` if the sign-in
/// has been revoked, and with `IamConflict` if the key lifetime has been lowered meanwhile.
pub(super) async fn has_room(
    tx: &mut Tx<'_>,
    new: &SessionRecord,
    personal: &Personal,
) -> Result<bool> {
    // Revocations and changes of providers lock this row too. So they either come first and fail
    // the checks below, or wait and then find the new session.
    let lock = tx.dialect().pick(
        "SELECT 1 FROM meta WHERE name = 'iam_version'",
        "SELECT 1 FROM meta WHERE name = 'iam_version' FOR UPDATE",
    );
    tx.exists(lock, values![]).await?;
    let sql = "SELECT iam_entities.detail FROM iam_sessions JOIN iam_entities ON entity_id = provider_id \
               WHERE session_key = $1";
    let row = tx.fetch_one(sql, values![&personal.sign_in]).await?;
    let provider: OidcProvider = row.ok_or(MetadataError::NotFound("access key"))?.json(0)?;
    if new.expires_ms > personal.signed_in_ms + provider.key_lifetime_ms() {
        return Err(MetadataError::IamConflict);
    }
    let existing = personal_sessions(tx, &new.source, personal.links_of()).await?;
    Ok(existing.len() < MAX_PERSONAL_KEYS)
}

/// Shortens the personal sessions that exceed their provider's key lifetime.
pub(in crate::identity) async fn shorten(tx: &mut Tx<'_>, provider: &OidcProvider) -> Result<()> {
    let sql = "UPDATE iam_sessions SET ends_ms = signed_in_ms + $2 \
               WHERE provider_id = $1 AND ends_ms > signed_in_ms + $2";
    let lifetime_ms = provider.key_lifetime_ms();
    tx.execute(sql, values![&provider.id, lifetime_ms])
        .await
        .map(drop)
}

/// A person's valid keys, or with `links_of` the sessions that sign that sign-in's share links.
/// Those that expire first come first.
#[query(lookup)]
pub async fn personal_sessions(
    tx: &mut Tx<'_>,
    source: &SessionSource,
    links_of: Option<&str>,
) -> Result<Vec<SessionRecord>> {
    let sql = "SELECT detail, ends_ms FROM iam_sessions WHERE source = $1 AND ends_ms > $2 \
               AND signed_in_ms IS NOT NULL AND COALESCE(links_of, '') = $3 ORDER BY ends_ms, session_key LIMIT $4";
    let (source, links_of, now_ms) = (source.text(), links_of.unwrap_or_default(), tx.now_ms());
    let selected = values![&source, now_ms, links_of, MAX_PERSONAL_KEYS];
    let rows = tx.fetch(sql, selected).await?;
    rows.iter().map(read).collect()
}
