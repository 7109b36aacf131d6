//! What a move of the metadata ends with, in the database that it has gone to.

use holdfast_types::Drive;

use crate::cluster::StorageNode;
use crate::commands::cluster::put_node;
use crate::commands::drives::upsert_drives;
use crate::commands::settings::put_setting;
use crate::error::Result;
use crate::sql::{Tx, values};
use crate::transfer::COPY;

/// Changes nothing, and is durable after everything that the copy is of. Whether the copy is there.
pub(crate) async fn confirm_copy(tx: &mut Tx<'_>) -> Result<bool> {
    let found = tx
        .execute(
            "UPDATE meta SET value = value WHERE name = $1",
            values![COPY],
        )
        .await?;
    Ok(found > 0)
}

/// Makes a copy the store's own database. Whether it was still a copy.
pub(crate) async fn admit_copy(tx: &mut Tx<'_>) -> Result<bool> {
    let found = tx
        .execute("DELETE FROM meta WHERE name = $1", values![COPY])
        .await?;
    Ok(found > 0)
}

/// Gives all drives of a store to a storage node, and the store to a cluster.
/// `settings`: what is fixed of the store, which changes with it.
pub(crate) async fn hand_to_node(
    tx: &mut Tx<'_>,
    node: StorageNode,
    drives: Vec<Drive>,
    settings: Vec<(&'static str, String)>,
) -> Result<()> {
    for (name, value) in &settings {
        let (name, value) = (*name, value.clone());
        let name = name.to_owned();
        put_setting(tx, name, value).await?;
    }
    put_node(tx, node).await?;
    upsert_drives(tx, drives).await
}
