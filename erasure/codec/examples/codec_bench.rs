//! Measures how many data bytes each codec encodes and rebuilds per second of thread CPU time.
//!
//! `cargo run --release -p holdfast-codec --example codec_bench`
//!
//! The candidates take turns, so that noise affects them equally. Compare figures only within one
//! run. "hot" reuses one stripe, and "cold" uses stripes that are not in the CPU cache. Intel's
//! ISA-L is included if the loader finds `libisal.so.2` (Debian: libisal2; elsewhere:
//! LD_LIBRARY_PATH).

#![expect(unsafe_code, reason = "ISA-L is C")]

use std::ffi::c_int;

use holdfast_codec::{Code, Codec, Reference, Vectorized};
use libloading::Library;
use rustix::time::{ClockId, clock_gettime};

const CODES: [(u8, u8); 4] = [(4, 2), (8, 3), (10, 4), (17, 3)];
const BLOCK_LENS: [usize; 2] = [64 << 10, 1 << 20];
const ROUNDS: usize = 15;
/// Data bytes that a candidate processes per turn, which takes a few milliseconds.
const TURN_BYTES: usize = 16 << 20;
/// More than the last-level cache that one core can fill.
const COLD_BYTES: usize = 256 << 20;

fn main() {
    let codecs = candidates();
    print!("code  block     work      cache");
    for candidate in &codecs {
        print!("{:>16}", candidate.name());
    }
    println!("   GB/s (times the first)");
    for (k, m) in CODES {
        let code = Code::new(k, m).expect("k is 1 to 32 and m 0 to 16");
        for len in BLOCK_LENS {
            for work in [Work::Encode, Work::Rebuild(1), Work::Rebuild(code.m())] {
                for is_cold in [false, true] {
                    compare(&codecs, code, len, work, is_cold);
                }
            }
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Work {
    Encode,
    /// Rebuilds this many blocks at the start of the stripe.
    Rebuild(usize),
}

/// Encodes or rebuilds the blocks of a stripe.
type Worker<'a> = Box<dyn Fn(&mut [Vec<u8>]) + 'a>;

enum Candidate {
    Codec(&'static str, Box<dyn Codec>),
    Isal(Library),
}

fn candidates() -> Vec<Candidate> {
    let mut candidates = vec![Candidate::Codec("reference", Box::new(Reference::new()))];
    for codec in Vectorized::with_each_kernel() {
        candidates.push(Candidate::Codec(codec.kernel(), Box::new(codec)));
    }
    // SAFETY: ISA-L's initialisers only detect the processor's features.
    match unsafe { Library::new("libisal.so.2") } {
        Ok(library) => candidates.push(Candidate::Isal(library)),
        Err(error) => println!("without ISA-L: {error}"),
    }
    candidates
}

impl Candidate {
    fn name(&self) -> &'static str {
        match self {
            Self::Codec(name, _) => name,
            Self::Isal(_) => "isa-l",
        }
    }

    /// Returns a function that performs `work` on a stripe. ISA-L's tables are prepared in advance,
    /// as is usual for its callers.
    fn worker(&self, code: Code, work: Work) -> Worker<'_> {
        match self {
            Self::Codec(_, codec) => {
                Box::new(move |stripe| run(codec.as_ref(), code, work, stripe))
            }
            Self::Isal(library) => isal_worker(library, code, work),
        }
    }
}

fn run(codec: &dyn Codec, code: Code, work: Work, stripe: &mut [Vec<u8>]) {
    let (inputs, outputs) = split(code, work, stripe);
    let inputs = inputs.iter().map(Vec::as_slice);
    let outputs = outputs.iter_mut().map(Vec::as_mut_slice);
    match work {
        Work::Encode => {
            let (data, mut parity): (Vec<_>, Vec<_>) = (inputs.collect(), outputs.collect());
            codec.encode(code, &data, &mut parity)
        }
        Work::Rebuild(lost) => {
            let sources: Vec<_> = (lost..).zip(inputs).collect();
            let mut missing: Vec<_> = outputs.enumerate().collect();
            codec.reconstruct(code, &sources, &mut missing)
        }
    }
    .expect("the blocks are as many and as long as they must be");
}

/// Splits a stripe into the input blocks and the output blocks.
fn split(code: Code, work: Work, stripe: &mut [Vec<u8>]) -> (&[Vec<u8>], &mut [Vec<u8>]) {
    match work {
        Work::Encode => {
            let (data, parity) = stripe.split_at_mut(code.k());
            (data, parity)
        }
        Work::Rebuild(lost) => {
            let (lost, kept) = stripe.split_at_mut(lost);
            (&kept[..code.k()], lost)
        }
    }
}

fn isal_worker(library: &Library, code: Code, work: Work) -> Worker<'_> {
    type InitTables = unsafe extern "C" fn(c_int, c_int, *const u8, *mut u8);
    type Encode =
        unsafe extern "C" fn(c_int, c_int, c_int, *const u8, *const *const u8, *const *mut u8);

    // Byte `j` of input `j` is 1 and all else 0, so the outputs are the rows of coefficients.
    let k = code.k();
    let mut unit = vec![vec![0; k]; code.width()];
    let first = match work {
        Work::Encode => 0,
        Work::Rebuild(lost) => lost,
    };
    for column in 0..k {
        unit[first + column][column] = 1;
    }
    run(&Reference::new(), code, work, &mut unit);
    let rows = split(code, work, &mut unit).1.concat();
    let count = rows.len() / k;
    let mut tables = vec![0; 32 * rows.len()];
    // SAFETY: the types are those of ISA-L's erasure_code.h, and it writes 32 bytes a coefficient.
    let encode = unsafe {
        let init = library.get::<InitTables>(b"ec_init_tables");
        init.expect("ISA-L has it")(
            k as c_int,
            count as c_int,
            rows.as_ptr(),
            tables.as_mut_ptr(),
        );
        library
            .get::<Encode>(b"ec_encode_data")
            .expect("ISA-L has it")
    };
    Box::new(move |stripe| {
        let len = stripe[0].len() as c_int;
        let (inputs, outputs) = split(code, work, stripe);
        let inputs: Vec<_> = inputs.iter().map(|block| block.as_ptr()).collect();
        let outputs: Vec<_> = outputs.iter_mut().map(|block| block.as_mut_ptr()).collect();
        // SAFETY: `k` inputs and `count` outputs of `len` bytes, which don't overlap.
        unsafe {
            encode(
                len,
                k as c_int,
                count as c_int,
                tables.as_ptr(),
                inputs.as_ptr(),
                outputs.as_ptr(),
            );
        }
    })
}

fn compare(candidates: &[Candidate], code: Code, len: usize, work: Work, is_cold: bool) {
    let stripe_bytes = code.k() * len;
    let count = if is_cold {
        COLD_BYTES / stripe_bytes
    } else {
        1
    };
    let mut stripes = vec![stripe(code, len); count];
    let workers: Vec<_> = candidates
        .iter()
        .map(|candidate| candidate.worker(code, work))
        .collect();
    for worker in &workers {
        let expected = stripes[0].clone();
        split(code, work, &mut stripes[0])
            .1
            .iter_mut()
            .for_each(|block| block.fill(0xEE));
        worker(&mut stripes[0]);
        assert!(
            stripes[0] == expected,
            "a candidate computes something else"
        );
    }
    let mut seconds = vec![Vec::new(); workers.len()];
    let turns = TURN_BYTES.div_ceil(stripe_bytes);
    let mut next = 0;
    for _ in 0..ROUNDS {
        for (worker, seconds) in workers.iter().zip(&mut seconds) {
            let start = thread_seconds();
            for _ in 0..turns {
                worker(&mut stripes[next % count]);
                next += 1;
            }
            seconds.push(thread_seconds() - start);
        }
        // Otherwise each candidate would always get the same stripes, and their memory placement
        // would bias the result.
        next += turns;
    }
    let speeds: Vec<f64> = seconds
        .into_iter()
        .map(|seconds| (turns * stripe_bytes) as f64 / 1e9 / median(seconds))
        .collect();
    let code = format!("{}+{}", code.k(), code.m());
    let work = match work {
        Work::Encode => "encode".to_owned(),
        Work::Rebuild(lost) => format!("rebuild {lost}"),
    };
    let cache = if is_cold { "cold" } else { "hot" };
    print!("{code:5} {:4} KiB  {work:9} {cache:5}", len >> 10);
    for speed in &speeds {
        print!("{speed:8.1} ({:4.1}x)", speed / speeds[0]);
    }
    println!();
}

/// Returns a stripe of varied test data with its parity.
fn stripe(code: Code, len: usize) -> Vec<Vec<u8>> {
    let mut stripe: Vec<Vec<u8>> = (0..code.width())
        .map(|block| {
            (0..len)
                .map(|at| (at * 31 + at / 251 + block * 7) as u8)
                .collect()
        })
        .collect();
    run(&Reference::new(), code, Work::Encode, &mut stripe);
    stripe
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn thread_seconds() -> f64 {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
