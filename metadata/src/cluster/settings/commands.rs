//! Writes store-wide settings, such as those fixed at first start, and policies.

use holdfast_metadata_macros::command;

use super::queries;
use crate::error::{MetadataError, Result};
use crate::model::Policy;
use crate::sql::{Tx, values};

/// Sets a setting if it has no value yet. Returns the value in effect.
#[command]
pub async fn init_setting(tx: &mut Tx<'_>, name: &str, value: &str) -> Result<String> {
    tx.execute(
        "INSERT INTO settings (name, value) VALUES ($1, $2) ON CONFLICT (name) DO NOTHING",
        values![name, value],
    )
    .await?;
    let value = queries::setting(tx, name).await?;
    value.ok_or(MetadataError::NotFound("setting"))
}

/// Sets a setting unconditionally.
#[command]
pub async fn put_setting(tx: &mut Tx<'_>, name: &str, value: &str) -> Result<()> {
    tx.execute(
        "INSERT INTO settings (name, value) VALUES ($1, $2) \
         ON CONFLICT (name) DO UPDATE SET value = excluded.value",
        values![name, value],
    )
    .await?;
    Ok(())
}

/// Sets a setting that has no value, or still has the `expected` one. Returns whether it did.
#[command]
pub async fn swap_setting(
    tx: &mut Tx<'_>,
    name: &str,
    expected: &str,
    value: &str,
) -> Result<bool> {
    let sql = "INSERT INTO settings (name, value) VALUES ($1, $2) \
               ON CONFLICT (name) DO UPDATE SET value = excluded.value WHERE settings.value = $3";
    let changed = tx.execute(sql, values![name, value, expected]).await?;
    Ok(changed > 0)
}

/// Creates or replaces a policy.
#[command]
pub async fn put_policy(tx: &mut Tx<'_>, policy: Policy) -> Result<()> {
    let detail = crate::engine::apply::json(&policy)?;
    tx.execute(
        "INSERT INTO policies (name, detail) VALUES ($1, $2) \
         ON CONFLICT (name) DO UPDATE SET detail = excluded.detail",
        values![&policy.name, &detail],
    )
    .await?;
    Ok(())
}
