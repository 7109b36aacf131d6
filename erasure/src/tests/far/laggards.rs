//! Tests that one slow node or hanging drive does not slow down all reads.

use super::*;

#[tokio::test(start_paused = true)]
async fn reads_go_around_a_single_lagging_node() {
    let ((lab, link), data) = (far_lab(100 * MBIT), bytes(100_000, 1));
    let receipt = lab.put("4+2/4096", &data).await;
    let others = receipt.placement.drives[1..].iter().flatten();
    link.state.lock().near.extend(others);
    for _ in 0..20 {
        lab.store.take_reads();
        assert_eq!(lab.get(&receipt).await.unwrap(), data);
    }
    assert!(lab.store.take_reads().iter().all(|it| it.index.0 != 0));
}

#[tokio::test(start_paused = true)]
async fn queued_calls_to_a_hanging_drive_do_not_block_the_route() {
    let (lab, link) = far_lab(5 * MBIT);
    let blob = blob(&lab, 8).await;
    copy(&lab.blobs, &blob, 32);
    sleep(10 * SECOND).await;
    let drive = blob.placement.drives[0].unwrap();
    lab.store.fault(drive, MemoryFault::HangRead);
    assert!(load(&link, 120).await.percent >= 60);
}
