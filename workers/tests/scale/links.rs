//! Tests that more processes speed up a repair that is limited by each process's network link.

use std::time::{Duration, Instant};

use holdfast_types::DriveState;
use holdfast_workers::{Leases, MoveWorker, Orders, Workers};

use crate::load::Size;
use crate::store::Store;

const SIZE: Size = Size {
    objects: 8000,
    object_len: 1 << 20,
    drives: 16,
    drives_per_node: 2,
};
/// 1 Gbit/s, for both directions together.
const LINK_BYTES_PER_SECOND: u64 = 125_000_000;
const DEADLINE: Duration = Duration::from_secs(600);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "measures time: tests/perf/scale runs it"]
async fn repair_with_one_and_with_four_processes() {
    println!("\nrepair of a node, with objects of 1 MiB and a link of 1 Gbit/s for each process");
    let (Some(one), Some(four)) = (repair_time(1).await, repair_time(4).await) else {
        return;
    };
    println!(
        "four processes are {:.2} times as fast as one",
        one.div_duration_f64(four)
    );
}

/// Measures the repair of a node with `count` processes. The first holds the lease, and all run
/// their workers as in production.
async fn repair_time(count: usize) -> Option<Duration> {
    let store = Store::load(SIZE).await?;
    let drives = store.drives_of_node(0);
    drives
        .iter()
        .for_each(|drive| store.nodes.set_state(*drive, DriveState::Missing));
    let lost = store.nodes.fragments_on(&drives);
    let mut processes = Vec::new();
    for number in 0..count {
        let process = store
            .start_process(store.nodes.over_link(LINK_BYTES_PER_SECOND))
            .await;
        let workers = Workers::leased(Leases::new(
            process.metadata.clone(),
            format!("worker-{number}"),
        ));
        processes.push((process, workers));
    }
    let (first, workers) = &processes[0];
    first.update_index().await;
    first.find_lost().await;

    let began = Instant::now();
    let unthrottled = Orders {
        pace: Some(100),
        paused: false,
    };
    workers.table().remember("repair", unthrottled);
    workers.start(first.repairer().0);
    for (process, workers) in &processes {
        let helper = MoveWorker::new(
            process.metadata.clone(),
            process.blobs.clone(),
            process.fragments.clone(),
        );
        workers.start(helper.beside(workers));
    }
    while store.nodes.written() < lost || !first.metadata.debts(None, 1).await.unwrap().is_empty() {
        assert!(began.elapsed() < DEADLINE, "{:#?}", workers.table().list());
        first.update_index().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let elapsed = began.elapsed();
    let requests = store.nodes.requests() as f64 / lost as f64;
    println!(
        "processes: {count}, fragments: {lost}, requests per fragment: {requests:.2}, seconds: {:.1}",
        elapsed.as_secs_f64()
    );
    for (process, workers) in processes {
        workers.stop(DEADLINE).await;
        process.metadata.close().await;
    }
    Some(elapsed)
}
