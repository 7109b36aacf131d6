//! Tests that freeing a blob takes no more round trips than copying it. Round trips limit a region
//! far from PostgreSQL's leader, which would otherwise copy blobs faster than it can free them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use holdfast_codec::Reference;
use holdfast_erasure::{Blobs, Config, NoObserver, PutSpec};
use holdfast_metadata::Metadata;
use holdfast_metadata::command::{DeleteObject, NewBlob, PutObject, WriteCondition};
use holdfast_metadata::model::{Attributes, OpId, Origin, PolicyRegion, VersionSelector};
use holdfast_storage_node::memory::MemoryStore;
use holdfast_types::{BlobId, FailureDomain, FragmentStore as _, Generation, Pool, Region};
use holdfast_workers::{Copier, Progress, Sweeper, Worker};

use crate::database::Database;
use crate::load::{layout, region};

const OBJECTS: usize = 150;
/// The sweeper's round trips are sequential while the copier's overlap, so they also have an
/// absolute limit: one step for all these blobs, and one step that finds nothing.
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
    let in_west = async || {
        let mut found = BTreeSet::new();
        for drive in &drives[6..] {
            let ids = store.list(drive.id, None, 1000).await.unwrap();
            found.extend(ids.into_iter().map(|id| id.blob));
        }
        found.len()
    };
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
    let copying = round_trips(&database, Copier::new(metadata.clone(), blobs.clone())).await;
    assert_eq!(in_west().await, OBJECTS);
    for number in 0..OBJECTS {
        delete(&metadata, number).await;
    }
    database.clock.advance_ms(24 * 3_600_000);
    let freeing = round_trips(&database, Sweeper::new(metadata.clone(), blobs, west)).await;
    assert_eq!(in_west().await, 0);
    assert_eq!(metadata.due_garbage(None, 1000).await.unwrap(), []);
    println!("round trips for {OBJECTS} blobs: {copying} to copy, {freeing} to free");
    assert!(freeing <= copying.min(MOST_ROUND_TRIPS));
    metadata.close().await;
}

async fn round_trips(database: &Database, mut worker: impl Worker) -> u64 {
    let before = database.sent.round_trips();
    while worker.work().await.unwrap() == Progress::Busy {}
    database.sent.round_trips() - before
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
    let body = stream::iter([Ok::<_, !>(Bytes::from(vec![7; 100]))]);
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
        prefix_len: None,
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
