//! CPU-seconds per GB of each computation on an object's bytes, alone. `tests/perf/steps.py` adds them up.
//!
//! `cargo run --release -p holdfast-digest --example steps_bench`

use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use holdfast_codec::{Code, Codec, Vectorized};
use holdfast_digest::{Crc64, Md5Stream};
use rustix::time::{ClockId, clock_gettime};

const BLOCK_LEN: usize = 128 << 10;

#[tokio::main(flavor = "current_thread")]
async fn main() {
    let blocks: Vec<Bytes> = (0..16).map(|it| vec![it; BLOCK_LEN].into()).collect();
    for lanes in [1, 4, 8, 16] {
        let mut streams: Vec<_> = (0..lanes).map(|_| Md5Stream::new()).collect();
        report(&format!("md5-{lanes}"), lanes, async || {
            for (stream, block) in streams.iter_mut().zip(&blocks) {
                stream.update(block.clone()).await;
            }
        })
        .await;
    }
    let mut crc = Crc64::default();
    report("crc", 1, async || black_box(&mut crc).update(&blocks[0])).await;
    report("crc-fast", 1, async || {
        black_box(crc_fast::checksum(CrcAlgorithm::Crc64Nvme, &blocks[0]));
    })
    .await;
    let (codec, code) = (Vectorized::new(), Code::new(4, 2).expect("4+2 is a code"));
    let data: Vec<&[u8]> = blocks[..4].iter().map(Bytes::as_ref).collect();
    let (mut first, mut second) = (blocks[0].to_vec(), blocks[0].to_vec());
    report("encode", 4, async || {
        codec
            .encode(code, &data, &mut [&mut first, &mut second])
            .expect("the blocks fit the code");
    })
    .await;
}

/// Prints the best of five rounds of a step that takes `blocks` blocks.
async fn report(name: &str, blocks: usize, mut step: impl AsyncFnMut()) {
    const STEPS: usize = 200;
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).expect("it is positive");
    let mut best = Duration::MAX;
    for _ in 0..5 {
        let start = now();
        for _ in 0..STEPS {
            step().await;
        }
        best = best.min(now() - start);
    }
    println!(
        "{name} {:.4}",
        best.as_secs_f64() * 1e9 / (STEPS * blocks * BLOCK_LEN) as f64
    );
}
