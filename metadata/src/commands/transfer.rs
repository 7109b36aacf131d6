//! What a move of the metadata ends with, in the database that it has gone to.

use async_trait::async_trait;
use holdfast_types::Drive;

use crate::cluster::StorageNode;
use crate::commands::Apply;
use crate::commands::cluster::PutNode;
use crate::commands::drives::UpsertDrives;
use crate::commands::settings::PutSetting;
use crate::error::Result;
use crate::sql::{Tx, values};
use crate::transfer::COPY;

/// Changes nothing, and is durable after everything that the copy is of. Whether the copy is there.
pub(crate) struct ConfirmCopy;

#[async_trait]
impl Apply for ConfirmCopy {
    type Outcome = bool;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<bool> {
        let found = tx
            .execute(
                "UPDATE meta SET value = value WHERE name = $1",
                values![COPY],
            )
            .await?;
        Ok(found > 0)
    }
}

/// Makes a copy the store's own database. Whether it was still a copy.
pub(crate) struct AdmitCopy;

#[async_trait]
impl Apply for AdmitCopy {
    type Outcome = bool;

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<bool> {
        let found = tx
            .execute("DELETE FROM meta WHERE name = $1", values![COPY])
            .await?;
        Ok(found > 0)
    }
}

/// Gives all drives of a store to a storage node, and the store to a cluster.
pub(crate) struct HandToNode {
    pub(crate) node: StorageNode,
    pub(crate) drives: Vec<Drive>,
    /// What is fixed of the store, which changes with it.
    pub(crate) settings: Vec<(&'static str, String)>,
}

#[async_trait]
impl Apply for HandToNode {
    type Outcome = ();

    async fn apply(&self, tx: &mut Tx<'_>) -> Result<()> {
        for (name, value) in &self.settings {
            let (name, value) = (*name, value.clone());
            let name = name.to_owned();
            PutSetting { name, value }.apply(tx).await?;
        }
        PutNode(self.node.clone()).apply(tx).await?;
        UpsertDrives(self.drives.clone()).apply(tx).await
    }
}
