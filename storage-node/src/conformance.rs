//! The conformance suite that every fragment store implementation must pass.
//!
//! [`all`] takes a store with at least one online drive (two, to check that drives are independent)
//! and panics if a check fails. The checks delete the fragments that they write.

use std::assert_matches;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_types::{
    BlobId, Deleted, DriveId, DriveState, FragmentHeader, FragmentId, FragmentIndex, FragmentStore,
    FragmentWriter, Generation, Region, StoreError,
};

/// A test fragment with pseudorandom contents.
#[derive(Debug, Clone)]
pub struct Sample {
    /// The fragment's id, layout and blob length.
    pub header: FragmentHeader,
    /// The fragment's blocks.
    pub blocks: Vec<Bytes>,
}

impl Sample {
    /// Creates a fragment of a new blob of `blob_len` bytes in `layout`, with contents derived from
    /// `seed`.
    ///
    /// # Panics
    /// If `layout` is invalid.
    pub fn new(layout: &str, blob_len: u64, seed: u64) -> Self {
        Self::of(BlobId::generate(), layout, blob_len, seed)
    }

    /// Like `new`, but for an existing blob id.
    ///
    /// # Panics
    /// If `layout` is invalid.
    pub fn of(blob: BlobId, layout: &str, blob_len: u64, seed: u64) -> Self {
        let header = FragmentHeader {
            id: FragmentId {
                blob,
                region: Region::parse("local").expect("it is a plain name"),
                generation: Generation(1),
                index: FragmentIndex(0),
            },
            layout: layout.parse().expect("the test gives a layout"),
            blob_len,
        };
        let mut state = seed.wrapping_mul(2).wrapping_add(1);
        let mut byte = || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 56) as u8
        };
        let blocks = (0..header.blocks())
            .map(|number| (0..header.block_len(number)).map(|_| byte()).collect())
            .collect();
        Self { header, blocks }
    }

    /// Writes all blocks and commits the fragment.
    ///
    /// # Errors
    /// Any error from the store.
    pub async fn put(&self, store: &dyn FragmentStore, drive: DriveId) -> Result<(), StoreError> {
        let mut writer = store.create(drive, self.header.clone()).await?;
        for block in &self.blocks {
            writer.write_block(block.clone()).await?;
        }
        writer.commit().await
    }

    /// Reads all blocks of the fragment.
    ///
    /// # Errors
    /// Any error from the store.
    pub async fn read(
        &self,
        store: &dyn FragmentStore,
        drive: DriveId,
    ) -> Result<Vec<Option<Bytes>>, StoreError> {
        Ok(store
            .read(drive, &self.header, 0, self.header.blocks())
            .await?
            .blocks)
    }

    /// Returns the expected result of reading the intact fragment.
    pub fn whole(&self) -> Vec<Option<Bytes>> {
        self.blocks.iter().cloned().map(Some).collect()
    }

    async fn remove(&self, store: &dyn FragmentStore, drive: DriveId) {
        let deleted = store
            .delete(drive, &self.header.id)
            .await
            .expect("the drive is well");
        assert_eq!(deleted, Deleted::Removed);
    }
}

async fn read_many_returns_each_fragment(store: &dyn FragmentStore, drive: DriveId) {
    let [one, absent, two] =
        [(4096, 1), (10, 2), (1, 3)].map(|(len, seed)| Sample::new("copies:3", len, seed));
    for sample in [&one, &two] {
        sample.put(store, drive).await.expect("the drive is well");
    }
    let headers = [&one, &absent, &two, &one].map(|sample| sample.header.clone());
    let read = store.read_many(drive, &headers).await;
    let expected = [one.whole(), vec![None], two.whole(), one.whole()].concat();
    assert_eq!(read.expect("the drive is well"), expected);
    for sample in [&one, &two] {
        sample.remove(store, drive).await;
    }
}

/// Runs all conformance checks.
///
/// # Panics
/// If a check fails.
pub async fn all(store: &dyn FragmentStore) {
    let online: Vec<DriveId> = store
        .drives()
        .iter()
        .filter(|drive| drive.state == DriveState::Online)
        .map(|drive| drive.id)
        .collect();
    let drive = *online.first().expect("the store has an online drive");
    written_fragments_read_back(store, drive).await;
    any_range_of_blocks_can_be_read(store, drive).await;
    an_id_cannot_be_written_twice(store, drive).await;
    a_dropped_writer_leaves_nothing(store, drive).await;
    a_cancelled_commit_leaves_all_or_nothing(store, drive).await;
    contract_violations_are_rejected(store, drive).await;
    a_mismatched_header_is_refused(store, drive).await;
    deleted_fragments_are_absent(store, drive).await;
    a_listing_is_in_order_and_complete(store, drive).await;
    concurrent_operations_do_not_mix(store, drive).await;
    read_many_returns_each_fragment(store, drive).await;
    an_unknown_drive_is_unavailable(store).await;
    if let Some(other) = online.get(1) {
        drives_are_independent(store, drive, *other).await;
    }
}

/// Returns samples around each size boundary: blocks, pages, and the limit for packing into a
/// segment.
fn samples() -> Vec<Sample> {
    let shapes = [
        ("copies:1", 1),
        ("copies:3", 4096),
        ("copies:3", 131_071),
        ("copies:3", 131_072),
        ("copies:3", 131_073),
        ("copies:2", 400_001),
        ("4+2", 5),
        ("4+2", 524_288),
        ("4+2", 524_289),
        ("4+2", 2_000_003),
        ("1+0/4096", 131_072),
        ("1+0/4096", 131_073),
        ("1+1/4096", 3_000_000),
        ("2+1/1048576", 5_000_000),
    ];
    (1..)
        .zip(shapes)
        .map(|(seed, (layout, len))| Sample::new(layout, len, seed))
        .collect()
}

async fn written_fragments_read_back(store: &dyn FragmentStore, drive: DriveId) {
    for sample in samples() {
        let shape = format!("{} {}", sample.header.layout, sample.header.blob_len);
        sample.put(store, drive).await.expect(&shape);
        assert_eq!(
            sample.read(store, drive).await.expect(&shape),
            sample.whole(),
            "{shape}"
        );
        assert_eq!(
            store.stat(drive, &sample.header.id).await.expect(&shape),
            sample.header
        );
        sample.remove(store, drive).await;
    }
}

async fn any_range_of_blocks_can_be_read(store: &dyn FragmentStore, drive: DriveId) {
    for sample in [
        Sample::new("1+0/4096", 30_000, 21),
        Sample::new("1+0/65536", 500_000, 22),
    ] {
        sample.put(store, drive).await.expect("the drive is well");
        let whole = sample.whole();
        for first in 0..whole.len() {
            for count in 0..=whole.len() - first {
                let read = store
                    .read(drive, &sample.header, first as u64, count as u64)
                    .await;
                assert_eq!(
                    read.expect("it is there").blocks,
                    whole[first..first + count]
                );
            }
        }
        sample.remove(store, drive).await;
    }
}

async fn an_id_cannot_be_written_twice(store: &dyn FragmentStore, drive: DriveId) {
    for len in [1000, 1_000_000] {
        let first = Sample::new("copies:2", len, 31);
        let second = Sample::of(first.header.id.blob, "copies:2", len, 32);
        let id = &first.header.id;
        let refused = |again: Result<(), StoreError>| {
            assert_matches!(again, Err(StoreError::Exists { id: found, .. }) if found == *id);
        };
        // The writer that reaches the drive first wins. With a remote store, that may be either
        // one.
        let writer = begin_write(store, drive, &first, first.blocks.len()).await;
        let other = second.put(store, drive).await;
        let (winner, loser) = match writer.commit().await {
            Ok(()) => (&first, other),
            lost => (&second, lost),
        };
        refused(loser);
        refused(first.put(store, drive).await);
        refused(second.put(store, drive).await);
        assert_eq!(
            winner.read(store, drive).await.expect("it is there"),
            winner.whole()
        );
        winner.remove(store, drive).await;
    }
}

async fn a_dropped_writer_leaves_nothing(store: &dyn FragmentStore, drive: DriveId) {
    for len in [1000, 1_000_000] {
        let sample = Sample::new("copies:2", len, 41);
        let id = &sample.header.id;
        for written in 0..=sample.blocks.len() {
            drop(begin_write(store, drive, &sample, written).await);
            assert_matches!(
                store.stat(drive, id).await,
                Err(StoreError::NotFound { .. })
            );
        }
        // The fragment id can be written again.
        put_when_id_is_free(store, drive, &sample).await;
        sample.remove(store, drive).await;
    }
}

/// Creates a writer and writes `count` blocks. Retries while the id is in use, because a dropped
/// writer is cleaned up in the background.
async fn begin_write(
    store: &dyn FragmentStore,
    drive: DriveId,
    sample: &Sample,
    count: usize,
) -> Box<dyn FragmentWriter> {
    let attempt = async || {
        let mut writer = store.create(drive, sample.header.clone()).await?;
        for block in &sample.blocks[..count] {
            writer.write_block(block.clone()).await?;
        }
        Ok(writer)
    };
    retry_while_id_in_use(attempt).await
}

async fn put_when_id_is_free(store: &dyn FragmentStore, drive: DriveId, sample: &Sample) {
    retry_while_id_in_use(async || sample.put(store, drive).await).await;
}

async fn retry_while_id_in_use<T>(attempt: impl AsyncFn() -> Result<T, StoreError>) -> T {
    for _ in 0..1000 {
        match attempt().await {
            Err(StoreError::Exists { .. }) => {
                tokio::time::sleep(std::time::Duration::from_millis(5)).await;
            }
            other => return other.expect("the drive is well"),
        }
    }
    panic!("the identity of a dropped writer was not freed in 5 s");
}

async fn a_cancelled_commit_leaves_all_or_nothing(store: &dyn FragmentStore, drive: DriveId) {
    for (len, polls) in [1000, 600_000]
        .into_iter()
        .flat_map(|len| [(len, 0), (len, 1), (len, 2)])
    {
        let sample = Sample::new("copies:2", len, 51);
        let writer = begin_write(store, drive, &sample, sample.blocks.len()).await;
        let mut commit = writer.commit();
        for _ in 0..polls {
            if futures::poll!(&mut commit).is_ready() {
                break;
            }
        }
        drop(commit);
        // The fragment may still become visible, but only complete. Until then its id may be in
        // use.
        for _ in 0..1000 {
            match sample.put(store, drive).await {
                Ok(()) => {
                    sample.remove(store, drive).await;
                    break;
                }
                Err(StoreError::Exists { .. }) => {
                    if let Ok(read) = sample.read(store, drive).await {
                        assert_eq!(read, sample.whole());
                        sample.remove(store, drive).await;
                        break;
                    }
                    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
                }
                Err(other) => panic!("{other}"),
            }
        }
    }
}

async fn contract_violations_are_rejected(store: &dyn FragmentStore, drive: DriveId) {
    fn is_contract_error<T>(done: Result<T, StoreError>) -> bool {
        matches!(done, Err(StoreError::Contract(_)))
    }
    let empty = Sample::new("4+2", 0, 61);
    assert!(is_contract_error(
        store.create(drive, empty.header.clone()).await
    ));
    for len in [10_000, 1_000_000] {
        let sample = Sample::new("copies:2", len, 62);
        let id = &sample.header.id;
        let mut writer = store
            .create(drive, sample.header.clone())
            .await
            .expect("it is new");
        let short = sample.blocks[0].slice(1..);
        assert!(
            is_contract_error(writer.write_block(short).await),
            "a short block"
        );
        drop(writer);
        let writer = begin_write(store, drive, &sample, 0).await;
        assert!(is_contract_error(writer.commit().await), "no block at all");
        let mut writer = begin_write(store, drive, &sample, sample.blocks.len()).await;
        let extra = sample.blocks[0].clone();
        assert!(
            is_contract_error(writer.write_block(extra).await),
            "a block too many"
        );
        drop(writer);
        assert_matches!(
            store.stat(drive, id).await,
            Err(StoreError::NotFound { .. })
        );

        put_when_id_is_free(store, drive, &sample).await;
        let blocks = sample.header.blocks();
        for (first, count) in [(0, blocks + 1), (blocks, 1), (u64::MAX, 2)] {
            assert!(is_contract_error(
                store.read(drive, &sample.header, first, count).await
            ));
        }
        sample.remove(store, drive).await;
    }
}

async fn a_mismatched_header_is_refused(store: &dyn FragmentStore, drive: DriveId) {
    for len in [1000, 1_000_000] {
        let sample = Sample::new("4+2", len, 71);
        sample.put(store, drive).await.expect("the drive is well");
        let mut longer = sample.header.clone();
        longer.blob_len += 4;
        let mut other_layout = sample.header.clone();
        other_layout.layout = "4+1".parse().expect("it is a layout");
        for header in [longer, other_layout] {
            let read = store.read(drive, &header, 0, 1).await;
            assert!(
                matches!(read, Err(StoreError::Corrupt { .. })),
                "{header:?}: {read:?}"
            );
        }
        for change in [change_generation, change_index, change_region] {
            let mut header = sample.header.clone();
            change(&mut header.id);
            let read = store.read(drive, &header, 0, 1).await;
            assert!(
                matches!(read, Err(StoreError::NotFound { .. })),
                "{header:?}: {read:?}"
            );
            let deleted = store
                .delete(drive, &header.id)
                .await
                .expect("the drive is well");
            assert_eq!(deleted, Deleted::Absent, "{header:?}");
        }
        assert_eq!(
            sample.read(store, drive).await.expect("it is there"),
            sample.whole()
        );
        sample.remove(store, drive).await;
    }
}

fn change_generation(id: &mut FragmentId) {
    id.generation.0 += 1;
}

fn change_index(id: &mut FragmentId) {
    id.index.0 += 1;
}

fn change_region(id: &mut FragmentId) {
    id.region = Region::parse("elsewhere").expect("it is a plain name");
}

async fn deleted_fragments_are_absent(store: &dyn FragmentStore, drive: DriveId) {
    for len in [1000, 1_000_000] {
        let sample = Sample::new("copies:2", len, 81);
        let id = &sample.header.id;
        assert_eq!(
            store.delete(drive, id).await.expect("the drive is well"),
            Deleted::Absent
        );
        sample.put(store, drive).await.expect("the drive is well");
        sample.remove(store, drive).await;
        assert_eq!(
            store.delete(drive, id).await.expect("the drive is well"),
            Deleted::Absent
        );
        assert_matches!(
            store.stat(drive, id).await,
            Err(StoreError::NotFound { .. })
        );
        assert_matches!(
            sample.read(store, drive).await,
            Err(StoreError::NotFound { .. })
        );
        assert!(!list_all(store, drive).await.contains(id));
        // The same id may be written again with different contents.
        let again = Sample::of(id.blob, "copies:2", len, 82);
        again.put(store, drive).await.expect("the drive is well");
        assert_eq!(
            again.read(store, drive).await.expect("it is there"),
            again.whole()
        );
        let both = tokio::join!(store.delete(drive, id), store.delete(drive, id));
        let both = [
            both.0.expect("the drive is well"),
            both.1.expect("the drive is well"),
        ];
        assert_eq!(
            both.iter()
                .filter(|deleted| **deleted == Deleted::Removed)
                .count(),
            1
        );
    }
}

async fn list_all(store: &dyn FragmentStore, drive: DriveId) -> Vec<FragmentId> {
    store
        .list(drive, None, usize::MAX)
        .await
        .expect("the drive is well")
}

async fn a_listing_is_in_order_and_complete(store: &dyn FragmentStore, drive: DriveId) {
    let samples: Vec<Sample> = (0..20)
        .map(|seed| Sample::new("copies:1", if seed % 4 == 0 { 200_000 } else { 50 }, seed))
        .collect();
    for sample in &samples {
        sample.put(store, drive).await.expect("the drive is well");
    }
    let mut expected: Vec<FragmentId> = samples
        .iter()
        .map(|sample| sample.header.id.clone())
        .collect();
    expected.sort();
    let all = list_all(store, drive).await;
    assert!(all.is_sorted());
    assert!(expected.iter().all(|id| all.binary_search(id).is_ok()));
    for page_len in [1, 3, 100] {
        let mut paged = Vec::new();
        loop {
            let page = store
                .list(drive, paged.last(), page_len)
                .await
                .expect("the drive is well");
            assert!(page.len() <= page_len);
            if page.is_empty() {
                break;
            }
            paged.extend(page);
        }
        assert_eq!(paged, all, "in pages of {page_len}");
    }
    for sample in &samples {
        sample.remove(store, drive).await;
    }
}

async fn concurrent_operations_do_not_mix(store: &dyn FragmentStore, drive: DriveId) {
    let samples: Vec<Sample> = (0..64)
        .map(|seed| {
            Sample::new(
                "1+0/65536",
                if seed % 8 == 0 {
                    300_000
                } else {
                    seed * 900 + 1
                },
                seed,
            )
        })
        .collect();
    let done = join_all(samples.iter().map(|sample| sample.put(store, drive))).await;
    assert!(done.iter().all(Result::is_ok), "{done:?}");
    let (deleted, kept) = samples.split_at(32);
    let (removed, read) = tokio::join!(
        join_all(
            deleted
                .iter()
                .map(|sample| store.delete(drive, &sample.header.id))
        ),
        join_all(kept.iter().map(|sample| sample.read(store, drive))),
    );
    assert!(
        removed
            .iter()
            .all(|done| matches!(done, Ok(Deleted::Removed)))
    );
    for (sample, read) in kept.iter().zip(read) {
        assert_eq!(read.expect("it is there"), sample.whole());
    }
    for sample in deleted {
        assert_matches!(
            sample.read(store, drive).await,
            Err(StoreError::NotFound { .. })
        );
    }
    for sample in kept {
        sample.remove(store, drive).await;
    }
}

async fn an_unknown_drive_is_unavailable(store: &dyn FragmentStore) {
    let sample = Sample::new("copies:1", 10, 91);
    let nowhere = DriveId::generate();
    let refused = sample.put(store, nowhere).await;
    assert_matches!(refused, Err(StoreError::Unavailable { drive, .. }) if drive == nowhere);
    let refused = store.list(nowhere, None, 1).await;
    assert_matches!(refused, Err(StoreError::Unavailable { drive, .. }) if drive == nowhere);
}

async fn drives_are_independent(store: &dyn FragmentStore, one: DriveId, other: DriveId) {
    let first = Sample::new("copies:2", 1000, 95);
    let second = Sample::of(first.header.id.blob, "copies:2", 1000, 96);
    first.put(store, one).await.expect("the drive is well");
    assert_matches!(
        second.read(store, other).await,
        Err(StoreError::NotFound { .. })
    );
    second.put(store, other).await.expect("the drive is well");
    assert_eq!(
        first.read(store, one).await.expect("it is there"),
        first.whole()
    );
    assert_eq!(
        second.read(store, other).await.expect("it is there"),
        second.whole()
    );
    first.remove(store, one).await;
    assert_eq!(
        second.read(store, other).await.expect("it is there"),
        second.whole()
    );
    second.remove(store, other).await;
}
