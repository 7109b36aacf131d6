//! Reads fragments for the scrub, to verify their checksums.
//!
//! Each call reads one piece of a fragment: at most [`PIECE_BYTES`], or one block if that is
//! longer. It uses the same concurrency limit, checks and counters as any read. It asks for the
//! data to be read from the device, because the page cache would hide corruption on disk.

use std::sync::Arc;

use holdfast_types::{DriveId, FragmentHeader, FragmentId, StoreError};

use super::health::{Health, is_disk_fault};
use super::index::Slot;
use super::lanes::on_thread;
use super::{LocalDrive, large};
use crate::disk::{Cache, DiskFile};
use crate::failure::Failure;
use crate::format::segment;
use crate::scrub::ScrubProgress;
use crate::scrub::cursor::{self, Cursor, CursorFiles};

/// The bytes that one call reads. Any disk reads this much in well under 0.1 s.
const PIECE_BYTES: u64 = 1 << 20;

/// The result of verifying one piece of a fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum PieceCheck {
    /// The piece is intact.
    Intact {
        /// Bytes that were read.
        bytes: u64,
        /// The next block to verify, or `None` at the end of the fragment.
        next: Option<u64>,
    },
    /// The drive has no such fragment.
    NotFound,
    /// A block or the header is corrupt or unreadable.
    Corrupt,
}

impl LocalDrive {
    pub(crate) const fn id(&self) -> DriveId {
        self.config.id
    }

    pub(crate) const fn scrub_period_ms(&self) -> u64 {
        self.store.scrub_period_seconds.saturating_mul(1000)
    }

    pub(crate) fn location(&self) -> String {
        self.path().display().to_string()
    }

    pub(crate) fn scrub_progress(&self) -> ScrubProgress {
        *self.scrub.lock()
    }

    pub(crate) fn set_scrub_progress(&self, progress: ScrubProgress) {
        *self.scrub.lock() = progress;
    }

    /// Returns the number of fragments on the drive.
    pub(crate) fn fragment_count(&self) -> Result<u64, StoreError> {
        Ok(self.open_for(Health::check_readable)?.core.index.count())
    }

    /// Returns whether the index lists the fragment, meaning that it was written and not deleted.
    pub(crate) async fn is_listed(&self, id: &FragmentId) -> Result<bool, StoreError> {
        let running = self.open_for(Health::check_readable)?;
        Ok(self.slot(&running.core, id).await?.is_some())
    }

    /// Verifies one piece of a fragment, starting at block `first`.
    ///
    /// Errors: the result is unknown because the drive is unavailable or the process lacks a
    /// resource.
    pub(crate) async fn verify_piece(
        &self,
        id: &FragmentId,
        first: u64,
    ) -> Result<PieceCheck, StoreError> {
        let header = match self.stat(id).await {
            Ok(header) => header,
            Err(error) => return self.classify_error(error),
        };
        let count = blocks_per_piece(&header, first);
        match self.read(&header, first, count, Cache::Bypass).await {
            Ok(read) if read.blocks.iter().any(Option::is_none) => Ok(PieceCheck::Corrupt),
            Ok(read) => {
                let bytes = read.blocks.iter().flatten().map(|b| b.len() as u64).sum();
                self.counters.scrubbed_bytes.add(bytes);
                let next = first + count;
                Ok(PieceCheck::Intact {
                    bytes,
                    next: (next < header.blocks()).then_some(next),
                })
            }
            Err(error) => self.classify_error(error),
        }
    }

    /// Converts a read error to a finding about the fragment, or returns it if it is inconclusive.
    fn classify_error(&self, error: StoreError) -> Result<PieceCheck, StoreError> {
        match &error {
            StoreError::NotFound { .. } => Ok(PieceCheck::NotFound),
            StoreError::Corrupt { .. } => Ok(PieceCheck::Corrupt),
            // If the error has made the drive faulty, blame the drive and not the fragment.
            StoreError::Io { source, .. } if self.health.check_readable().is_ok() => {
                let failure = source.get_ref().and_then(|e| e.downcast_ref::<Failure>());
                match failure {
                    Some(failure) if is_disk_fault(failure) => Ok(PieceCheck::Corrupt),
                    _ => Err(error),
                }
            }
            _ => Err(error),
        }
    }

    /// Adds a fragment that the scrub found corrupt to the drive's count of damaged fragments. An
    /// ordinary read counts only bad checksums and headers, whereas the scrub also counts a
    /// fragment that fails with an I/O error.
    pub(crate) fn record_corrupt(&self, id: &FragmentId) {
        self.health.record_damage(id);
    }

    /// Counts a fragment that was verified completely or found bad.
    pub(crate) fn count_verified(&self, found_bad: bool) {
        self.counters.scrubbed_fragments.one();
        if found_bad {
            self.counters.scrub_findings.one();
        }
    }

    /// Evicts a fragment from the page cache. Consecutive small fragments share a segment, so a
    /// segment is evicted only if it differs from `segment`, the one evicted last. Returns the new
    /// value for `segment`.
    pub(crate) async fn evict_cache(
        &self,
        id: &FragmentId,
        segment: Option<u64>,
    ) -> Result<Option<u64>, StoreError> {
        let core = Arc::clone(&self.open_for(Health::check_readable)?.core);
        let id = id.clone();
        on_thread(&self.health, &self.lanes.reads, move || {
            match core.slot(&id)? {
                None => Ok(segment),
                Some(Slot::File) => {
                    large::evict_cache(&core, &id);
                    Ok(segment)
                }
                Some(Slot::Packed(packed)) => {
                    let number = packed.at.segment;
                    let path = format!("{}/{}", super::SEGMENTS, segment::file_name(number));
                    if segment != Some(number)
                        && let Ok(file) = core.tree.volume.open(&path)
                    {
                        DiskFile::evict_cache(&*file);
                    }
                    Ok(Some(number))
                }
            }
        })
        .await
    }

    /// Loads the scrub's saved position. The result has no cursor if no readable one exists.
    pub(crate) async fn load_cursor(&self) -> Result<CursorFiles, StoreError> {
        let core = Arc::clone(&self.open_for(Health::check_readable)?.core);
        on_thread(&self.health, &self.lanes.reads, move || {
            cursor::load(&core.tree, core.id).map_err(|failure| core.fail(failure))
        })
        .await
    }

    /// Durably saves a cursor, replacing those in `stored`.
    pub(crate) async fn save_cursor(
        &self,
        cursor: Cursor,
        mut stored: CursorFiles,
    ) -> Result<CursorFiles, StoreError> {
        let core = Arc::clone(&self.open_for(Health::check_deletable)?.core);
        on_thread(&self.health, &self.lanes.writes, move || {
            let _gate = core.enter()?;
            core.health.check_deletable()?;
            cursor::save(&core.tree, core.id, cursor, &mut stored)
                .map_err(|failure| core.fail(failure))?;
            Ok(stored)
        })
        .await
    }
}

fn blocks_per_piece(header: &FragmentHeader, first: u64) -> u64 {
    let at_once = (PIECE_BYTES / u64::from(header.layout.block_len()).max(1)).max(1);
    at_once.min(header.blocks().saturating_sub(first))
}
