//! Queries of accounts and IAM records. Users, groups, roles and policies (*entities*) are returned
//! as JSON text, which the caller parses. One query therefore serves all of these types.

use holdfast_identity::AccountId;
use holdfast_metadata_macros::query;

use super::{AccountRecord, IamVersion, InlinePolicy, PolicyVersion};
use crate::error::{MetadataError, Result};
use crate::handle::MAX_ROWS;
use crate::sql::{Row, Tx, Value, values};

/// The account id in `column`. NULL stands for the built-in first account.
pub(crate) fn account_id(row: &Row, column: usize) -> Result<AccountId> {
    let Some(text) = row.optional_text(column)? else {
        return Ok(AccountId::FIRST);
    };
    AccountId::parse(&text)
        .ok_or_else(|| MetadataError::Corrupt(format!("`{text}` is not an account id")))
}

/// Returns the form in which a name is compared and sorted.
pub(crate) fn fold(name: &str) -> String {
    name.to_ascii_lowercase()
}

/// Runs a query. Returns no rows if a text value contains U+0000, which PostgreSQL refuses and no
/// record has.
async fn search(tx: &mut Tx<'_>, sql: &'static str, values: &[Value<'_>]) -> Result<Vec<Row>> {
    let has_nul =
        |value: &Value<'_>| matches!(value, Value::Text(Some(text)) if text.contains('\0'));
    if values.iter().any(has_nul) {
        return Ok(Vec::new());
    }
    tx.fetch(sql, values).await
}

async fn texts(tx: &mut Tx<'_>, sql: &'static str, values: &[Value<'_>]) -> Result<Vec<String>> {
    let rows = search(tx, sql, values).await?;
    rows.iter().map(|row| row.text(0)).collect()
}

async fn count(tx: &mut Tx<'_>, sql: &'static str, values: &[Value<'_>]) -> Result<u64> {
    let rows = search(tx, sql, values).await?;
    rows.first().map_or(Ok(0), |row| row.number(0))
}

/// Returns a token that changes with every change to accounts, IAM records or access keys. Read it
/// before the records that a change is validated against.
#[query(lookup)]
pub async fn iam_version(tx: &mut Tx<'_>) -> Result<IamVersion> {
    let sql = "SELECT value FROM meta WHERE name = 'iam_version'";
    let found = texts(tx, sql, values![]).await?.pop().map(IamVersion);
    found.ok_or_else(|| MetadataError::Corrupt("meta.iam_version is missing".to_owned()))
}

/// How an account is looked up.
#[derive(Clone, Copy)]
pub(crate) enum AccountBy<'a> {
    Id(AccountId),
    CanonicalId(&'a str),
    Name(&'a str),
}

macro_rules! select_accounts {
    ($rest:literal) => {
        concat!(
            "SELECT account_id, canonical_id, name, created_ms FROM accounts ",
            $rest
        )
    };
}

fn read_account(row: &Row) -> Result<AccountRecord> {
    Ok(AccountRecord {
        id: account_id(row, 0)?,
        canonical_id: row.text(1)?,
        name: row.text(2)?,
        created_ms: row.number(3)?,
    })
}

#[query(lookup)]
pub(super) async fn account_by(
    tx: &mut Tx<'_>,
    by: AccountBy<'_>,
) -> Result<Option<AccountRecord>> {
    let (sql, value) = match by {
        AccountBy::Id(id) => (select_accounts!("WHERE account_id = $1"), id.to_string()),
        AccountBy::CanonicalId(id) => (select_accounts!("WHERE canonical_id = $1"), id.to_owned()),
        AccountBy::Name(name) => (select_accounts!("WHERE folded_name = $1"), fold(name)),
    };
    let rows = search(tx, sql, values![&value]).await?;
    rows.first().map(read_account).transpose()
}

/// Accounts after the name `after`.
#[query]
pub async fn accounts(
    tx: &mut Tx<'_>,
    after: Option<&str>,
    limit: usize,
) -> Result<Vec<AccountRecord>> {
    let limit = limit.min(MAX_ROWS);
    let sql = select_accounts!("WHERE folded_name > $1 ORDER BY folded_name LIMIT $2");
    let after = fold(after.unwrap_or_default());
    let rows = search(tx, sql, values![&after, limit]).await?;
    rows.iter().map(read_account).collect()
}

/// The entities of one kind in one account.
#[derive(Clone, Copy)]
pub(crate) struct Scope {
    pub(crate) account: AccountId,
    pub(crate) kind: &'static str,
}

/// At most `limit` entities whose names sort after `after`.
#[derive(Clone, Copy)]
pub(crate) struct Page<'a> {
    pub(crate) after: Option<&'a str>,
    pub(crate) limit: usize,
}

impl Page<'_> {
    fn after(&self) -> String {
        fold(self.after.unwrap_or_default())
    }
}

pub(crate) async fn by_id(tx: &mut Tx<'_>, kind: &str, id: &str) -> Result<Vec<String>> {
    let sql = "SELECT detail FROM iam_entities WHERE entity_id = $1 AND kind = $2";
    texts(tx, sql, values![id, kind]).await
}

pub(crate) async fn by_name(tx: &mut Tx<'_>, scope: Scope, name: &str) -> Result<Vec<String>> {
    let sql =
        "SELECT detail FROM iam_entities WHERE account_id = $1 AND kind = $2 AND folded_name = $3";
    let (account, name) = (scope.account.to_string(), fold(name));
    texts(tx, sql, values![&account, scope.kind, &name]).await
}

pub(crate) async fn list(
    tx: &mut Tx<'_>,
    scope: Scope,
    path_prefix: &str,
    page: Page<'_>,
) -> Result<Vec<String>> {
    // With a bare `=`, PostgreSQL would estimate so few rows that it sorts them all for each page.
    let sql = "SELECT detail FROM iam_entities WHERE account_id = $1 AND kind = $2 AND folded_name > $3 \
               AND COALESCE(substr(path, 1, length($4)) = $4, false) ORDER BY folded_name LIMIT $5";
    let (account, after) = (scope.account.to_string(), page.after());
    texts(
        tx,
        sql,
        values![&account, scope.kind, &after, path_prefix, page.limit],
    )
    .await
}

pub(crate) async fn of_all_accounts(tx: &mut Tx<'_>, kind: &str) -> Result<Vec<String>> {
    let sql = "SELECT detail FROM iam_entities WHERE account_id IN (SELECT account_id FROM accounts) AND kind = $1 \
               ORDER BY account_id";
    texts(tx, sql, values![kind]).await
}

pub(crate) async fn entity_count(tx: &mut Tx<'_>, scope: Scope) -> Result<u64> {
    let sql = "SELECT COUNT(*) FROM iam_entities WHERE account_id = $1 AND kind = $2";
    count(tx, sql, values![&scope.account.to_string(), scope.kind]).await
}

pub(crate) async fn holders(
    tx: &mut Tx<'_>,
    scope: Scope,
    arn: &str,
    page: Page<'_>,
) -> Result<Vec<String>> {
    let sql = "SELECT detail FROM iam_attachments JOIN iam_entities ON entity_id = holder_id \
               WHERE policy_arn = $4 AND account_id = $1 AND kind = $2 AND folded_name > $3 \
               ORDER BY folded_name LIMIT $5";
    let (account, after) = (scope.account.to_string(), page.after());
    texts(
        tx,
        sql,
        values![&account, scope.kind, &after, arn, page.limit],
    )
    .await
}

/// The number of users and groups of an account that a policy is attached to.
#[query]
pub async fn attachment_count(tx: &mut Tx<'_>, account: AccountId, arn: &str) -> Result<u64> {
    let sql = "SELECT COUNT(*) FROM iam_attachments JOIN iam_entities ON entity_id = holder_id \
               WHERE policy_arn = $2 AND account_id = $1";
    count(tx, sql, values![&account.to_string(), arn]).await
}

pub(crate) async fn groups_of(tx: &mut Tx<'_>, user_id: &str) -> Result<Vec<String>> {
    let sql = "SELECT detail FROM iam_members JOIN iam_entities ON entity_id = group_id \
               WHERE user_id = $1 ORDER BY folded_name";
    texts(tx, sql, values![user_id]).await
}

pub(crate) async fn members(
    tx: &mut Tx<'_>,
    group_id: &str,
    page: Page<'_>,
) -> Result<Vec<String>> {
    let sql = "SELECT detail FROM iam_members JOIN iam_entities ON entity_id = user_id \
               WHERE group_id = $1 AND account_id = (SELECT account_id FROM iam_entities WHERE entity_id = $1) \
               AND kind = 'user' AND folded_name > $2 ORDER BY folded_name LIMIT $3";
    texts(tx, sql, values![group_id, &page.after(), page.limit]).await
}

/// The ARNs of all policies that are attached to a user or group, sorted.
#[query(lookup)]
pub async fn attached_policies(tx: &mut Tx<'_>, holder_id: &str) -> Result<Vec<String>> {
    let sql = "SELECT policy_arn FROM iam_attachments WHERE holder_id = $1 ORDER BY policy_arn";
    texts(tx, sql, values![holder_id]).await
}

/// All inline policies of a user or group.
#[query(lookup)]
pub async fn inline_policies(tx: &mut Tx<'_>, holder_id: &str) -> Result<Vec<InlinePolicy>> {
    let sql =
        "SELECT name, document FROM iam_inline_policies WHERE holder_id = $1 ORDER BY folded_name";
    let read = |row: &Row| {
        Ok(InlinePolicy {
            name: row.text(0)?,
            document: row.text(1)?,
        })
    };
    search(tx, sql, values![holder_id])
        .await?
        .iter()
        .map(read)
        .collect()
}

/// All versions of a managed policy, oldest first.
#[query(lookup)]
pub async fn policy_versions(tx: &mut Tx<'_>, policy_id: &str) -> Result<Vec<PolicyVersion>> {
    let sql = "SELECT version, document, created_ms FROM iam_policy_versions WHERE policy_id = $1 ORDER BY version";
    let read = |row: &Row| {
        Ok(PolicyVersion {
            number: row.small(0)?,
            document: row.text(1)?,
            created_ms: row.number(2)?,
        })
    };
    search(tx, sql, values![policy_id])
        .await?
        .iter()
        .map(read)
        .collect()
}
