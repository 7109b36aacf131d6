//! Tests of the whole data path, on a store with fault injection.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use holdfast_codec::Vectorized;
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{BlobId, BlobLocation, FailureDomain, Generation, Layout, Pool};

use crate::testing::{region, store_with};
use crate::{Blobs, Config, DebtObserver, FragmentReport, GetError, PutError, PutSpec, Receipt};

mod chaos;
mod check;
mod comings;
mod far;
mod get;
mod hard_disks;
mod layouts;
mod memory;
mod near;
mod pools;
mod put;
mod rebuild;
mod slow_clients;
mod slow_drives;
mod zones;

/// Collects damage reports.
#[derive(Default)]
pub(crate) struct Reports(Mutex<Vec<FragmentReport>>);

impl DebtObserver for Reports {
    fn report(&self, report: FragmentReport) {
        self.0.lock().unwrap().push(report);
    }
}

impl Reports {
    fn take(&self) -> Vec<FragmentReport> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

struct Lab {
    store: MemoryStore,
    reports: Arc<Reports>,
    blobs: Blobs,
}

impl Lab {
    fn new(drives: usize) -> Self {
        Self::over(store_with(drives), 64 << 20)
    }

    /// Creates a test setup with so little memory that reads use runs of 512 KiB.
    fn with_short_runs(drives: usize) -> Self {
        Self::over(store_with(drives), 5 << 20)
    }

    fn over(store: MemoryStore, memory_budget_bytes: u64) -> Self {
        let reports = Arc::new(Reports::default());
        let blobs = Blobs::with_seed(
            Arc::new(store.clone()),
            Arc::new(Vectorized::new()),
            &Config {
                memory_budget_bytes,
            },
            reports.clone(),
            7,
        );
        Self {
            store,
            reports,
            blobs,
        }
    }

    async fn put(&self, layout: &str, data: &Bytes) -> Receipt {
        self.try_put(layout, data).await.unwrap()
    }

    async fn try_put(&self, layout: &str, data: &Bytes) -> Result<Receipt, PutError<!>> {
        self.blobs
            .put(spec(layout, data.len()), body(data, 10_007))
            .await
    }

    async fn get(&self, receipt: &Receipt) -> Result<Bytes, GetError> {
        let location = location(receipt);
        let len = location.len;
        read(self.blobs.get(location, 0..len)).await
    }
}

fn spec(layout: &str, len: usize) -> PutSpec {
    PutSpec {
        blob: BlobId::generate(),
        len: len as u64,
        layout: layout.parse::<Layout>().unwrap(),
        pool: Pool::default_in(region()),
        generation: Generation(1),
        protect: FailureDomain::Drive,
        quorum: None,
    }
}

fn location(receipt: &Receipt) -> BlobLocation {
    BlobLocation {
        blob: receipt.blob,
        len: receipt.len,
        placement: receipt.placement.clone(),
    }
}

/// Returns pseudo-random bytes, so that no pattern can hide a bug.
fn bytes(len: usize, seed: u64) -> Bytes {
    use rand::{Rng as _, SeedableRng as _};
    let mut data = vec![0; len];
    rand::rngs::StdRng::seed_from_u64(seed).fill_bytes(&mut data);
    data.into()
}

fn body(data: &Bytes, chunk: usize) -> impl Stream<Item = Result<Bytes, !>> + Send + use<> {
    let data = data.clone();
    let count = data.len().div_ceil(chunk);
    stream::iter(
        (0..count).map(move |at| Ok(data.slice(at * chunk..((at + 1) * chunk).min(data.len())))),
    )
}

/// Returns a body that calls `happens` when it reaches offset `at`, which may be its end.
fn body_with(
    data: &Bytes,
    at: usize,
    happens: impl FnOnce() + Send + 'static,
) -> impl Stream<Item = Result<Bytes, !>> + Send {
    let last = stream::once(async move {
        happens();
        Ok(Bytes::new())
    });
    let (before, after) = (data.slice(..at), data.slice(at..));
    body(&before, 5000).chain(last).chain(body(&after, 5000))
}

async fn read(mut stream: crate::BlobStream) -> Result<Bytes, GetError> {
    let mut all = Vec::new();
    while let Some(part) = stream.next().await {
        all.extend_from_slice(&part?);
    }
    Ok(all.into())
}
