//! The metadata commits that `serve` makes when it starts an existing store.
//!
//! With SQLite, each commit is first written to a *journal* on several drives. These commits must
//! wait until the journal runs. The reason is that after a crash, an offline drive may hold a last
//! commit that the database lacks. A different commit in its place would give the drives two
//! conflicting histories. With too few drives online, the journal rejects commits. The server then
//! starts read-only, and commits these changes as soon as it can.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use holdfast_admin::settings::master_keys::MasterKeys;
use holdfast_metadata::Metadata;
use holdfast_metadata::model::AccessKey;
use holdfast_metadata::recovery::journal::JournalState;
use holdfast_storage_node::LocalStore;
use tokio_util::task::AbortOnDropHandle;

use super::first_start::DriveChanges;
use super::root_key;
use crate::start::drives::open;

/// Interval between checks of whether the store is writable. A check reads only memory. The
/// interval is short, because encrypted writes fail until a new master key is recorded.
const POLL: Duration = Duration::from_millis(50);
const RETRY: Duration = Duration::from_secs(5);

pub(super) struct StartupChanges {
    pub(super) metadata: Metadata,
    pub(super) store: Arc<LocalStore>,
    pub(super) drives: DriveChanges,
    pub(super) data_folder: PathBuf,
    pub(super) master_keys: Arc<MasterKeys>,
    pub(super) root: AccessKey,
}

impl StartupChanges {
    /// Commits the changes now, or returns a task that commits them once the store is writable.
    pub(super) async fn apply(self) -> anyhow::Result<Option<AbortOnDropHandle<()>>> {
        if !self.is_read_only() {
            match self.commit().await {
                Err(_) if self.is_read_only() => {}
                result => return result.map(|()| None),
            }
        }
        root_key::use_in_memory(&self.metadata, &self.root).await?;
        let task = tokio::spawn(self.commit_when_writable());
        Ok(Some(AbortOnDropHandle::new(task)))
    }

    async fn commit_when_writable(self) {
        loop {
            while self.is_read_only() {
                tokio::time::sleep(POLL).await;
            }
            let Err(error) = self.commit().await else {
                return;
            };
            tracing::warn!("can't record this start's keys and folders yet: {error:#}");
            tokio::time::sleep(RETRY).await;
        }
    }

    fn is_read_only(&self) -> bool {
        let journal = self.metadata.journal_status();
        journal.is_some_and(|it| it.state == JournalState::Stopped)
    }

    /// Commits the changes. This is idempotent. If nothing has changed, it writes nothing, so the
    /// server can start on a full disk.
    async fn commit(&self) -> anyhow::Result<()> {
        let metadata = &self.metadata;
        self.master_keys.admit().await?;
        self.drives.record(metadata, &self.data_folder).await?;
        open::read_classes(metadata, &self.store).await?;
        if let Err(error) = metadata.finish_upgrade().await {
            tracing::warn!(%error, "can't finish the upgrade yet");
        }
        if let Err(error) = metadata.enable_secret_encryption().await {
            tracing::warn!(%error, "the secrets of access keys are not encrypted yet");
        }
        Ok(root_key::record(metadata, &self.root).await?)
    }
}
