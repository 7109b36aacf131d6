//! Adapts the codec to the data path's blocks.
//!
//! For the `copies` layout, blocks are cloned by reference and no bytes are copied. Small
//! computations run inline. Larger ones run on blocking threads, so that they don't stall other
//! requests.

use std::ops::DerefMut as _;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_codec::{Code, Codec};
use holdfast_types::mutant::{self, Mutant};
use holdfast_types::{Buffer, Layout};

/// Maximum multiply-adds computed inline. With AVX2 the codec does at least 20 GB/s, so this takes
/// 0.1 ms, which is about as long as a task may run between two awaits. A handover to another
/// thread costs 0.02 ms.
const INLINE_WORK_BYTES: usize = 2 << 20;

pub(crate) struct Coder {
    codec: Arc<dyn Codec>,
}

impl Coder {
    pub(crate) fn new(codec: Arc<dyn Codec>) -> Self {
        Self { codec }
    }

    /// Returns all `k + m` blocks of a stripe, given its `k` data blocks of equal length.
    pub(crate) async fn encode(&self, layout: Layout, data: Vec<Bytes>) -> Vec<Bytes> {
        let m = usize::from(layout.m());
        if let Layout::Copies { n } = layout {
            let block = data.into_iter().next().expect("copies have one data block");
            return vec![block; usize::from(n)];
        }
        let work = data.len() * m * data[0].len();
        let codec = Arc::clone(&self.codec);
        run(work, move || {
            let mut parity = buffers(m, data[0].len());
            if m > 0 {
                let inputs: Vec<&[u8]> = data.iter().map(Bytes::as_ref).collect();
                let mut outputs: Vec<&mut [u8]> =
                    parity.iter_mut().map(Buffer::deref_mut).collect();
                codec
                    .encode(code(layout), &inputs, &mut outputs)
                    .expect("k data blocks and m parity blocks of one length");
                if mutant::active(Mutant::WrongParity)
                    && let Some(byte) = parity[m - 1].last_mut()
                {
                    *byte ^= 1;
                }
            }
            data.into_iter()
                .chain(parity.into_iter().map(Buffer::freeze))
                .collect()
        })
        .await
    }

    /// Rebuilds the `missing` blocks of a stripe from any `k` other blocks of equal length.
    pub(crate) async fn rebuild(
        &self,
        layout: Layout,
        sources: Vec<(usize, Bytes)>,
        missing: Vec<usize>,
    ) -> Vec<Bytes> {
        assert!(
            sources.len() >= usize::from(layout.k()),
            "a rebuild takes k blocks"
        );
        if matches!(layout, Layout::Copies { .. }) {
            return vec![sources[0].1.clone(); missing.len()];
        }
        let len = sources[0].1.len();
        let work = usize::from(layout.k()) * missing.len() * len;
        let codec = Arc::clone(&self.codec);
        run(work, move || {
            let mut blocks = buffers(missing.len(), len);
            let inputs: Vec<(usize, &[u8])> = sources
                .iter()
                .map(|(index, block)| (*index, block.as_ref()))
                .collect();
            let mut outputs: Vec<(usize, &mut [u8])> = missing
                .into_iter()
                .zip(blocks.iter_mut().map(Buffer::deref_mut))
                .collect();
            codec
                .reconstruct(code(layout), &inputs, &mut outputs)
                .expect("k different blocks of the stripe, all of one length");
            drop(outputs);
            blocks.into_iter().map(Buffer::freeze).collect()
        })
        .await
    }
}

fn buffers(count: usize, len: usize) -> Vec<Buffer> {
    (0..count).map(|_| Buffer::new(len)).collect()
}

fn code(layout: Layout) -> Code {
    Code::new(layout.k(), layout.m()).expect("a checked layout's k and m are the codec's")
}

/// Runs `task` inline if `work` is small, and otherwise on a blocking thread.
async fn run<T: Send + 'static>(work: usize, task: impl FnOnce() -> T + Send + 'static) -> T {
    if work <= INLINE_WORK_BYTES {
        return task();
    }
    match tokio::task::spawn_blocking(task).await {
        Ok(result) => result,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down and will drop this task.
            Err(_) => std::future::pending().await,
        },
    }
}
