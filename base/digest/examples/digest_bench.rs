//! Measures the CPU time of hashing concurrent bodies with MD5: separately with `md-5`, and
//! together with `Md5Stream`.
//!
//! `cargo run --release -p holdfast-digest --example digest_bench`

use std::time::Duration;

use bytes::Bytes;
use holdfast_digest::Md5Stream;
use md5::{Digest, Md5};
use rustix::time::{ClockId, clock_gettime};
use tokio::task::{JoinSet, yield_now};

const PIECE_LEN: usize = 256 << 10;
const BODY_LEN: usize = 64 << 20;
const ROUNDS: usize = 5;

#[tokio::main(worker_threads = 2)]
async fn main() {
    println!("CPU-seconds per GB, median of {ROUNDS} rounds");
    println!("streams  md-5 inline  Md5Stream  ratio");
    for streams in [1, 2, 4, 8, 16] {
        let bodies: Vec<Vec<Bytes>> = (0..streams).map(body).collect();
        let mut costs = [Vec::new(), Vec::new()];
        for _ in 0..ROUNDS {
            let (inline, inline_digests) = measure(&bodies, hash_inline).await;
            let (together, digests) = measure(&bodies, hash_together).await;
            assert_eq!(inline_digests, digests);
            costs[0].push(inline);
            costs[1].push(together);
        }
        let [inline, together] = costs.map(median);
        let ratio = inline / together;
        println!("{streams:7}  {inline:11.2}  {together:9.2}  {ratio:5.1}");
    }
}

async fn hash_inline(body: Vec<Bytes>) -> [u8; 16] {
    let mut md5 = Md5::new();
    for piece in body {
        md5.update(&piece);
        yield_now().await;
    }
    md5.finalize().into()
}

async fn hash_together(body: Vec<Bytes>) -> [u8; 16] {
    let mut md5 = Md5Stream::new();
    for piece in body {
        md5.update(piece).await;
        yield_now().await;
    }
    md5.finish().await
}

/// Hashes all bodies concurrently. Returns the CPU-seconds per GB and the digests.
async fn measure<F>(bodies: &[Vec<Bytes>], hash: fn(Vec<Bytes>) -> F) -> (f64, Vec<[u8; 16]>)
where
    F: Future<Output = [u8; 16]> + Send + 'static,
{
    let start = cpu_time();
    let mut tasks = JoinSet::new();
    for (i, body) in bodies.iter().cloned().enumerate() {
        let digest = hash(body);
        tasks.spawn(async move { (i, digest.await) });
    }
    let mut digests = tasks.join_all().await;
    let seconds = (cpu_time() - start).as_secs_f64();
    digests.sort_unstable();
    let gigabytes = (bodies.len() * BODY_LEN) as f64 / 1e9;
    let digests = digests.into_iter().map(|(_, digest)| digest).collect();
    (seconds / gigabytes, digests)
}

/// Returns a body whose pieces repeat after 8 MiB, so that 16 bodies fit into memory but not into a
/// core's cache.
fn body(seed: usize) -> Vec<Bytes> {
    let mut random = seed as u64 + 1;
    let piece = |_| {
        let words = (0..PIECE_LEN / 8).flat_map(|_| {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random.to_le_bytes()
        });
        Bytes::from_iter(words)
    };
    let pieces: Vec<Bytes> = (0..(8 << 20) / PIECE_LEN).map(piece).collect();
    pieces
        .into_iter()
        .cycle()
        .take(BODY_LEN / PIECE_LEN)
        .collect()
}

fn median(mut costs: Vec<f64>) -> f64 {
    costs.sort_by(f64::total_cmp);
    costs[costs.len() / 2]
}

fn cpu_time() -> Duration {
    let now = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(now).expect("no process has used negative time")
}
