//! Rewraps (re-encrypts) the data keys of objects and the secrets of access keys with the current
//! master key.
//!
//! After a rotation, the row of every encrypted blob is visited once, in pages. Object data is not
//! touched. A row is updated only if it is unchanged since it was read, so requests and other
//! workers never conflict with the rewrap. The rows themselves record what is left to do, so the
//! worker can be killed at any point and resume.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_metadata::model::{Rewrapped, WrappedRow};
use holdfast_sealing::{Keyring, MasterKeyId};
use holdfast_types::BlobId;

use crate::worker::{Progress, WorkError, Worker};

/// The worker that finishes a rotation of the master key.
pub struct Rewrapper {
    metadata: Metadata,
    keyring: Keyring,
    /// The last blob visited for each old key. The cursor skips rows that can't be rewrapped.
    cursors: HashMap<String, BlobId>,
    rewrapped: u64,
    failed_count: u64,
}

impl Rewrapper {
    /// Creates a worker that rewraps from the other keys of `keyring` to its current wrapping key.
    pub fn new(metadata: Metadata, keyring: Keyring) -> Self {
        Self {
            metadata,
            keyring,
            cursors: HashMap::new(),
            rewrapped: 0,
            failed_count: 0,
        }
    }

    /// Returns a page of rows that are wrapped by a key other than `new_key`.
    async fn next_page(&self, new_key: &MasterKeyId) -> Result<Vec<WrappedRow>, WorkError> {
        for key in self.keyring.keys().iter().filter(|key| key.id() != new_key) {
            let id = key.id().as_str();
            let after = self.cursors.get(id).copied();
            let page = self.metadata.wrapped_by(id, after, ROWS_PER_STEP).await?;
            if !page.is_empty() {
                return Ok(page);
            }
        }
        Ok(Vec::new())
    }

    /// Wraps a row's data key with master key `new_key`.
    fn rewrap(&mut self, new_key: &MasterKeyId, row: WrappedRow) -> Option<Rewrapped> {
        let blob = row.blob.as_bytes();
        let opened = self.keyring.unwrap(&row.master_key, blob, &row.wrapped_key);
        let Ok(Ok(data)) = opened else {
            // The objects were already unreadable. An operator must investigate.
            tracing::error!(blob = %row.blob, key = row.master_key, "can't unwrap a data key");
            self.failed_count += 1;
            return None;
        };
        let (wrapping_key, wrapped_key) = self.keyring.wrap(blob, &data).ok()?;
        // If another rotation happened meanwhile, the next step uses the new key.
        (wrapping_key == *new_key).then_some(Rewrapped { row, wrapped_key })
    }
}

#[boxed]
impl Worker for Rewrapper {
    fn name(&self) -> &'static str {
        "rewrap"
    }

    fn leased(&mut self) -> Option<&mut Metadata> {
        Some(&mut self.metadata)
    }

    async fn work(&mut self) -> Result<Progress, WorkError> {
        // If several processes share the store, there may be no key that all of them have.
        let Ok(new_key) = self.keyring.wrapping() else {
            return Ok(Progress::Idle);
        };
        let secrets = self.metadata.reseal_secrets().await?;
        if secrets > 0 {
            self.rewrapped += secrets;
            return Ok(Progress::Busy);
        }
        let new_key = new_key.id();
        let page = self.next_page(new_key).await?;
        let Some(last) = page.last() else {
            self.cursors.clear();
            return Ok(Progress::Idle);
        };
        let (key, last) = (last.master_key.clone(), last.blob);
        let mut keys = Vec::with_capacity(page.len());
        for row in page {
            keys.extend(self.rewrap(new_key, row));
        }
        self.rewrapped += self.metadata.rewrap(new_key.as_str(), keys).await?;
        self.cursors.insert(key, last);
        Ok(Progress::Busy)
    }

    async fn wait(&mut self) {
        tokio::time::sleep(PAUSE).await;
    }

    fn doing(&self) -> String {
        match self.failed_count {
            0 => format!("{} keys rewrapped", self.rewrapped),
            failed_count => format!(
                "{} keys rewrapped, {failed_count} can't be unwrapped: see the log",
                self.rewrapped
            ),
        }
    }
}

/// Rows per step. This occupies the metadata writer for a few milliseconds, which bounds the delay
/// for requests.
const ROWS_PER_STEP: usize = 200;
/// Interval between checks. Each check scans the access keys and does one index lookup per old key.
/// There are rarely any old keys.
const PAUSE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
