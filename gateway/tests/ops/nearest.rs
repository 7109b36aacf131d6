//! Tests which region serves a read, and the regions that the response reports.

use std::time::Duration;

use holdfast_metadata::model::{CommitMode, PolicyRegion};
use holdfast_types::{DriveState, FragmentStore as _, Region};

use crate::drives::Drives;
use crate::lab::{Lab, STRIPE, bytes_of, get_input};

#[tokio::test]
async fn a_read_goes_to_the_nearest_region_in_reach_and_says_so() {
    let lab = Lab::configured(|config| config.in_regions = true).await;
    let (store, body) = (&lab.drives.0, vec![7; 3 * STRIPE]);
    let read = async || {
        let output = lab.open(get_input("a")).await.unwrap();
        let head = output.head.clone();
        assert!(bytes_of(output).await.unwrap() == body);
        [
            head.served_from.unwrap_or_default(),
            head.durable_in.join(","),
        ]
    };
    let lose = |region: &str| {
        for drive in store
            .drives()
            .iter()
            .filter(|it| it.region.as_str() == region)
        {
            store.set_state(drive.id, DriveState::Missing, "away");
        }
    };
    lab.put("a", &body).await.unwrap();
    assert_eq!(read().await, ["", ""], "there is one region");

    let mut policy = lab.metadata.policy("standard").await.unwrap().unwrap();
    for (name, ms) in [("far", 80), ("near", 20)] {
        let region = Region::parse(name).unwrap();
        for drive in Drives::new(6, &region).0.drives() {
            store.add_drive(drive);
        }
        store.set_round_trip(region.clone(), Duration::from_millis(ms));
        policy.regions.push(PolicyRegion {
            region,
            layout: None,
            class: None,
        });
    }
    policy.generation += 1;
    policy.commit = CommitMode::SemiSync(1);
    lab.metadata.update_policy(policy.clone()).await.unwrap();
    assert_eq!(read().await, ["us-east-1", "us-east-1"]);
    // `semi-sync` waits for the nearest region, not the first by name.
    lab.put("a", &body).await.unwrap();
    assert_eq!(read().await, ["us-east-1", "near,us-east-1"]);
    policy.generation += 1;
    policy.commit = CommitMode::Sync;
    lab.metadata.update_policy(policy).await.unwrap();
    lab.put("a", &body).await.unwrap();
    assert_eq!(read().await, ["us-east-1", "far,near,us-east-1"]);
    lose("us-east-1");
    assert_eq!(read().await, ["near", "far,near,us-east-1"]);
    // Now the blob has no placement in this region at all.
    let own = lab.metadata.region().clone();
    lab.metadata.forget_region(own, None).await.unwrap();
    assert_eq!(read().await, ["near", "far,near"]);
    lose("near");
    assert_eq!(read().await, ["far", "far,near"]);
}
