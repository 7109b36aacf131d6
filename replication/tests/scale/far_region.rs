//! A region far from PostgreSQL's leader waits for round trips, so it frees blobs at least as fast as it copies them
//! only if freeing takes no more.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use holdfast_codec::Reference;
use holdfast_erasure::{Blobs, Config, NoObserver, PutSpec};
use holdfast_metadata::Metadata;
use holdfast_metadata::command::{DeleteObject, NewBlob, PutObject, WriteCondition};
use holdfast_metadata::model::{Attributes, OpId, Origin, PolicyRegion, VersionSelector};
use holdfast_replication::{Copier, Progress, Sweeper, Worker};
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{BlobId, FailureDomain, FragmentStore as _, Generation, Pool, Region};

use crate::database::Database;
use crate::load::{layout, region};

const OBJECTS: usize = 150;
/// The sweeper's round trips come one after the other, and the copier's overlap. So they are also bounded: one step
/// for all these blobs, and one that finds nothing.
const MOST_ROUND_TRIPS: u64 = 16;

#[tokio::test]
async fn freeing_a_blob_takes_no_more_round_trips_than_copying_it() {
    let west = Region::parse("west").unwrap();
    let mut drives = MemoryStore::with_drives(12, 1).drives();
    drives[6..]
        .iter_mut()
        .for_each(|drive| drive.region = west.clone());
    let Some(database) = Database::new(drives.clone(), FailureDomain::Drive).await else {
        return;
    };
    let store = Arc::new(MemoryStore::new(drives.clone()));
    let (codec, observer) = (Arc::new(Reference::new()), Arc::new(NoObserver));
    let blobs = Blobs::with_seed(store.clone(), codec, &Config::default(), observer, 7);
    let in_west = async || store.list(drives[6].id, None, 1000).await.unwrap().len();
    let metadata = database.open(west.clone()).await;
    let mut policy = metadata.policy("default").await.unwrap().unwrap();
    policy.generation += 1;
    policy.regions = vec![PolicyRegion {
        region: west.clone(),
        layout: None,
        class: None,
    }];
    metadata.update_policy(policy).await.unwrap();
    for number in 0..OBJECTS {
        put(&metadata, &blobs, number).await;
    }

    database.clock.advance_ms(60_000);
    let copier = Copier::new(metadata.clone(), blobs.clone());
    let copying = round_trips(&database, copier, async || in_west().await == OBJECTS).await;
    for number in 0..OBJECTS {
        delete(&metadata, number).await;
    }
    database.clock.advance_ms(24 * 3_600_000);
    let sweeper = Sweeper::new(metadata.clone(), blobs, west);
    let freeing = round_trips(&database, sweeper, async || in_west().await == 0).await;
    assert_eq!(metadata.due_garbage(None, 1000).await.unwrap(), []);
    println!("round trips for {OBJECTS} blobs: {copying} to copy, {freeing} to free");
    assert!(freeing <= copying.min(MOST_ROUND_TRIPS));
    metadata.close().await;
}

async fn round_trips(
    database: &Database,
    mut worker: impl Worker,
    is_done: impl AsyncFn() -> bool,
) -> u64 {
    let before = database.sent.round_trips();
    for _ in 0..100 {
        while worker.work().await.unwrap() == Progress::Busy {}
        println!("{}", worker.doing());
        if is_done().await {
            return database.sent.round_trips() - before;
        }
        worker.wait().await;
    }
    panic!("{} does not finish", worker.name());
}

async fn put(metadata: &Metadata, blobs: &Blobs, number: usize) {
    let spec = PutSpec {
        blob: BlobId::generate(),
        len: 100,
        layout: layout(),
        pool: Pool::default_in(region()),
        generation: Generation(0),
        protect: FailureDomain::Drive,
        quorum: None,
    };
    let body = stream::iter([Ok::<_, Infallible>(Bytes::from(vec![7; 100]))]);
    let receipt = blobs.put(spec, body).await.unwrap();
    let debts = receipt.debts.iter().map(|debt| (debt.index, debt.drive));
    let put = PutObject {
        op: OpId::from(receipt.blob),
        bucket: "b".to_owned(),
        key: number.to_string().into_bytes(),
        blob: Some(NewBlob {
            id: receipt.blob,
            len: receipt.len,
            seal: None,
            debts: debts.collect(),
            placement: receipt.placement,
            strays: Vec::new(),
            copies: Vec::new(),
        }),
        taken_len: None,
        etag: "e".to_owned(),
        attributes: Attributes::default(),
        condition: WriteCondition::default(),
        lock: Default::default(),
        origin: Origin::default(),
    };
    metadata.put_object(put).await.unwrap();
}

async fn delete(metadata: &Metadata, number: usize) {
    let delete = DeleteObject {
        op: OpId::generate(),
        bucket: "b".to_owned(),
        key: number.to_string().into_bytes(),
        version: VersionSelector::Current,
        condition: WriteCondition::default(),
        bypass: Default::default(),
        origin: Origin::default(),
    };
    metadata.delete_object(delete).await.unwrap();
}
