//! Tests that a pin's cost per object does not depend on the number of objects.

use std::time::Duration;

use holdfast_metadata::regions::demand::DemandRule;
use holdfast_metadata::regions::pins::{PinKey, PinState};
use holdfast_types::{FragmentStore as _, Region};
use holdfast_workers::Copier;

use crate::load::WIDTH;
use crate::store::{Process, Store};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_cost_per_object_grows_with_a_pin() {
    crate::compare_sizes(Store::pin_and_release).await;
}

impl Store {
    async fn pin_and_release(&mut self) {
        let key = PinKey {
            bucket: "b".to_owned(),
            region: Region::parse("west").unwrap(),
            prefix: "objects/".to_owned(),
            name: String::new(),
        };
        self.move_to_new_region(&key.region).await;
        let (objects, clock) = (u64::from(self.size.objects), self.database.clock.clone());
        // Each round uses a new worker, which does not wait for its interval, and advances the
        // clock past the two seconds that a queued copy waits. It does not poll again, because the
        // number of polls would depend on the machine's speed.
        let round = async |process: &Process| {
            clock.advance_ms(3000);
            let mut copier = Copier::new(process.metadata.clone(), process.blobs.clone())
                .with_demand_interval(Duration::MAX);
            process.run(&mut copier).await;
        };
        let most_rounds = 10 + objects / 100;
        self.measure("pin", "objects", async |process, nodes| {
            let metadata = &process.metadata;
            metadata.create_pin(key.clone(), 1 << 24).await.unwrap();
            for _ in 0..most_rounds {
                round(process).await;
                let pin = metadata.pins(None).await.unwrap().remove(0);
                if pin.state == PinState::Ready {
                    // Small objects are stored as three copies.
                    assert_eq!(nodes.written(), objects * 3);
                    return pin.objects;
                }
            }
            panic!("the pin is never ready");
        })
        .await;
        self.measure("release", "objects", async |process, _| {
            assert!(process.metadata.release_pin(key.clone()).await.unwrap());
            for _ in 0..most_rounds {
                round(process).await;
                let usage = process.metadata.demand_usage().await.unwrap().remove(0);
                if usage.blobs == 0 {
                    return usage.dropped;
                }
            }
            panic!("the copies are never dropped");
        })
        .await;
    }

    /// Adds a region with a budget for pins. Later processes run there.
    async fn move_to_new_region(&mut self, region: &Region) {
        for node in 0..WIDTH {
            self.nodes.add_node_in(self.size.nodes() + node, region);
        }
        self.region = region.clone();
        let metadata = self.database.open(region.clone()).await;
        metadata.upsert_drives(self.nodes.drives()).await.unwrap();
        let mut policy = metadata.policy("default").await.unwrap().unwrap();
        policy.generation += 1;
        policy.on_demand = vec![DemandRule {
            region: region.clone(),
            reads: DemandRule::NEVER,
            budget_bytes: 1 << 50,
        }];
        metadata.update_policy(policy).await.unwrap();
        while metadata.update_placement_index().await.unwrap() {}
        metadata.close().await;
    }
}
