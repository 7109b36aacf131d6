//! Tests that fragment checks cover every block, and that a new target never holds another fragment
//! of the blob.

use std::assert_matches;
use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_storage_node::memory::MemoryFault as Fault;
use holdfast_types::{FragmentIndex, FragmentStore as _};

use super::{Lab, bytes, location};
use crate::FragmentCheck;

const STRIPE: usize = 4 * 4096;
const LAYOUT: &str = "4+2/4096";

#[tokio::test]
async fn a_fragment_is_good_only_if_every_block_is() {
    let lab = Lab::new(6);
    let receipt = lab.put(LAYOUT, &bytes(300 * STRIPE, 1)).await;
    let location = location(&receipt);
    let fragments: Vec<_> = location.fragments().collect();
    let check = async |at: usize| {
        let (drive, id) = &fragments[at];
        lab.blobs.check_fragment(&location, id.index, *drive).await
    };
    assert_eq!(check(0).await, FragmentCheck::Valid);
    assert!(
        lab.store
            .corrupt_block(fragments[0].0, &fragments[0].1, 299)
    );
    assert_eq!(
        check(0).await,
        FragmentCheck::Corrupt("block 299 is corrupt".to_owned())
    );
    assert!(lab.store.lose(fragments[1].0, &fragments[1].1));
    assert_eq!(check(1).await, FragmentCheck::Missing);
    lab.store.fault(fragments[2].0, Fault::Read);
    assert_matches!(check(2).await, FragmentCheck::Unreadable(_));
    assert_eq!(lab.blobs.memory_use().reads_bytes, 0);
}

#[tokio::test(start_paused = true)]
async fn a_check_reads_long_runs_in_the_memory_of_one_fragment() {
    let lab = Lab::new(6);
    let location = location(&lab.put(LAYOUT, &bytes(256 * STRIPE, 1)).await);
    let (drive, id) = location.fragments().next().unwrap();
    let read = Duration::from_secs(1);
    lab.store.fault(drive, Fault::SlowRead(read));
    let began = tokio::time::Instant::now();
    let mut check = std::pin::pin!(lab.blobs.check_fragment(&location, id.index, drive));
    assert!(futures::poll!(&mut check).is_pending());
    // A short run of 32 blocks, and a long one of 128.
    assert_eq!(lab.blobs.memory_use().reads_bytes, (32 + 128) * 4096);
    assert_eq!(check.await, FragmentCheck::Valid);
    assert_eq!(began.elapsed(), 2 * read);
}

#[tokio::test]
async fn new_places_are_drives_that_have_nothing_of_the_blob() {
    let lab = Lab::new(9);
    let receipt = lab.put(LAYOUT, &bytes(STRIPE, 1)).await;
    let location = location(&receipt);
    let indices = [0, 1, 2, 3].map(FragmentIndex);
    let free: BTreeSet<_> = lab
        .store
        .drives()
        .into_iter()
        .map(|drive| drive.id)
        .filter(|drive| !receipt.placement.drives.contains(&Some(*drive)))
        .collect();
    let targets = lab.blobs.choose_targets(&location, &indices, &[]);
    let (got, drives): (Vec<_>, BTreeSet<_>) = targets.iter().copied().unzip();
    assert_eq!(got, indices[..3], "three drives are free");
    assert_eq!(drives, free);
    let not = [*free.first().unwrap()];
    let targets = lab.blobs.choose_targets(&location, &indices, &not);
    assert_eq!(targets.len(), 2);
    assert!(targets.iter().all(|target| target.1 != not[0]));
}
