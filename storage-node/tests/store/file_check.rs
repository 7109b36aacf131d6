//! The comparison of a drive's index with its folders, with the index in memory and on the drive.

use holdfast_storage_node::LocalStore;
use holdfast_storage_node::conformance::Sample;
use holdfast_types::{FragmentId, FragmentStore};

use crate::common::{Lab, large, run, small};

async fn assert_lists(lab: &Lab, store: &LocalStore, samples: &[Sample]) {
    while !store.check_files(lab.id, 1).await.unwrap() {}
    let mut ids: Vec<FragmentId> = samples.iter().map(|it| it.header.id.clone()).collect();
    ids.sort();
    assert_eq!(store.list(lab.id, None, 100).await.unwrap(), ids);
}

#[test]
fn the_list_follows_files_and_segments_that_are_removed_or_put_back() {
    run(async {
        for lab in [Lab::new(), Lab::new().indexed()] {
            let store = lab.open().await;
            let samples: Vec<Sample> = (0..10).map(large).chain((0..10).map(small)).collect();
            for sample in &samples {
                lab.put(&store, sample).await.unwrap();
            }
            assert_lists(&lab, &store, &samples).await;

            let id = &samples[0].header.id;
            let path = format!("fragments/{:02x}/{id}", id.blob.as_bytes()[15]);
            let bytes = lab.disk.peek(&path).unwrap();
            lab.disk.erase(&path);
            assert_lists(&lab, &store, &samples[1..]).await;
            lab.disk.poke(&path, &bytes);
            assert_lists(&lab, &store, &samples).await;

            for name in lab.disk.names("segments") {
                lab.disk.erase(&format!("segments/{name}"));
            }
            assert_lists(&lab, &store, &samples[..10]).await;
            for sample in &samples[10..] {
                lab.put(&store, sample).await.unwrap();
            }
            drop(store);
            assert_lists(&lab, &lab.open().await, &samples).await;
        }
    });
}
