//! Tests which task hashes which bytes, step by step. The tests use no runtime, so events happen
//! exactly in the written order.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::Bytes;
use md5::{Digest, Md5};

use super::{Combiner, MAX_WAITING, MAX_WAITING_SINGLE_STREAM, RUN_LEN, Run, StreamId, WaitFor};
use crate::kernel::MAX_LANES;
use crate::stream::Md5Stream;

const PIECE_LEN: usize = 100_000;
/// The length of the shortest piece that is queued without copying.
const SHORTEST: usize = 16 << 10;

/// Returns a combiner with the maximum number of lanes, regardless of this machine's CPU.
fn combiner() -> &'static Combiner {
    Box::leak(Box::new(Combiner::new(MAX_LANES)))
}

/// Returns pseudo-random bytes that differ for each seed.
fn piece(seed: usize, len: usize) -> Bytes {
    let mut random = seed as u32 + 1;
    let byte = |_| {
        random = random.wrapping_mul(0x0019_660d).wrapping_add(0x3c6e_f35f);
        (random >> 24) as u8
    };
    (0..len).map(byte).collect()
}

fn poll_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Polls a future that only yields until it is ready. Returns its output and the number of polls.
fn poll_until_ready<F: Future>(future: F) -> (F::Output, usize) {
    let mut future = pin!(future);
    let mut context = Context::from_waker(Waker::noop());
    for polls in 1..1000 {
        if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return (output, polls);
        }
    }
    panic!("it waits for something else");
}

fn assert_md5_of(stream: Md5Stream, pieces: &[Bytes]) {
    let expected: [u8; 16] = Md5::digest(pieces.concat()).into();
    assert_eq!(poll_until_ready(stream.finish()).0, expected);
}

/// Starts a run for a stream with pending pieces, as another thread would.
fn start_run(combiner: &Combiner, id: StreamId) -> Run<'_> {
    match combiner.poll_run(id, WaitFor::Empty, &mut Context::from_waker(Waker::noop())) {
        Poll::Ready(Some(run)) => run,
        other => panic!("no run: {other:?}"),
    }
}

impl Combiner {
    fn waiting_lens(&self) -> Vec<usize> {
        let shared = self.lock();
        let streams = shared.streams.values();
        streams.map(|stream| stream.waiting_len).collect()
    }

    fn assert_unused(&self) {
        let shared = self.lock();
        assert!(shared.streams.is_empty() && shared.ready.is_empty() && shared.runs == 0);
    }
}

#[test]
fn a_stream_that_is_alone_hashes_at_once() {
    let combiner = combiner();
    let mut stream = Md5Stream::on(combiner);
    let pieces = [piece(0, PIECE_LEN), piece(1, RUN_LEN)];
    for piece in &pieces {
        assert!(poll_once(stream.update(piece.clone())).is_ready());
        assert_eq!(combiner.waiting_lens(), [0]);
    }
    assert_md5_of(stream, &pieces);
    combiner.assert_unused();
}

#[test]
fn a_long_piece_is_hashed_in_several_runs() {
    let mut stream = Md5Stream::on(combiner());
    let long = piece(0, 5 * RUN_LEN);
    let ((), polls) = poll_until_ready(stream.update(long.clone()));
    assert_eq!(polls, 5);
    assert_md5_of(stream, &[long]);
}

#[test]
fn short_pieces_are_copied_and_keep_no_buffers_alive() {
    let combiner = combiner();
    let mut stream = Md5Stream::on(combiner);
    let read = piece(0, PIECE_LEN);
    let pieces: Vec<Bytes> = read.chunks(130).map(|part| read.slice_ref(part)).collect();
    for piece in &pieces {
        assert!(poll_once(stream.update(piece.clone())).is_ready());
    }
    drop(pieces);
    assert!(read.is_unique());
    assert_md5_of(stream, &[read]);
    combiner.assert_unused();
}

#[test]
fn pieces_wait_until_every_stream_has_one() {
    let combiner = combiner();
    let mut streams: Vec<Md5Stream> = (0..3).map(|_| Md5Stream::on(combiner)).collect();
    let pieces: Vec<Bytes> = (0..3).map(|i| piece(i, PIECE_LEN / 64 * 64)).collect();
    // The first stream is alone until the second joins.
    for (stream, piece) in streams.iter_mut().zip(&pieces) {
        assert!(poll_once(stream.update(piece.clone())).is_ready());
    }
    let len = pieces[0].len();
    assert_eq!(combiner.waiting_lens(), [0, len, len]);
    assert!(poll_once(streams[0].update(pieces[0].clone())).is_ready());
    assert_eq!(combiner.waiting_lens(), [0, 0, 0]);
    let twice = [pieces[0].clone(), pieces[0].clone()];
    assert_md5_of(streams.remove(0), &twice);
    for (stream, piece) in streams.into_iter().zip(&pieces[1..]) {
        assert_md5_of(stream, std::slice::from_ref(piece));
    }
    combiner.assert_unused();
}

#[test]
fn pieces_wait_until_all_lanes_are_full() {
    let combiner = combiner();
    let mut streams: Vec<Md5Stream> = (0..20).map(|_| Md5Stream::on(combiner)).collect();
    for stream in &mut streams {
        // The future is cancelled before it can hash.
        drop(stream.update(piece(0, SHORTEST)));
    }
    assert_eq!(combiner.waiting_lens(), [SHORTEST; 20]);
    assert!(poll_once(streams[15].update(Bytes::new())).is_ready());
    let hashed = |i: &usize| combiner.waiting_lens()[*i] == 0;
    // The run takes the next streams by age, and then wraps around to the oldest.
    let together: Vec<usize> = (0..20).filter(hashed).collect();
    assert_eq!(together, Vec::from_iter((0..11).chain(15..20)));
    assert_eq!(together.len(), MAX_LANES);
}

#[test]
fn no_stream_has_much_waiting() {
    let combiner = combiner();
    let (mut idle, mut busy) = (Md5Stream::on(combiner), Md5Stream::on(combiner));
    assert!(poll_once(idle.update(piece(0, SHORTEST))).is_ready());
    let pieces: Vec<Bytes> = (0..30).map(|i| piece(i, PIECE_LEN)).collect();
    for piece in &pieces {
        poll_until_ready(busy.update(piece.clone()));
        assert!(combiner.waiting_lens()[1] < MAX_WAITING);
    }
    assert_md5_of(busy, &pieces);
    assert_md5_of(idle, &[piece(0, SHORTEST)]);
}

/// A waker that counts its wake-ups.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn a_stream_waits_for_a_run_only_when_it_has_too_much() {
    let combiner = combiner();
    let mut stream = Md5Stream::on(combiner);
    let mut pieces = vec![piece(0, PIECE_LEN)];
    drop(stream.update(pieces[0].clone()));
    let run = start_run(combiner, StreamId(0));

    pieces.push(piece(1, MAX_WAITING_SINGLE_STREAM - 2 * PIECE_LEN));
    assert!(poll_once(stream.update(pieces[1].clone())).is_ready());
    pieces.push(piece(2, 2 * PIECE_LEN));
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(wakes.clone());
    {
        let mut update = pin!(stream.update(pieces[2].clone()));
        let mut context = Context::from_waker(&waker);
        assert!(update.as_mut().poll(&mut context).is_pending());
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
        assert!(run.hash());
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        while update.as_mut().poll(&mut context).is_pending() {}
    }
    assert_md5_of(stream, &pieces);
    combiner.assert_unused();
}

#[test]
fn only_a_stream_that_is_alone_gets_far_ahead() {
    let combiner = combiner();
    let [mut first, mut second] = [0; 2].map(|_| Md5Stream::on(combiner));
    let pieces = [piece(0, PIECE_LEN), piece(1, 2 * MAX_WAITING)];
    drop(first.update(pieces[0].clone()));
    let run = start_run(combiner, StreamId(0));
    assert!(poll_once(first.update(pieces[1].clone())).is_ready());

    drop(second.update(pieces[0].clone()));
    assert!(poll_once(first.update(Bytes::new())).is_pending());
    run.hash_while_only_stream();
    assert!(combiner.waiting_lens()[0] > MAX_WAITING);
    poll_until_ready(first.update(Bytes::new()));
    assert!(combiner.waiting_lens()[0] < MAX_WAITING);
    assert_md5_of(first, &pieces);
    assert_md5_of(second, &pieces[..1]);
    combiner.assert_unused();
}

#[test]
fn a_full_stream_is_woken_when_it_may_start_a_run() {
    let combiner = combiner();
    let [mut idle, mut hashing, mut full] = [0; 3].map(|_| Md5Stream::on(combiner));
    assert!(poll_once(idle.update(piece(0, SHORTEST))).is_ready());
    drop(hashing.update(piece(1, PIECE_LEN)));
    let run = start_run(combiner, StreamId(1));

    let pieces = [piece(2, MAX_WAITING + 64)];
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(wakes.clone());
    {
        let mut update = pin!(full.update(pieces[0].clone()));
        let mut context = Context::from_waker(&waker);
        assert!(update.as_mut().poll(&mut context).is_pending());
        assert_eq!(wakes.0.load(Ordering::Relaxed), 0);
        drop(run);
        assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        while update.as_mut().poll(&mut context).is_pending() {}
    }
    assert!(combiner.waiting_lens()[2] < MAX_WAITING);
    assert_md5_of(full, &pieces);
    assert_md5_of(hashing, &[piece(1, PIECE_LEN)]);
}

#[test]
fn a_cancelled_update_counts_once() {
    let combiner = combiner();
    let mut stream = Md5Stream::on(combiner);
    let pieces = [1, 63, 64, 65, 5 * RUN_LEN, 7].map(|len| piece(len, len));
    // Cancel each future before its first poll.
    for piece in &pieces {
        drop(stream.update(piece.clone()));
    }
    // Cancel a future between two runs.
    assert!(poll_once(stream.update(pieces[4].clone())).is_pending());
    let mut pieces = pieces.to_vec();
    pieces.push(pieces[4].clone());
    assert_md5_of(stream, &pieces);
    combiner.assert_unused();
}

#[test]
fn a_stream_may_be_dropped_at_any_point() {
    let combiner = combiner();
    let pieces = [piece(1, PIECE_LEN), piece(2, PIECE_LEN)];
    let mut survivor = Md5Stream::on(combiner);
    let [mut waiting, mut in_run, mut finishing] = [0; 3].map(|_| Md5Stream::on(combiner));
    for stream in [&mut survivor, &mut waiting, &mut in_run, &mut finishing] {
        drop(stream.update(pieces[0].clone()));
    }
    drop(waiting);
    let run = start_run(combiner, StreamId(0));
    drop(in_run);
    assert!(poll_once(finishing.finish()).is_pending());
    drop(survivor.update(pieces[1].clone()));
    assert!(run.hash());
    assert_eq!(combiner.waiting_lens().len(), 1);
    assert_md5_of(survivor, &pieces);
    combiner.assert_unused();
}

#[test]
fn a_panic_while_hashing_loses_nothing() {
    let combiner = combiner();
    let mut streams: Vec<Md5Stream> = (0..4).map(|_| Md5Stream::on(combiner)).collect();
    let pieces: Vec<[Bytes; 2]> = (0..4)
        .map(|i| [piece(i, PIECE_LEN + 1000 * i), piece(i + 4, PIECE_LEN)])
        .collect();
    for (stream, pieces) in streams.iter_mut().zip(&pieces) {
        drop(stream.update(pieces[0].clone()));
    }
    let mut run = start_run(combiner, StreamId(2));
    let result = catch_unwind(AssertUnwindSafe(|| {
        run.advance();
        // These pieces must be queued after the pieces that the run leaves unhashed.
        for (stream, pieces) in streams.iter_mut().zip(&pieces) {
            drop(stream.update(pieces[1].clone()));
        }
        let _returned_by_the_panic = run;
        panic!("while hashing");
    }));
    assert!(result.is_err());
    for (stream, pieces) in streams.into_iter().zip(&pieces) {
        assert_md5_of(stream, pieces);
    }
    combiner.assert_unused();
}

#[test]
fn a_run_leaves_for_later_what_it_would_hash_alone() {
    let combiner = combiner();
    let [mut short, mut long] = [0; 2].map(|_| Md5Stream::on(combiner));
    drop(short.update(piece(0, SHORTEST)));
    assert!(poll_once(long.update(piece(1, 3 * SHORTEST))).is_ready());
    assert_eq!(combiner.waiting_lens(), [0, 2 * SHORTEST]);
    assert_md5_of(long, &[piece(1, 3 * SHORTEST)]);
}

#[tokio::test]
async fn a_long_stream_that_is_alone_uses_a_thread_if_it_gets_one() {
    static SPAWNED: AtomicUsize = AtomicUsize::new(0);
    let on_thread = |work| {
        SPAWNED.fetch_add(1, Ordering::Relaxed);
        std::thread::spawn(work);
    };
    let count = 2 * MAX_WAITING_SINGLE_STREAM / PIECE_LEN;
    let pieces: Vec<Bytes> = (0..count).map(|i| piece(i, PIECE_LEN)).collect();
    // A runtime that is shutting down drops the work.
    for (spawn, limit) in [
        (on_thread as crate::Spawn, MAX_WAITING_SINGLE_STREAM),
        (drop, MAX_WAITING),
    ] {
        let combiner = combiner();
        let mut stream = Md5Stream::on(combiner).with_threads(spawn);
        for piece in &pieces {
            stream.update(piece.clone()).await;
            assert!(combiner.waiting_lens()[0] < limit);
        }
        assert_eq!(stream.finish().await, *Md5::digest(pieces.concat()));
        combiner.assert_unused();
    }
    assert!(SPAWNED.load(Ordering::Relaxed) > 0);
}
