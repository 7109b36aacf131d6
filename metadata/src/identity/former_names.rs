//! Removes the grants to a user's or role's name from the policies of all accounts when it is
//! deleted or renamed, in the same transaction. Otherwise a later user with that name would inherit
//! them.

use holdfast_identity::without_grants_to;

use super::access::bucket::POLICY;
use super::reads::account_id;
use super::stored_policies::{self, PolicyLocation};
use super::{IamEntity, IamRole};
use crate::buckets;
use crate::engine::apply::json;
use crate::error::{MetadataError, Result};
use crate::model::BucketId;
use crate::snapshots::base_denies;
use crate::sql::{Tx, values};

/// Removes the grants to the current name of the user or role with this id. Call it before that
/// user or role is deleted (`next` is `None`), or is stored with the lower-case name `next`. Does
/// nothing if the name stays the same. The caller holds the lock of all IAM writers.
pub(super) async fn release(tx: &mut Tx<'_>, id: &str, next: Option<&str>) -> Result<()> {
    let sql = "SELECT account_id, kind, folded_name FROM iam_entities WHERE entity_id = $1";
    let Some(row) = tx.fetch_one(sql, values![id]).await? else {
        return Ok(());
    };
    let (account, kind, name) = (account_id(&row, 0)?, row.text(1)?, row.text(2)?);
    if next == Some(&name) {
        return Ok(());
    }
    let former_arn = format!("arn:aws:iam::{account}:{kind}/{name}");
    edit_settings(tx, POLICY, &former_arn, without_grants_to).await?;
    let edit_base_denies = base_denies::without_exemptions_of;
    edit_settings(tx, base_denies::SETTING, &former_arn, edit_base_denies).await?;
    edit_trust_policies(tx, &former_arn).await
}

async fn edit_settings(
    tx: &mut Tx<'_>,
    setting: &str,
    former_arn: &str,
    edit: fn(&str, &str) -> Option<String>,
) -> Result<()> {
    let page = "SELECT bucket_id, value FROM bucket_settings WHERE name = $1 AND bucket_id > $2 \
                ORDER BY bucket_id LIMIT 200";
    let mut after = i64::MIN;
    loop {
        let rows = tx.fetch(page, values![setting, after]).await?;
        if rows.is_empty() {
            return Ok(());
        }
        for row in rows {
            after = row.signed(0)?;
            if edit(row.str(1)?, former_arn).is_none() {
                continue;
            }
            // Read again under the bucket's lock, so that a concurrent change is neither lost nor
            // undoes this one.
            buckets::commands::lock_exclusive_by_id(tx, BucketId(after)).await?;
            let current =
                crate::buckets::queries::bucket_setting(tx, BucketId(after), setting).await?;
            if let Some(edited) = current.and_then(|it| edit(&it, former_arn)) {
                let sql =
                    "UPDATE bucket_settings SET value = $3 WHERE bucket_id = $1 AND name = $2";
                tx.execute(sql, values![after, setting, &edited]).await?;
            }
        }
    }
}

async fn edit_trust_policies(tx: &mut Tx<'_>, former_arn: &str) -> Result<()> {
    let mut after = String::new();
    loop {
        let page = stored_policies::stored_policies(tx, PolicyLocation::Trust, &after).await?;
        if page.is_empty() {
            return Ok(());
        }
        for stored in page {
            after = stored.cursor;
            let Some(trust) = without_grants_to(&stored.text, former_arn) else {
                continue;
            };
            let sql = "SELECT detail FROM iam_entities WHERE entity_id = $1";
            let row = tx.fetch_one(sql, values![&after]).await?;
            let role: IamRole = row.ok_or(MetadataError::NotFound(IamRole::KIND))?.json(0)?;
            let detail = json(&IamRole { trust, ..role })?;
            let sql = "UPDATE iam_entities SET detail = $2 WHERE entity_id = $1";
            tx.execute(sql, values![&after, &detail]).await?;
        }
    }
}
