//! The first and last steps of a migration to another database. See [`crate::recovery::transfer`].

use async_recursion::async_recursion as boxed;
use holdfast_types::Drive;

use super::queries;
use crate::cluster::StorageNode;
use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, command, query};
use crate::recovery::image::count_rows;
use crate::recovery::transfer::commands::{admit_copy, confirm_copy, hand_to_node};

/// Moving to another database.
impl Metadata {
    /// How many rows there are in all tables.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn count_rows(&self) -> Result<u64> {
        let mut snapshot = self.inner.engine.image_snapshot().await?;
        Ok(count_rows(&mut snapshot).await?)
    }

    /// Returns the epoch, which increases with each restore and each migration.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn epoch(&self) -> Result<u64> {
        query!(self.reader, queries::epoch())
    }

    /// Returns whether this database is a copy that has not yet served a store.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn is_copy(&self) -> Result<bool> {
        query!(self.reader, queries::is_copy())
    }

    /// Ensures that the copy exists and would survive a failover.
    ///
    /// # Errors
    /// `NotFound` if the database is not a copy; `Unavailable`, `Database`.
    #[boxed]
    pub async fn confirm_copy(&self) -> Result<()> {
        match command!(self, confirm_copy())? {
            true => Ok(()),
            false => Err(MetadataError::NotFound("copy of the metadata")),
        }
    }

    /// Turns a copy into the store's own database. Returns whether it was a copy.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn admit_copy(&self) -> Result<bool> {
        command!(self, admit_copy())
    }

    /// Assigns all drives of a store to a storage node. `settings` are the store's settings that
    /// change with this step.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn hand_to_node(
        &self,
        node: StorageNode,
        drives: Vec<Drive>,
        settings: Vec<(&'static str, String)>,
    ) -> Result<()> {
        command!(self, hand_to_node(node, drives, settings))
    }
}
