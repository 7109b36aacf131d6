//! Brings the sessions of a directory's people up to date with the directory.
//!
//! Each session has a digest of its person among its claims, so the database finds the outdated
//! ones. A session that copies an outdated one during an update has the old digest too, and is
//! found by the next update.

use std::collections::BTreeMap;

use holdfast_identity::TokenClaims;
use holdfast_metadata_macros::{command, query};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use crate::engine::apply;
use crate::error::Result;
use crate::identity::{OidcProvider, SessionRecord, SessionRights, sessions, writes};
use crate::sql::{Tx, values};

const SESSIONS_PER_UPDATE: usize = 500;

/// A person as the directory describes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryPerson {
    /// The id of their entry, which is the subject of their sessions.
    pub id: String,
    /// The name with which they sign in.
    pub name: String,
    /// The DN of their entry.
    pub dn: String,
    /// The DN of each of their groups, by its id.
    pub groups: BTreeMap<String, String>,
}

impl DirectoryPerson {
    /// Returns the ids that can give the person policies: their own, and those of their groups.
    pub fn group_ids(&self) -> Vec<String> {
        std::iter::once(&self.id)
            .chain(self.groups.keys())
            .cloned()
            .collect()
    }

    /// Returns whether `provider` gives the person a policy.
    pub fn has_policies(&self, provider: &OidcProvider) -> bool {
        let mapped = &provider.settings.groups;
        self.group_ids().iter().any(|it| mapped.contains_key(it))
    }

    /// Returns the values of the condition keys `ldap:NAME`. Except for `sub`, MinIO has the same.
    pub fn claims(&self, provider: &OidcProvider) -> TokenClaims {
        let known = [
            ("sub", json!(self.id)),
            ("username", json!(self.name)),
            ("user", json!(self.dn)),
            ("groups", json!(Vec::from_iter(self.groups.values()))),
            ("digest", self.digest()),
        ];
        TokenClaims {
            account: provider.account,
            provider: provider.name.clone(),
            known: Map::from_iter(known.map(|(name, value)| (name.to_owned(), value))),
            unknown: Vec::new(),
            is_partial: false,
        }
    }

    /// Returns a list of two hashes: of the groups' ids, and of all names. A person can't imitate a
    /// list with a session tag.
    fn digest(&self) -> Value {
        let hash = |it: Value| hex::encode(&Sha256::digest(it.to_string())[..16]);
        let names = json!([self.name, self.dn, self.groups]);
        Value::from(vec![hash(json!(self.group_ids())), hash(names)])
    }
}

fn groups_hash(claims: &TokenClaims) -> Option<&Value> {
    claims.known.get("digest")?.get(0)
}

/// Returns the subjects that have a session of this provider.
#[query]
pub async fn signed_in_subjects(tx: &mut Tx<'_>, provider_id: &str) -> Result<Vec<String>> {
    let sql = "SELECT DISTINCT source FROM iam_sessions WHERE source > $1 AND source < $2 AND ends_ms > $3";
    // A source is the provider's id, a space and the subject. `!` is the character after the space.
    let (start, end) = (format!("{provider_id} "), format!("{provider_id}!"));
    let now_ms = tx.now_ms();
    let rows = tx.fetch(sql, values![&start, &end, now_ms]).await?;
    rows.iter()
        .map(|row| Ok(row.text(0)?.split_off(start.len())))
        .collect()
}

/// Returns some of the sessions that describe this person differently.
#[query]
pub async fn outdated_sessions(
    tx: &mut Tx<'_>,
    provider_id: &str,
    person: &DirectoryPerson,
) -> Result<Vec<SessionRecord>> {
    let sql = "SELECT detail, ends_ms FROM iam_sessions WHERE source = $1 AND ends_ms > $2 AND detail NOT LIKE $3 LIMIT $4";
    let (source, now_ms) = (format!("{provider_id} {}", person.id), tx.now_ms());
    let current = format!("%\"digest\":{}%", person.digest());
    let selected = values![&source, now_ms, &current, SESSIONS_PER_UPDATE];
    let rows = tx.fetch(sql, selected).await?;
    rows.iter().map(sessions::read).collect()
}

/// Gives some outdated sessions the person's current name and groups. If the groups have changed,
/// a role's session ends instead, because a former group may have allowed it.
#[command]
pub async fn update_person_sessions(
    tx: &mut Tx<'_>,
    provider: &OidcProvider,
    person: &DirectoryPerson,
) -> Result<()> {
    writes::replace_version(tx, None).await?;
    let claims = person.claims(provider);
    for mut session in outdated_sessions(tx, &provider.id, person).await? {
        let old = session.attributes.claims.replace(claims.clone());
        if let SessionRights::Groups { name, groups, .. } = &mut session.rights {
            *name = format!("{:.64}", person.name);
            *groups = person.group_ids();
        } else if old.as_ref().and_then(groups_hash) != groups_hash(&claims) {
            let sql = "DELETE FROM iam_sessions WHERE session_key = $1";
            tx.execute(sql, values![&session.access_key]).await?;
            continue;
        }
        let sql = "UPDATE iam_sessions SET detail = $2 WHERE session_key = $1";
        let detail = apply::json(&session)?;
        tx.execute(sql, values![&session.access_key, &detail])
            .await?;
    }
    sessions::replace_generation(tx).await
}

/// Ends all sessions of a person, and with them the person's keys and share links. Returns their
/// number. Does nothing if `provider` has changed, because it may now give the person rights.
#[command]
pub async fn end_person_sessions(
    tx: &mut Tx<'_>,
    provider: &OidcProvider,
    subject: &str,
) -> Result<u64> {
    writes::replace_version(tx, None).await?;
    if super::find(tx, &provider.id).await?.as_ref() != Some(provider) {
        return Ok(0);
    }
    let (sql, source) = (
        "DELETE FROM iam_sessions WHERE source = $1",
        format!("{} {subject}", provider.id),
    );
    let ended = tx.execute(sql, values![&source]).await?;
    sessions::replace_generation(tx).await?;
    Ok(ended)
}
