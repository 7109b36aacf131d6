//! A bucket's *mode*: the special features that it uses, and which other features they rule out.
//!
//! A bucket may have a *base*, from which it reads the objects that it has no rows for. The base is
//! another bucket's snapshot (the bucket is then a *fork*), or the source of a running import or of
//! a cache. A bucket has *history* if it keeps old states for snapshots, and *routes* if it
//! replicates to other buckets.
//!
//! The mode is stored in `buckets.history_flags`, and changes under the bucket's exclusive lock.

use crate::error::{MetadataError, Result};
use crate::model::Bucket;
use crate::sql::{Tx, values};

/// The features of a bucket that its reads and writes must take into account.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BucketMode {
    pub(crate) base: BaseMode,
    pub(crate) history: HistoryMode,
    /// Whether the bucket has or had an import, so that its version ids can have any form.
    pub has_foreign_ids: bool,
    /// Whether the bucket replicates to another bucket.
    pub has_routes: bool,
    /// Whether a move to another account is checking the bucket's objects, or was interrupted then.
    pub(crate) is_moving: bool,
}

/// The source of the objects for which a bucket has no rows. The values are the stored bits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum BaseMode {
    #[default]
    None = 0,
    Fork = 4,
    DeletingFork = 8,
    Import = 16,
    Cache = 256,
}

/// The state of a bucket's history. The values are the stored bits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HistoryMode {
    #[default]
    Off = 0,
    On = 1,
    Full = 3,
}

const FOREIGN_IDS: u64 = 32;
pub(crate) const ROUTES: u64 = 64;
const MOVING: u64 = 128;

impl BucketMode {
    /// Whether the bucket inherits objects from another. An existing bucket can never become a
    /// fork.
    pub const fn is_fork(self) -> bool {
        matches!(self.base, BaseMode::Fork)
    }

    /// Whether the bucket is a fork that is being deleted, and so accepts no new objects.
    pub const fn is_deleting(self) -> bool {
        matches!(self.base, BaseMode::DeletingFork)
    }

    /// Whether objects that have not been copied yet are read from the source of an import.
    pub const fn is_importing(self) -> bool {
        matches!(self.base, BaseMode::Import)
    }

    /// Whether the bucket is a cache of a bucket in another store.
    pub const fn is_cache(self) -> bool {
        matches!(self.base, BaseMode::Cache)
    }

    /// Whether writes save the key's previous state, for snapshots.
    pub const fn has_history(self) -> bool {
        !matches!(self.history, HistoryMode::Off)
    }

    /// Whether the history has reached its size limit.
    pub const fn is_history_full(self) -> bool {
        matches!(self.history, HistoryMode::Full)
    }

    pub(crate) fn ignore_history_limit(&mut self) {
        self.history = self.history.min(HistoryMode::On);
    }

    pub(crate) fn from_bits(bits: Option<u64>) -> Self {
        let has = |mask: u64| bits.unwrap_or(0) & mask == mask;
        let mut bases = [
            BaseMode::Fork,
            BaseMode::DeletingFork,
            BaseMode::Import,
            BaseMode::Cache,
        ]
        .into_iter();
        let mut histories = [HistoryMode::Full, HistoryMode::On].into_iter();
        Self {
            base: bases.find(|it| has(*it as u64)).unwrap_or_default(),
            history: histories.find(|it| has(*it as u64)).unwrap_or_default(),
            has_foreign_ids: has(FOREIGN_IDS),
            has_routes: has(ROUTES),
            is_moving: has(MOVING),
        }
    }

    fn bits(self) -> Option<u64> {
        let bits = self.base as u64
            | self.history as u64
            | (u64::from(self.has_foreign_ids) * FOREIGN_IDS)
            | (u64::from(self.has_routes) * ROUTES)
            | (u64::from(self.is_moving) * MOVING);
        (bits != 0).then_some(bits)
    }
}

/// A use of a bucket that some modes rule out.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Capability {
    Versioning,
    Lifecycle,
    Confinement,
    History,
    SendReplicas,
    ReceiveReplicas,
    Deletion,
    Import,
}

impl Bucket {
    /// Fails if the bucket's mode rules out the capability. The match is exhaustive, so a new base
    /// or capability needs a decision for each pair.
    pub(crate) fn check_allows(&self, capability: Capability) -> Result<()> {
        use BaseMode as B;
        use Capability as C;
        let (name, mode) = (&self.name, self.mode);
        let fork_error = |what: &str| {
            Err(MetadataError::Conflict(format!(
                "a fork can't have {what}: first run `holdfast admin fork detach {name}`"
            )))
        };
        let import_error = |what: &str| {
            Err(MetadataError::Conflict(format!(
                "bucket {name} can't {what} during its import: see `holdfast admin import status {name}`"
            )))
        };
        let cache_error = |what: &str| {
            Err(MetadataError::Conflict(format!(
                "bucket {name} is a cache, so it can't {what}: use an ordinary bucket"
            )))
        };
        match (capability, mode.base) {
            (C::Import, B::None | B::Import) if !mode.has_history() && !mode.has_routes => Ok(()),
            (C::Import, _) => {
                let reason =
                    "has history or replication to another bucket, or is a fork or a cache";
                Err(self.not_importable(reason))
            }
            (C::Versioning, B::Fork | B::DeletingFork) => fork_error("versioning"),
            // Lifecycle rules would miss the objects that a fork reads from its base. They would
            // then expire such an object as soon as a request gives it a row in the fork.
            (C::Lifecycle, B::Fork | B::DeletingFork) => fork_error("lifecycle rules"),
            (C::Confinement, B::Fork | B::DeletingFork) => {
                fork_error("its data confined to regions")
            }
            (C::History, B::DeletingFork) => Err(MetadataError::NoSuchBucket),
            (C::History, B::Import) => import_error("have snapshots or history"),
            (C::SendReplicas, B::Import) => import_error("replicate to another bucket"),
            (C::ReceiveReplicas, B::Import) => import_error("receive replicas"),
            (C::Deletion, B::Import) => import_error("be deleted"),
            (C::Versioning, B::Cache) => cache_error("have versioning"),
            (C::Lifecycle, B::Cache) => cache_error("have lifecycle rules"),
            (C::Confinement, B::Cache) => cache_error("leave its region"),
            (C::History, B::Cache) => cache_error("have snapshots or history"),
            (C::SendReplicas | C::ReceiveReplicas, B::Cache) => cache_error("be replicated"),
            (C::Deletion, B::Cache) => Err(MetadataError::Conflict(format!(
                "bucket {name} is a cache: delete it with `holdfast admin cache remove {name}`"
            ))),
            // A fork passes this check for replication, but is rejected later because it has no
            // versioning.
            (_, B::None)
            | (C::History, B::Fork)
            | (C::Versioning | C::Lifecycle | C::Confinement, B::Import)
            | (C::SendReplicas | C::ReceiveReplicas | C::Deletion, B::Fork | B::DeletingFork) => {
                Ok(())
            }
        }
    }

    /// Fails if clients may not change the bucket's objects.
    ///
    /// # Errors
    /// `Conflict` for a cache.
    pub fn check_writable(&self) -> Result<()> {
        if !self.mode.is_cache() {
            return Ok(());
        }
        Err(MetadataError::Conflict(format!(
            "bucket {} is a read-only cache of another store: write to an ordinary bucket, and replicate that over a \
             link (`holdfast admin link add`)",
            self.name
        )))
    }

    pub(crate) fn not_importable(&self, reason: &str) -> MetadataError {
        MetadataError::Conflict(format!(
            "bucket {} {reason}: an import needs a new or empty bucket. `import start --as NAME` gives it another name here",
            self.name
        ))
    }

    /// Stores the changed mode and returns it. The caller holds the bucket's lock exclusively.
    pub(crate) async fn set_mode(
        &self,
        tx: &mut Tx<'_>,
        change: impl FnOnce(&mut BucketMode),
    ) -> Result<BucketMode> {
        let mut mode = self.mode;
        change(&mut mode);
        if mode != self.mode {
            let sql = "UPDATE buckets SET history_flags = $2 WHERE bucket_id = $1";
            tx.execute(sql, values![self.id.0, mode.bits()]).await?;
        }
        Ok(mode)
    }
}

#[cfg(test)]
mod tests {
    use super::BucketMode;

    #[test]
    fn stored_bits_keep_their_meaning() {
        // No release stores two bases, or a full history that is off.
        for bits in (0..256_u64).filter(|it| (it & 0b1_1100).count_ones() < 2 && it & 3 != 2) {
            let stored = (bits != 0).then_some(bits);
            let mode = BucketMode::from_bits(stored);
            let flags = [
                mode.has_history(),
                mode.is_history_full(),
                mode.is_fork(),
                mode.is_deleting(),
                mode.is_importing(),
                mode.has_foreign_ids,
                mode.has_routes,
                mode.is_moving,
            ];
            assert_eq!(
                flags,
                [1, 2, 4, 8, 16, 32, 64, 128].map(|bit| bits & bit != 0)
            );
            assert_eq!(mode.bits(), stored);
        }
        let cache = BucketMode::from_bits(Some(256));
        assert!(cache.is_cache() && !cache.is_importing());
        assert_eq!(cache.bits(), Some(256));
    }
}
