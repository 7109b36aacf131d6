//! Measures the time to choose the drives for a write, in clusters of different sizes.
//!
//! `cargo run --release -p holdfast-erasure --example placement_bench -- [NODES...]` chooses drives
//! for a 4 KiB object at 4+2, with 12 drives per node and three zones (6, 24 and 1,000 nodes by
//! default). It prints the mean time of many choices, and the time of the first choice after the
//! drives have changed.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use holdfast_codec::Reference;
use holdfast_erasure::{Blobs, Config, NoObserver, PutSpec};
use holdfast_macros::boxed;
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{
    BlobId, Deleted, Drive, DriveClass, DriveId, DriveState, FailureDomain, FragmentHeader,
    FragmentId, FragmentStore, FragmentWriter, Generation, Pool, ReadBlocks, Region, StoreError,
};

const DRIVES_OF_A_NODE: usize = 12;
const CHOICES: u32 = 2000;

/// A store that, like a real cluster's, returns the same shared drive list until a drive changes.
struct Cluster {
    store: MemoryStore,
    known: Mutex<Arc<Vec<Drive>>>,
}

#[boxed]
impl FragmentStore for Cluster {
    async fn create(
        &self,
        drive: DriveId,
        header: FragmentHeader,
    ) -> Result<Box<dyn FragmentWriter>, StoreError> {
        self.store.create(drive, header).await
    }

    async fn read(
        &self,
        drive: DriveId,
        header: &FragmentHeader,
        first: u64,
        count: u64,
    ) -> Result<ReadBlocks, StoreError> {
        self.store.read(drive, header, first, count).await
    }

    async fn stat(&self, drive: DriveId, id: &FragmentId) -> Result<FragmentHeader, StoreError> {
        self.store.stat(drive, id).await
    }

    async fn delete(&self, drive: DriveId, id: &FragmentId) -> Result<Deleted, StoreError> {
        self.store.delete(drive, id).await
    }

    async fn list(
        &self,
        drive: DriveId,
        after: Option<&FragmentId>,
        limit: usize,
    ) -> Result<Vec<FragmentId>, StoreError> {
        self.store.list(drive, after, limit).await
    }

    fn drives(&self) -> Vec<Drive> {
        self.known_drives().to_vec()
    }

    fn known_drives(&self) -> Arc<Vec<Drive>> {
        Arc::clone(&self.known.lock().expect("nothing panics with it"))
    }
}

fn main() {
    let sizes = std::env::args().skip(1);
    let mut sizes: Vec<usize> = sizes
        .map(|size| size.parse().expect("the arguments are numbers of nodes"))
        .collect();
    if sizes.is_empty() {
        sizes = vec![6, 24, 84, 1000];
    }
    println!(
        "{:>6} {:>7} {:>12} {:>12}",
        "nodes", "drives", "us/choice", "us/change"
    );
    for nodes in sizes {
        measure(nodes);
    }
}

fn measure(nodes: usize) {
    let region = Region::parse("bench").expect("it is a plain name");
    let drives: Vec<Drive> = (0..nodes * DRIVES_OF_A_NODE)
        .map(|number| {
            drive(
                &region,
                number / DRIVES_OF_A_NODE,
                number % DRIVES_OF_A_NODE,
            )
        })
        .collect();
    let cluster = Arc::new(Cluster {
        store: MemoryStore::new(Vec::new()),
        known: Mutex::new(Arc::new(drives)),
    });
    let (store, codec) = (Arc::clone(&cluster), Arc::new(Reference::new()));
    let blobs = Blobs::new(store, codec, &Config::default(), Arc::new(NoObserver));
    let spec = PutSpec {
        blob: BlobId::generate(),
        len: 4096,
        layout: "4+2".parse().expect("it is a layout"),
        pool: Pool::default_in(region),
        generation: Generation(0),
        protect: FailureDomain::Node,
        quorum: None,
    };
    let choose = || {
        let began = Instant::now();
        let chosen = blobs.choose(&spec).expect("there are drives enough");
        assert!(chosen.iter().all(Option::is_some));
        began.elapsed().as_nanos() as f64 / 1000.0
    };
    let mut change_us = f64::MAX;
    for _ in 0..20 {
        let same = Arc::new(cluster.drives());
        *cluster.known.lock().expect("nothing panics with it") = same;
        change_us = change_us.min(choose());
    }
    let choice_us = (0..CHOICES).map(|_| choose()).sum::<f64>() / f64::from(CHOICES);
    let drives = nodes * DRIVES_OF_A_NODE;
    println!("{nodes:>6} {drives:>7} {choice_us:>12.1} {change_us:>12.1}");
}

fn drive(region: &Region, node: usize, number: usize) -> Drive {
    Drive {
        id: DriveId::generate(),
        region: region.clone(),
        zone: format!("zone-{}", node % 3),
        node: format!("node-{node}"),
        class: DriveClass::DEFAULT,
        state: DriveState::Online,
        reason: String::new(),
        path: format!("/srv/disk{number}"),
        capacity_bytes: 20 << 40,
        free_bytes: (10 << 40) + (number << 30) as u64,
        reserve_bytes: 0,
    }
}
