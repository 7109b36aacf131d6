//! Loads blocks into the page cache before they are read: see [`holdfast_types::FragmentStore::prefetch`].

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use holdfast_types::{FragmentHeader, Prefetched, StoreError};
use tokio::time::Instant;

use super::health::Health;
use super::index::Slot;
use super::lanes::on_thread;
use super::{Core, LocalDrive, SEGMENTS, blocks, large};
use crate::format::fragment_file::{Geometry, HEAD_LEN};
use crate::format::segment;

/// On a drive that has to seek, such as a hard disk, a prefetch counts as having waited for the
/// disk if it takes longer than this plus 1 ns per byte.
const MAX_QUICK_WITH_SEEKS: Duration = Duration::from_millis(3);
/// The corresponding threshold for flash, whose prefetches stay below it even under load.
const MAX_QUICK_ON_FLASH: Duration = Duration::from_millis(100);

impl LocalDrive {
    pub(crate) async fn prefetch(
        &self,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<Prefetched, StoreError> {
        blocks::check_range(header, first, count)?;
        let core = Arc::clone(&self.open_for(Health::check_readable)?.core);
        let header = header.clone();
        let work = move || load(&core, &header, first..first + count);
        on_thread(&self.health, &self.lanes.prefetches, work).await
    }
}

fn load(
    core: &Core,
    header: &FragmentHeader,
    blocks: Range<u64>,
) -> Result<Prefetched, StoreError> {
    let began = Instant::now();
    let (path, ranges) = match core.slot(&header.id)? {
        None => return Err(core.not_found(&header.id)),
        Some(Slot::File) => (large::path(&header.id), file_ranges(header, blocks)),
        Some(Slot::Packed(packed)) => {
            let path = format!("{SEGMENTS}/{}", segment::file_name(packed.at.segment));
            let record = packed.at.offset..packed.at.offset + u64::from(packed.len);
            (path, Vec::from([record]))
        }
    };
    // The read that follows reports a missing file or a bad sector.
    if let Ok(file) = core.tree.volume.open(&path) {
        if ranges[0].start == 0 && file.is_first_read(0) {
            core.time_header_miss(&*file);
        }
        for range in &ranges {
            file.prefetch(range.clone());
        }
        for range in &ranges {
            let _waits_for_the_range = file.read_at(&mut [0], range.end - 1);
        }
    }
    let bytes = ranges.iter().map(|range| range.end - range.start).sum();
    let threshold = match core.reads_seek() {
        true => MAX_QUICK_WITH_SEEKS,
        false => MAX_QUICK_ON_FLASH,
    };
    Ok(
        match began.elapsed() > threshold + Duration::from_nanos(bytes) {
            true => Prefetched::AfterWaiting,
            false => Prefetched::AtOnce,
        },
    )
}

/// Returns the file ranges that a read of `blocks` needs: the header, their checksums and their
/// data.
fn file_ranges(header: &FragmentHeader, blocks: Range<u64>) -> Vec<Range<u64>> {
    let geometry = Geometry::of(header);
    let (head, end) = (0..2 * HEAD_LEN as u64, geometry.end_of_blocks(blocks.end));
    if blocks.start == 0 && geometry.block_at(0) == head.end {
        return Vec::from_iter(std::iter::once(0..end));
    }
    let table = geometry.entry_at(blocks.start).max(head.end)..geometry.entry_at(blocks.end);
    let all = [head, table, geometry.block_at(blocks.start)..end];
    all.into_iter().filter(|it| !it.is_empty()).collect()
}
