//! Stores the journal of PostgreSQL ([`holdfast_metadata::recovery::row_journal`]), a continuous
//! metadata backup, on the drives of one region.
//!
//! `writer` stores a *segment* of changes every two seconds, `maintenance` repairs and trims the
//! files, and `holders` chooses their drives. Consecutive segments form a *chain*. A *walk* copies
//! all tables into the chain, so that older segments become unnecessary.

mod holders;
mod maintenance;
mod merging;
mod points;
mod writer;

use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_macros::boxed;
use holdfast_metadata::recovery::row_journal::{RegionJournal, Survey};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{DriveId, FragmentStore, JournalStore};

use self::holders::{can_store_journal, has_enough_copies};
pub use self::maintenance::JournalMaintenance;
pub use self::writer::JournalWriter;

/// The database, and the drives of this process's region on which its journal is stored.
#[derive(Clone)]
pub struct JournalDrives {
    /// The database, which must be PostgreSQL.
    pub metadata: Metadata,
    /// The source of the drives' states and locations.
    pub drives: Arc<dyn FragmentStore>,
    /// The drives' journal files.
    pub files: Arc<dyn JournalStore>,
    /// The drives' marks: counters that reveal a rolled-back database.
    pub marks: Option<crate::Marks>,
}

impl JournalDrives {
    /// Counts the files on a draining drive that a recovery needs, and that lack enough copies on
    /// other drives. Waits up to ten seconds for the maintenance worker to copy them.
    #[boxed]
    pub async fn files_left_on(&self, leaving: DriveId) -> usize {
        let end = Instant::now() + Duration::from_secs(10);
        loop {
            let drives = self.drives.drives();
            let survey = self.survey().await;
            let staying = Vec::from_iter(
                drives
                    .iter()
                    .filter(|it| it.id != leaving && can_store_journal(it)),
            );
            let needs_copy = |holders: &&Vec<DriveId>| {
                let others = staying
                    .iter()
                    .copied()
                    .filter(|it| holders.contains(&it.id));
                holders.contains(&leaving) && !has_enough_copies(&Vec::from_iter(others), &drives)
            };
            // If all drives of a region are being removed, its journal is given up too, so no file
            // is needed.
            let needed = survey
                .plan(u64::MAX)
                .into_iter()
                .filter(|_| !staying.is_empty())
                .flat_map(|it| it.files);
            let left = needed
                .map(|it| &survey.files[&it])
                .filter(needs_copy)
                .count();
            if left == 0 || Instant::now() > end {
                return left;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Lists the files on the readable drives.
    async fn survey(&self) -> Survey {
        let drives = self.drives.drives();
        let readable = drives.iter().filter(|it| it.state.readable());
        Survey::take(&*self.files, readable.map(|it| it.id).collect()).await
    }

    async fn journal(&self) -> Result<Option<RegionJournal>, MetadataError> {
        let mut all = self.metadata.region_journals().await?.into_iter();
        Ok(all.find(|it| it.region == *self.metadata.region()))
    }

    /// Returns the number of copies of each file. The journal survives as many lost drives as the
    /// objects of any policy, and at least one.
    async fn wanted_copies(&self) -> Result<usize, MetadataError> {
        let policies = self.metadata.policies().await?;
        let schemes = policies
            .iter()
            .flat_map(|it| it.schemes_in(self.metadata.region()));
        Ok(schemes
            .map(|it| usize::from(it.layout.m()))
            .fold(1, usize::max)
            + 1)
    }
}
