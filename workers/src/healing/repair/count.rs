//! Counts the repair backlog, one page at a time.
//!
//! It scans the *placement sets* (groups of blobs on the same drives) that have *debts* (fragments
//! queued for repair), and sums them by *spares*: the further fragment losses that they can
//! survive.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use holdfast_metadata::placement::index::{SetFilter, SetWalk};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::DriveId;

use super::status::RepairBacklog;

/// A count in progress.
pub(super) struct BacklogCount {
    walk: SetWalk,
    began: Instant,
    pages: u32,
    pub(super) by_spares: BTreeMap<i16, RepairBacklog>,
}

impl BacklogCount {
    pub(super) fn new() -> Self {
        Self {
            walk: SetWalk::new(SetFilter::Damaged),
            began: Instant::now(),
            pages: 0,
            by_spares: BTreeMap::new(),
        }
    }

    /// Reads a page. Returns whether it was the last.
    pub(super) async fn step(
        &mut self,
        metadata: &Metadata,
        is_readable: impl Fn(DriveId) -> bool + Send + Sync,
    ) -> Result<bool, MetadataError> {
        for set in metadata.next_sets(&mut self.walk).await? {
            let debts = u64::from(set.damaged.count_ones());
            let entry = self.by_spares.entry(set.spares(&is_readable));
            let backlog = entry.or_insert(RepairBacklog {
                oldest_ms: set.oldest_ms,
                ..RepairBacklog::default()
            });
            backlog.blobs += set.blobs;
            backlog.fragments += set.blobs * debts;
            backlog.bytes += set.bytes * debts;
            backlog.oldest_ms = backlog.oldest_ms.min(set.oldest_ms);
        }
        self.pages += 1;
        Ok(self.walk.is_at_end())
    }

    /// Returns how long to wait before the next count. A single page needs no pause, even if a
    /// database outage made it slow.
    pub(super) fn pause(&self) -> Duration {
        match self.pages {
            0 | 1 => Duration::ZERO,
            _ => self.began.elapsed() * 4,
        }
    }
}
