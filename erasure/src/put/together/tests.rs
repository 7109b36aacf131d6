//! Tests puts that write one body to several regions at once.

use std::assert_matches;
use std::sync::Arc;

use holdfast_codec::Reference;
use holdfast_storage_node::memory::{MemoryFault, MemoryStore};
use holdfast_types::{
    BlobId, BlobLocation, Drive, FailureDomain, FragmentStore as _, Generation, Pool,
};

use super::*;
use crate::{Config, NoObserver};

const LEN: usize = 3_000_000;

fn region(name: &str) -> Region {
    Region::parse(name).unwrap()
}

/// Six drives in each of two regions.
fn store() -> (MemoryStore, Blobs) {
    let mut drives: Vec<Drive> = MemoryStore::with_drives(12, 1).drives();
    for (at, drive) in drives.iter_mut().enumerate() {
        drive.region = region(if at < 6 { "east" } else { "west" });
    }
    let store = MemoryStore::new(drives);
    let blobs = Blobs::with_seed(
        Arc::new(store.clone()),
        Arc::new(Reference::new()),
        &Config::default(),
        Arc::new(NoObserver),
        3,
    );
    (store, blobs)
}

fn specs() -> Vec<PutSpec> {
    let blob = BlobId::generate();
    let spec = |name, layout: &str| PutSpec {
        blob,
        len: LEN as u64,
        layout: layout.parse().unwrap(),
        pool: Pool::default_in(region(name)),
        generation: Generation(0),
        protect: FailureDomain::Drive,
        quorum: None,
    };
    vec![spec("east", "4+2"), spec("west", "2+1/65536")]
}

fn body(len: usize) -> Vec<Result<Bytes, &'static str>> {
    let all: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
    let pieces = all.chunks(70_000);
    pieces
        .map(|piece| Ok(Bytes::copy_from_slice(piece)))
        .collect()
}

#[tokio::test]
async fn each_region_has_the_whole_body_in_its_own_layout() {
    let (_store, blobs) = store();
    let receipts = blobs
        .put_together(specs(), stream::iter(body(LEN)))
        .await
        .unwrap();
    let wanted = body(LEN).into_iter().map(Result::unwrap);
    let wanted = wanted.collect::<Vec<Bytes>>().concat();
    let layouts: Vec<String> = receipts
        .iter()
        .map(|receipt| receipt.placement.layout.to_string())
        .collect();
    assert_eq!(layouts, ["4+2", "2+1/65536"]);
    for receipt in receipts {
        let location = BlobLocation {
            blob: receipt.blob,
            len: receipt.len,
            placement: receipt.placement,
        };
        let read: Vec<Bytes> = blobs
            .get(location, 0..LEN as u64)
            .map(Result::unwrap)
            .collect()
            .await;
        assert!(read.concat() == wanted);
    }
}

#[tokio::test]
async fn the_region_that_fails_is_named_and_what_the_other_has_is_told() {
    for fault in [
        MemoryFault::Create,
        MemoryFault::Write(3),
        MemoryFault::Commit,
    ] {
        let (store, blobs) = store();
        for drive in &store.drives()[6..] {
            store.fault(drive.id, fault);
        }
        let failed = blobs.put_together(specs(), stream::iter(body(LEN))).await;
        let failed = failed.unwrap_err();
        assert_eq!(failed.region, region("west"), "{fault:?}");
        assert!(matches!(failed.error, PutError::Quorum(_)), "{failed:?}");
        let durable = store.fragment_count();
        let told: usize = failed
            .left
            .iter()
            .map(|receipt| receipt.placement.drives.iter().flatten().count())
            .sum();
        assert_eq!(told, durable, "{fault:?}");
    }
}

#[tokio::test]
async fn a_body_that_breaks_or_is_short_is_to_blame_itself() {
    let (store, blobs) = store();
    let mut broken = body(LEN);
    broken[20] = Err("the client left");
    let failed = blobs.put_together(specs(), stream::iter(broken)).await;
    assert_matches!(failed.unwrap_err().error, PutError::Body("the client left"));
    let short = blobs.put_together(specs(), stream::iter(body(LEN - 9)));
    assert_matches!(
        short.await.unwrap_err().error,
        PutError::LengthMismatch { .. }
    );
    assert_eq!(store.fragment_count(), 0);
}
