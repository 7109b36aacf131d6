//! Hashes many streams on a multi-thread runtime, and compares the digests with those of `md-5`.

use bytes::Bytes;
use holdfast_digest::Md5Stream;
use md5::{Digest, Md5};
use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, any};
use proptest::{prop_assert_eq, prop_oneof, proptest};
use tokio::runtime::{Builder, Runtime};
use tokio::task::{JoinSet, yield_now};

/// One body: the lengths of its pieces, and the number of pieces after which the client
/// disconnects.
#[derive(Clone, Debug)]
struct Upload {
    seed: u64,
    pieces: Vec<usize>,
    gone_after: Option<usize>,
}

fn upload(piece_len: impl Strategy<Value = usize>) -> impl Strategy<Value = Upload> {
    let gone_after = prop_oneof![3 => Just(None), 1 => (0..10_usize).prop_map(Some)];
    (any::<u64>(), vec(piece_len, 0..20), gone_after).prop_map(|(seed, pieces, gone_after)| {
        Upload {
            seed,
            pieces,
            gone_after,
        }
    })
}

impl Upload {
    fn body(&self) -> Vec<Bytes> {
        let mut random = self.seed | 1;
        let mut next = || {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random.to_le_bytes()
        };
        let mut piece = |len: &usize| {
            let mut piece: Vec<u8> = (0..len.div_ceil(8)).flat_map(|_| next()).collect();
            piece.truncate(*len);
            Bytes::from(piece)
        };
        self.pieces.iter().map(&mut piece).collect()
    }

    /// Returns the computed and the expected digest, or `None` if the client disconnected.
    async fn run(self) -> Option<([u8; 16], [u8; 16])> {
        let body = self.body();
        let mut stream = Md5Stream::new();
        for (i, piece) in body.iter().enumerate() {
            if self.gone_after == Some(i) {
                return None;
            }
            stream.update(piece.clone()).await;
            // Simulate a delay before some pieces.
            if (self.seed >> (i % 64)) & 1 == 0 {
                yield_now().await;
            }
        }
        Some((stream.finish().await, Md5::digest(body.concat()).into()))
    }
}

fn runtime() -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(4)
        .build()
        .expect("threads can be started")
}

fn assert_all_digests(uploads: Vec<Upload>) -> Result<(), proptest::test_runner::TestCaseError> {
    let digests = runtime().block_on(async {
        let tasks: JoinSet<_> = uploads.into_iter().map(Upload::run).collect();
        tasks.join_all().await
    });
    for (computed, expected) in digests.into_iter().flatten() {
        prop_assert_eq!(computed, expected);
    }
    Ok(())
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(100))]

    #[test]
    fn small_uploads_get_their_digests(uploads in vec(upload(0..300_usize), 1..30)) {
        assert_all_digests(uploads)?;
    }
}

proptest! {
    #![proptest_config(proptest::test_runner::Config::with_cases(10))]

    #[test]
    fn large_uploads_get_their_digests(uploads in vec(upload(0..500_000_usize), 1..12)) {
        assert_all_digests(uploads)?;
    }
}
