//! Share links: who owns them, and the files that arrive through upload links.
//!
//! An upload link counts each file with its declared size when the file is begun, under the lock of
//! the link's row. The gateway then accepts only parts that fit that size. So the limit holds across
//! gateways, an abandoned file counts, and a repeated part does not count again. A file whose upload
//! was aborted is released when its sender returns.

use std::cmp::Reverse;

use holdfast_identity::Identity;
use holdfast_macros::boxed;
use holdfast_metadata_macros::command;
use holdfast_model::share::{Share, ShareLink, SharePage};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::{ConsoleRecord, RecordKind, table};
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::handle::Metadata;
use crate::identity::sessions::{SessionRecord, SessionRights, SessionSource};
use crate::sql::{Tx, values};

/// Maximum number of links that one owner can have before a further folder or upload link.
pub const MAX_SHARES_PER_OWNER: u64 = 10_000;

/// Maximum number of files through one upload link.
pub const MAX_FILES_PER_SHARE: u64 = 10_000;

const PAGE_SIZE: usize = 100;

/// A file that was begun through an upload link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedFile {
    /// The key that it gets.
    pub key: String,
    /// Its multipart upload.
    pub upload_id: String,
    /// Its declared size in bytes.
    pub size: u64,
    /// Whether its completion was requested. If its upload is gone, it may then be an object.
    #[serde(default)]
    pub is_sealed: bool,
}

/// Returns whether an upload link's limits leave space for a further file.
pub const fn has_space_for(share: &Share, size: u64) -> bool {
    share.files < MAX_FILES_PER_SHARE && size <= share.max_bytes.saturating_sub(share.used_bytes)
}

/// Share links. All methods fail with `Unavailable`, `Database` or `Corrupt`.
impl Metadata {
    /// Returns the owner of the links that a caller creates.
    ///
    /// That is the access key and not its user, because a user's restricted key must not see the
    /// links of a more privileged key. A person who signs in through a provider gets a new key each
    /// time, and so owns links as that person.
    #[boxed]
    pub async fn share_owner(&self, caller: &Identity) -> Result<String> {
        let session = match caller.session {
            Some(_) => self.session(&caller.access_key_id).await?,
            None => None,
        };
        let person = session.as_ref().and_then(person_of);
        Ok(person.unwrap_or_else(|| caller.access_key_id.clone()))
    }

    /// Returns the link with this id, unless it has expired or was revoked.
    #[boxed]
    pub async fn share_link(&self, id: &str) -> Result<Option<ShareLink>> {
        let record = self.console_record(RecordKind::Share, id).await?;
        record.map(link_of).transpose()
    }

    /// Returns a page of a caller's links, without those whose access key has ended.
    #[boxed]
    pub async fn share_links(&self, caller: &Identity, after: Option<&str>) -> Result<SharePage> {
        let owner = self.share_owner(caller).await?;
        let records = self.console_records(RecordKind::Share, &owner, after, PAGE_SIZE + 1);
        let records = records.await?;
        let next = (records.len() > PAGE_SIZE).then(|| records[PAGE_SIZE - 1].id.clone());
        let mut shares = Vec::new();
        for record in records.into_iter().take(PAGE_SIZE) {
            let mut link = link_of(record)?;
            if let Some(key) = link.share.access_key.as_deref() {
                let Some(maker) = self.request_context(Some(key), None).await?.caller else {
                    continue;
                };
                // The key may have been shortened since the link was made.
                link.expires_ms = link.expires_ms.min(maker.expires_ms.unwrap_or(u64::MAX));
            }
            shares.push(link);
        }
        shares.sort_by_key(|it| Reverse(it.share.created_ms));
        Ok(SharePage { shares, next })
    }

    /// Returns the file that was begun under this id.
    #[boxed]
    pub async fn shared_file(&self, id: &str) -> Result<Option<SharedFile>> {
        let record = self.console_record(RecordKind::SharedFile, id).await?;
        record.as_ref().map(detail_of).transpose()
    }

    /// Returns a file that is about to be completed, and makes it count for good.
    #[boxed]
    pub async fn seal_shared_file(&self, id: &str) -> Result<Option<SharedFile>> {
        let Some(record) = self.console_record(RecordKind::SharedFile, id).await? else {
            return Ok(None);
        };
        let mut file: SharedFile = detail_of(&record)?;
        file.is_sealed = true;
        // If the record has changed, it is sealed already or its upload is gone.
        let detail = json(&file)?;
        self.update_console_record(&record, detail).await?;
        Ok(Some(file))
    }
}

/// Returns the owner for all sessions of one person in one role. A session that its own policies
/// restrict has none.
fn person_of(session: &SessionRecord) -> Option<String> {
    let SessionSource::WebIdentity {
        provider_id,
        subject,
        ..
    } = &session.source
    else {
        return None;
    };
    let role = match &session.rights {
        SessionRights::Groups { policy: None, .. } => "",
        SessionRights::Role {
            role_id, policies, ..
        } if policies.is_empty() => role_id.as_str(),
        _ => return None,
    };
    let hash = Sha256::digest(format!("{provider_id} {role} {subject}"));
    // No access key contains a space, so no key can own or revoke these rows.
    Some(format!(" {}", hex::encode(hash)))
}

fn link_of(record: ConsoleRecord) -> Result<ShareLink> {
    Ok(ShareLink {
        share: detail_of(&record)?,
        id: record.id,
        expires_ms: record.expires_ms,
        url: None,
    })
}

fn detail_of<T: DeserializeOwned>(record: &ConsoleRecord) -> Result<T> {
    serde_json::from_str(&record.detail)
        .map_err(|error| MetadataError::Corrupt(format!("console_records.detail: {error}")))
}

/// Stores a link. Returns false, without a change, if its owner has [`MAX_SHARES_PER_OWNER`] links.
#[command(keeps_settings)]
pub async fn add_share_link(tx: &mut Tx<'_>, owner: &str, link: &ShareLink) -> Result<bool> {
    let excess = "SELECT 1 FROM console_records WHERE kind = 'share' AND owner = $1 AND expires_ms > $2 \
                  LIMIT 1 OFFSET $3";
    let now_ms = tx.now_ms();
    if tx
        .exists(excess, values![owner, now_ms, MAX_SHARES_PER_OWNER - 1])
        .await?
    {
        return Ok(false);
    }
    let record = ConsoleRecord {
        kind: RecordKind::Share,
        id: link.id.clone(),
        owner: owner.to_owned(),
        expires_ms: link.expires_ms,
        detail: json(&link.share)?,
    };
    table::add_console_record(tx, record).await?;
    Ok(true)
}

/// Ends a link, whatever was uploaded since it was read. Returns false if `owner` has no such link.
#[command(keeps_settings)]
pub async fn revoke_share_link(tx: &mut Tx<'_>, owner: &str, id: &str) -> Result<bool> {
    if !super::methods::is_id(id) {
        return Ok(false);
    }
    let sql = "DELETE FROM console_records WHERE kind = 'share' AND id = $1 AND owner = $2";
    Ok(tx.execute(sql, values![id, owner]).await? > 0)
}

/// Counts a file against an upload link, and stores it under `id`. If that id has a file already,
/// returns that one and counts nothing. Returns `None` if the link has ended or lacks the space.
#[command(keeps_settings)]
pub async fn begin_shared_file(
    tx: &mut Tx<'_>,
    link_id: &str,
    id: &str,
    file: SharedFile,
) -> Result<Option<SharedFile>> {
    let Some((mut share, expires_ms)) = lock_link(tx, link_id).await? else {
        return Ok(None);
    };
    if let Some(earlier) = table::find(tx, RecordKind::SharedFile, id).await? {
        return detail_of(&earlier).map(Some);
    }
    if !has_space_for(&share, file.size) {
        return Ok(None);
    }
    share.used_bytes += file.size;
    share.files += 1;
    update_link(tx, link_id, &share).await?;
    let record = ConsoleRecord {
        kind: RecordKind::SharedFile,
        id: id.to_owned(),
        owner: link_id.to_owned(),
        expires_ms,
        detail: json(&file)?,
    };
    table::add_console_record(tx, record).await?;
    Ok(Some(file))
}

/// Forgets a file whose upload no longer exists, and returns its size to the link. Does nothing if
/// the file is sealed, or has another upload by now.
#[command(keeps_settings)]
pub async fn release_shared_file(
    tx: &mut Tx<'_>,
    link_id: &str,
    id: &str,
    upload_id: &str,
) -> Result<()> {
    let Some((mut share, _)) = lock_link(tx, link_id).await? else {
        return Ok(());
    };
    let Some(record) = table::find(tx, RecordKind::SharedFile, id).await? else {
        return Ok(());
    };
    let file: SharedFile = detail_of(&record)?;
    if file.is_sealed || file.upload_id != upload_id {
        return Ok(());
    }
    let sql = "DELETE FROM console_records WHERE kind = 'shared-file' AND id = $1";
    tx.execute(sql, values![id]).await?;
    share.used_bytes = share.used_bytes.saturating_sub(file.size);
    share.files = share.files.saturating_sub(1);
    update_link(tx, link_id, &share).await
}

/// Locks a link's row. Returns the link and its expiry.
async fn lock_link(tx: &mut Tx<'_>, id: &str) -> Result<Option<(Share, u64)>> {
    let sql = tx.dialect().pick(
        "SELECT detail, expires_ms FROM console_records WHERE kind = 'share' AND id = $1",
        "SELECT detail, expires_ms FROM console_records WHERE kind = 'share' AND id = $1 FOR UPDATE",
    );
    match tx.fetch_one(sql, values![id]).await? {
        Some(row) => Ok(Some((row.json(0)?, row.number(1)?))),
        None => Ok(None),
    }
}

async fn update_link(tx: &mut Tx<'_>, id: &str, share: &Share) -> Result<()> {
    let detail = json(share)?;
    let sql = "UPDATE console_records SET detail = $2 WHERE kind = 'share' AND id = $1";
    tx.execute(sql, values![id, &detail]).await?;
    Ok(())
}
