//! Measures the cost of requests with counts that don't depend on machine load. The test fails if a
//! count grows by more than a tenth.
//!
//! Signed requests go through the whole gateway, without a socket, to SQLite with its journal and
//! six real folders. After a justified increase or a saving, copy the table that `--nocapture`
//! prints into `recorded.txt`.

#![allow(clippy::unwrap_used, reason = "a test may panic")]

mod store;

use std::alloc::System;
use std::assert_matches;
use std::fmt::Write as _;
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_codec::{Code, Codec, Vectorized};
use holdfast_digest::Md5Stream;
use stats_alloc::{INSTRUMENTED_SYSTEM, StatsAlloc};

use crate::store::{Store, signed};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// The measured counts. Tasks are spawned futures and jobs for blocking threads, each of which is a
/// handoff. Disk calls are counted on the drives.
const COUNTS: [&str; 4] = ["allocations", "tasks", "statements", "disk-calls"];
type Counts = [u64; COUNTS.len()];

/// Number of rounds. The minimum is used, because timers and cold caches only add to a count.
const ROUNDS: usize = 9;

async fn counts(store: &Store) -> Counts {
    // Tokio numbers its tasks consecutively, which `the_counters_count` checks.
    let task = tokio::spawn(async { tokio::task::id() }).await.unwrap();
    let stats = ALLOCATOR.stats();
    [
        (stats.allocations + stats.reallocations) as u64,
        task.to_string().parse().unwrap(),
        store.statements(),
        store.disk_calls(),
    ]
}

/// Measures the cost of the futures that `prepare` creates, one per round.
async fn cost<F: Future>(store: &Store, mut prepare: impl FnMut(usize) -> F) -> Counts {
    let mut least = [u64::MAX; _];
    for round in 0..ROUNDS {
        let work = prepare(round);
        store.warm_up().await;
        let before = counts(store).await;
        work.await;
        let mut after = counts(store).await;
        after[1] -= 1; // The task that asked for its number.
        least = std::array::from_fn(|at| least[at].min(after[at] - before[at]));
    }
    least
}

/// Runs `work` with Tokio's clock paused, so that every read takes zero time however busy the
/// machine is. The store adapts to read latency: slow reads share no thread, and are prefetched and
/// hedged.
async fn with_stopped_clock<T>(work: impl Future<Output = T>) -> T {
    let (_running, ended) = mpsc::channel::<()>();
    // Without a blocking job, an idle runtime would advance its paused clock to the next timer. The timeout ends a hang.
    tokio::task::spawn_blocking(move || ended.recv_timeout(Duration::from_secs(600)));
    tokio::time::pause();
    let done = work.await;
    tokio::time::resume();
    done
}

/// Measures later reads of one object. A drive's first 16 reads are prefetched whatever their
/// speed, and placements are random.
async fn of_repeated_get<F: Future>(store: &Store, get: impl Fn() -> F) -> Counts {
    for _ in 0..16 {
        get().await;
    }
    cost(store, |_| get()).await
}

async fn the_counters_count(store: &Store) {
    let counted = cost(store, |_| async {
        tokio::task::spawn_blocking(|| ()).await
    })
    .await;
    assert_matches!(counted, [(1..), 1, 0, 0]);
}

async fn of_codec(store: &Store) -> Counts {
    let (codec, code) = (&Vectorized::new(), Code::new(4, 2).unwrap());
    let block = &vec![7; 128 << 10][..];
    cost(store, |_| {
        let (mut first, mut second) = (block.to_vec(), block.to_vec());
        async move {
            codec
                .encode(code, &[block; 4], &mut [&mut first, &mut second])
                .unwrap();
            let sources = [1, 2, 3, 4].map(|index| (index, block));
            codec
                .reconstruct(code, &sources, &mut [(0, &mut first)])
                .unwrap();
        }
    })
    .await
}

/// An object whose parts share the bytes of one. A seek reads the first piece of an open-ended range, as a player does.
async fn of_parts(store: &Store, parts: usize) -> [(String, Counts); 3] {
    let target = format!("/costs/parts-{parts}");
    store.concatenate(&target, "/costs/16MiB-0", parts).await;
    let read = async |method, range: &str| {
        let mut request = signed(method, &target, &Bytes::new());
        let range = range.parse().unwrap();
        request.headers_mut().insert("range", range);
        store.first_piece(request).await;
    };
    let head = cost(store, |_| read("HEAD", "bytes=0-")).await;
    let range = of_repeated_get(store, || read("GET", "bytes=900000000-900004095"));
    let range = with_stopped_clock(range).await;
    let seek = of_repeated_get(store, || read("GET", "bytes=900000000-"));
    // The tasks and disk calls depend on how far the read-ahead has come when the reader leaves.
    let [allocations, _, statements, _] = with_stopped_clock(seek).await;
    let seek = [allocations, 0, statements, 0];
    [("HEAD", head), ("range", range), ("seek", seek)]
        .map(|(work, counts)| (format!("{work}-{parts}p"), counts))
}

async fn measure(store: &Store) -> Vec<(String, Counts)> {
    let mut costs = vec![("codec".to_owned(), of_codec(store).await)];
    // A sole upload is hashed on another thread, with a number of handoffs that depends on timing.
    // A second upload prevents that.
    let mut other_upload = Md5Stream::new();
    other_upload.update(vec![0; 64 << 10].into()).await;
    for (size, len) in [("4KiB", 4 << 10), ("1MiB", 1 << 20), ("16MiB", 16 << 20)] {
        for (method, len) in [("PUT", len), ("GET", 0), ("HEAD", 0)] {
            let body = Bytes::from(vec![7; len]);
            let send = |round| store.send(signed(method, &format!("/costs/{size}-{round}"), &body));
            let counts = match method {
                "GET" => with_stopped_clock(of_repeated_get(store, || send(0))).await,
                _ => cost(store, send).await,
            };
            costs.push((format!("{method}-{size}"), counts));
        }
    }
    let nothing = Bytes::new();
    let put = |number| store.send(signed("PUT", &format!("/costs/key-{number}"), &nothing));
    futures::future::join_all((0..1000).map(put)).await;
    let list = |_| store.send(signed("GET", "/costs?list-type=2", &nothing));
    costs.push(("list-1000".to_owned(), cost(store, list).await));
    for parts in [100, 1000] {
        costs.extend(of_parts(store, parts).await);
    }
    costs
}

// This is a single test, because the counters are process-wide.
#[tokio::test]
async fn no_count_grows_by_more_than_a_tenth() {
    let store = Store::new().await;
    store.send(signed("PUT", "/costs", &Bytes::new())).await;
    the_counters_count(&store).await;
    let costs = measure(&store).await;
    store.close().await;

    let mut table = format!(
        "{:12}{}\n",
        "work",
        COUNTS.map(|it| format!("{it:>12}")).concat()
    );
    for (work, counts) in &costs {
        writeln!(
            table,
            "{work:12}{}",
            counts.map(|it| format!("{it:12}")).concat()
        )
        .unwrap();
    }
    println!("{table}");
    // The last six rows: ten times the parts cost the same.
    let (few, many) = costs[costs.len() - 6..].split_at(3);
    for ((_, few), (work, many)) in few.iter().zip(many) {
        let is_flat = few
            .iter()
            .zip(many)
            .all(|(few, many)| many * 10 <= few * 11);
        assert!(is_flat, "{work}: {many:?}, up from {few:?}");
    }
    let mut recorded = include_str!("recorded.txt")
        .split_whitespace()
        .skip(1 + COUNTS.len());
    for (work, counts) in costs {
        assert_eq!(recorded.next(), Some(work.as_str()));
        for (name, count) in COUNTS.into_iter().zip(counts) {
            let before: u64 = recorded.next().unwrap().parse().unwrap();
            assert!(
                count * 10 <= before * 11,
                "{work}: {count} {name}, up from {before}"
            );
        }
    }
}
