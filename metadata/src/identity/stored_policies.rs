//! Lists the access policies of all accounts.

use holdfast_identity::{AccountId, PolicyKind};
use holdfast_metadata_macros::query;

use super::IamRole;
use super::reads::account_id;
use crate::error::Result;
use crate::sql::{Row, Tx, values};

/// Where a policy is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PolicyLocation {
    /// On a bucket.
    Bucket,
    /// As the default version of a managed policy.
    Managed,
    /// In a user, group or role.
    Inline,
    /// As a role's trust policy.
    Trust,
    /// As the limit of an access key.
    Key,
}

/// A policy document and its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredPolicy {
    /// The next page begins after this.
    pub cursor: String,
    /// The account that owns it.
    pub account: AccountId,
    /// The bucket, policy, role or key. For an inline policy, `NAME of KIND HOLDER`.
    pub name: String,
    /// The document.
    pub text: String,
}

impl PolicyLocation {
    /// The kind of its documents.
    pub const fn kind(self) -> PolicyKind {
        match self {
            Self::Bucket => PolicyKind::Bucket,
            Self::Trust => PolicyKind::Trust,
            Self::Managed | Self::Inline | Self::Key => PolicyKind::Identity,
        }
    }

    const fn sql(self) -> &'static str {
        match self {
            Self::Bucket => {
                "SELECT buckets.name, owner_id, buckets.name, value FROM buckets JOIN bucket_settings USING (bucket_id) \
                 WHERE bucket_settings.name = 'bucket_policy' AND buckets.name > $1 ORDER BY buckets.name LIMIT 200"
            }
            Self::Managed => {
                "SELECT entity_id, account_id, folded_name, document FROM iam_entities JOIN iam_policy_versions \
                 ON policy_id = entity_id AND version = default_version WHERE entity_id > $1 AND policy_id > $1 \
                 ORDER BY entity_id LIMIT 200"
            }
            Self::Inline => {
                "SELECT entity_id, account_id, name || ' of ' || kind || ' ' || iam_entities.folded_name, document \
                 FROM iam_inline_policies JOIN iam_entities ON entity_id = holder_id WHERE holder_id IN \
                 (SELECT holder_id FROM iam_inline_policies WHERE holder_id > $1 ORDER BY holder_id LIMIT 200) \
                 ORDER BY entity_id"
            }
            Self::Trust => {
                "SELECT entity_id, account_id, folded_name, detail FROM iam_entities \
                 WHERE kind = 'role' AND entity_id > $1 ORDER BY entity_id LIMIT 200"
            }
            Self::Key => {
                "SELECT access_key, account_id, access_key, key_limit FROM access_keys \
                 WHERE key_limit IS NOT NULL AND access_key > $1 ORDER BY access_key LIMIT 200"
            }
        }
    }
}

/// A page of the policies of all accounts. `after` is the last cursor, or empty. An empty page is
/// the end.
#[query]
pub async fn stored_policies(
    tx: &mut Tx<'_>,
    location: PolicyLocation,
    after: &str,
) -> Result<Vec<StoredPolicy>> {
    let read = |row: &Row| {
        Ok(StoredPolicy {
            cursor: row.text(0)?,
            account: account_id(row, 1)?,
            name: row.text(2)?,
            text: match location {
                PolicyLocation::Trust => row.json::<IamRole>(3)?.trust,
                _ => row.text(3)?,
            },
        })
    };
    tx.fetch(location.sql(), values![after])
        .await?
        .iter()
        .map(read)
        .collect()
}
