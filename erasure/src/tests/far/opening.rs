//! Tests how fast the window grows during a process's first transfer, when connections are in TCP
//! slow start.

use super::*;

fn cold_lab(bytes_per_sec: u64) -> (Lab, Arc<Link>) {
    let (lab, link) = far_lab(bytes_per_sec);
    link.state.lock().connections = Some(Vec::new());
    (lab, link)
}

#[tokio::test(start_paused = true)]
async fn the_first_download_of_512_mib_loses_few_round_trips() {
    let (mbits, mut lost) = ([1000, 1500, 2000, 3000, 4000], Duration::ZERO);
    for mbit in mbits {
        let (lab, _) = cold_lab(mbit * MBIT);
        let part = blob(&lab, 8).await;
        let (began, shard) = (Instant::now(), download(&lab.blobs, &part, 64));
        shard.for_each(|block| async { drop(block.unwrap()) }).await;
        lost += began.elapsed() - Duration::from_secs(512 << 20) / (mbit * MBIT) as u32;
    }
    let round_trips = lost.div_duration_f64(ROUND_TRIP) / mbits.len() as f64;
    println!("{round_trips:.1} round trips beyond the time of the bytes");
    assert!(round_trips <= 23.0);
}

#[tokio::test(start_paused = true)]
async fn the_first_copies_fill_no_long_queue_on_a_slow_link() {
    for mbit in [5, 10, 20, 50, 100] {
        let (lab, link) = cold_lab(mbit * MBIT);
        copy(&lab.blobs, &blob(&lab, 8).await, 2);
        let mut longest_bytes = 0;
        for _ in 0..1000 {
            sleep(SECOND / 100).await;
            longest_bytes = longest_bytes.max(link.queued_bytes());
        }
        let longest_ms = 1000 * longest_bytes / (mbit * MBIT);
        println!("{mbit} Mbit/s: {longest_ms} ms");
        let load = load(&link, 30).await;
        assert!(longest_ms <= 1200);
        assert!(load.percent >= 85 && load.mean_queued_bytes <= mbit * MBIT / 10 + 2 * BLOCK);
    }
}

#[tokio::test(start_paused = true)]
async fn late_status_requests_do_not_close_the_window_of_a_fast_link_without_a_queue() {
    let (lab, link) = far_lab(1000 * MBIT);
    copy(&lab.blobs, &blob(&lab, 8).await, 16);
    sleep(5 * SECOND).await;
    link.state.lock().status_delay = 3 * ROUND_TRIP;
    let load = load(&link, 8).await;
    assert!(load.percent >= 85 && load.mean_queued_bytes <= 1000 * MBIT / 5);
}
