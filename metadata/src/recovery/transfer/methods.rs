//! The first and last steps of a migration to another database. See [`crate::recovery::transfer`].

use holdfast_macros::boxed;

use crate::error::{MetadataError, Result};
use crate::handle::{Metadata, run_command};
use crate::recovery::image::count_rows;
use crate::recovery::transfer::commands::confirm_copy;

/// Moving to another database.
impl Metadata {
    /// Counts the rows of all tables.
    #[boxed]
    pub async fn count_rows(&self) -> Result<u64> {
        let mut snapshot = self.inner.engine.image_snapshot().await?;
        Ok(count_rows(&mut snapshot).await?)
    }

    /// Ensures that this database is a migration's unused copy, and that the copy would survive a
    /// failover.
    ///
    /// # Errors
    /// `NotFound` if the database is not a copy.
    #[boxed]
    pub async fn confirm_copy(&self) -> Result<()> {
        match run_command!(self, confirm_copy())? {
            true => Ok(()),
            false => Err(MetadataError::NotFound("copy of the metadata")),
        }
    }
}
