//! The ends of a move to another database: see [`crate::transfer`].

use async_recursion::async_recursion as boxed;
use holdfast_types::Drive;

use super::{Metadata, Result};
use crate::cluster::StorageNode;
use crate::commands::transfer::{admit_copy, confirm_copy, hand_to_node};
use crate::error::MetadataError;
use crate::image::count_rows;
use crate::queries::transfer;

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

    /// Rises with each restore and each move.
    ///
    /// # Errors
    /// `Unavailable`, `Database`, `Corrupt`.
    #[boxed]
    pub async fn epoch(&self) -> Result<u64> {
        query!(self.reader, transfer::epoch())
    }

    /// Whether this database is a copy that no store was served from yet.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn is_copy(&self) -> Result<bool> {
        query!(self.reader, transfer::is_copy())
    }

    /// Makes sure that a copy is there and can't be lost, whichever server leads.
    ///
    /// # Errors
    /// `NotFound` if it is not there; `Unavailable`, `Database`.
    #[boxed]
    pub async fn confirm_copy(&self) -> Result<()> {
        match command!(self, confirm_copy())? {
            true => Ok(()),
            false => Err(MetadataError::NotFound("copy of the metadata")),
        }
    }

    /// Takes a copy for the store's own from now on. Whether it was one.
    ///
    /// # Errors
    /// `Unavailable`, `Database`.
    #[boxed]
    pub async fn admit_copy(&self) -> Result<bool> {
        command!(self, admit_copy())
    }

    /// Gives all drives of a store to a storage node; `settings` are what changes of the store with that.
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
