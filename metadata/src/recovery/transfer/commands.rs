//! The final steps of a metadata migration, which run in the destination database.

use holdfast_metadata_macros::command;
use holdfast_types::Drive;

use crate::cluster::StorageNode;
use crate::cluster::commands::put_node;
use crate::cluster::drives::registration::upsert_drives;
use crate::cluster::settings::commands::put_setting;
use crate::error::Result;
use crate::recovery::transfer::COPY;
use crate::sql::{Tx, values};

/// Commits a no-op update. PostgreSQL replicates in order, so once this commit is durable, all the
/// rows copied before it are too. Returns whether the database is marked as an unused copy.
pub(crate) async fn confirm_copy(tx: &mut Tx<'_>) -> Result<bool> {
    let found = tx
        .execute(
            "UPDATE meta SET value = value WHERE name = $1",
            values![COPY],
        )
        .await?;
    Ok(found > 0)
}

/// Removes the marker of an unused copy, which makes this the store's live database. Returns
/// whether the marker existed.
#[command]
pub async fn activate_copy(tx: &mut Tx<'_>) -> Result<bool> {
    let found = tx
        .execute("DELETE FROM meta WHERE name = $1", values![COPY])
        .await?;
    Ok(found > 0)
}

/// Assigns all drives of a store to a storage node. `settings` are the store's settings that
/// change with this step.
#[command]
pub async fn assign_drives_to_node(
    tx: &mut Tx<'_>,
    node: StorageNode,
    drives: Vec<Drive>,
    settings: Vec<(&'static str, String)>,
) -> Result<()> {
    for (name, value) in &settings {
        put_setting(tx, name, value).await?;
    }
    put_node(tx, node).await?;
    upsert_drives(tx, drives).await
}
