//! Copies on demand don't count as protection, are never dropped if they are the last copy, and
//! become full copies when needed.

use holdfast_metadata::model::VersionSelector;
use holdfast_metadata::regions::demand::{DemandRule, ReadCount, ReadReport};
use holdfast_metadata::regions::{CommitRequirement, Replication, StoredBytes};
use holdfast_types::BlobId;

use super::{West, copy_west, west};
use crate::world::{World, on_postgres, region};

const BUDGET_BYTES: u64 = 250;

/// Creates bucket `b`, for which `west` gets copies on demand.
pub(super) async fn demanded_bucket(world: &World) -> West {
    world.bucket("b").await;
    let mut policy = world.metadata.policy("standard").await.unwrap().unwrap();
    policy.generation += 1;
    policy.on_demand = vec![DemandRule {
        region: west(),
        reads: 1,
        budget_bytes: BUDGET_BYTES,
    }];
    world.metadata.update_policy(policy).await.unwrap();
    West::of(world).await
}

impl West {
    /// Writes an object of 100 bytes in the first region, and queues a copy on demand.
    async fn demand(&self, world: &World, key: &str) -> BlobId {
        world.put("b", key, 100, "e").await;
        let current = VersionSelector::Current;
        let found = self.0.find("b", key.as_bytes(), &current, Some(0)).await;
        let blob = found.unwrap().first.unwrap().blob.blob;
        assert_eq!(self.0.absent_blobs(&[blob]).await.unwrap(), [Some(100)]);
        let queue = self
            .0
            .queue_demand_copies("standard", BUDGET_BYTES, [blob].into());
        queue.await.unwrap();
        blob
    }

    pub(super) async fn drops(&self, blob: BlobId) -> bool {
        let dropped = self
            .0
            .drop_demand_copies("standard", [(blob, region())].into());
        dropped.await.unwrap() == 1
    }

    /// Returns the bytes in use and the number of pending copies.
    pub(super) async fn usage(&self) -> (u64, u64) {
        self.0.release_ended_copies(10).await.unwrap();
        let usage = &self.0.demand_usage().await.unwrap()[0];
        (usage.bytes, usage.pending)
    }
}

#[test]
fn a_copy_on_demand_counts_nowhere_until_it_is_promoted() {
    on_postgres(|world| async move {
        let copies = demanded_bucket(&world).await;
        let stored = copies.demand(&world, "stored").await;
        let cancelled = copies.demand(&world, "cancelled").await;
        copies.demand(&world, "over the budget").await;
        assert_eq!(copies.usage().await, (200, 2));
        assert_eq!(
            (copies.lag().await, copies.pending().await.len()),
            (None, 0)
        );
        copies.0.cancel_pending_copy(cancelled).await.unwrap();
        copies.receive(&world, "stored").await;
        assert_eq!(copies.usage().await, (100, 0));
        assert_eq!(copies.place_of("stored").await.placement.region, west());

        let bucket = world.metadata.bucket("b").await.unwrap();
        let promise = CommitRequirement {
            bytes: StoredBytes::Version(world.current(&bucket, "stored").await.unwrap().uid),
            regions: vec![west()],
            least: 1,
            unlisted_parts: Vec::new(),
            policy: bucket.policy,
            destinations: Vec::new(),
        };
        let unkept = async || {
            copies
                .0
                .unmet_requirements(vec![promise.clone()])
                .await
                .unwrap()
                .len()
        };
        let is_at_risk = async || {
            copies
                .plan(&region())
                .await
                .contains(&("stored".to_owned(), false))
        };
        assert_eq!(copies.durable_in("stored").await, [region()]);
        assert_eq!((unkept().await, is_at_risk().await), (1, true));

        let arriving = copies.demand(&world, "arriving").await;
        copy_west(&world, Vec::new(), None).await;
        copies.search().await;
        assert_eq!(copies.status("stored").await, Some(Replication::Pending));
        assert!(!copies.drops(stored).await, "a bucket waits for it");
        copies.0.cancel_pending_copy(stored).await.unwrap();
        copies.receive(&world, "arriving").await;
        assert_eq!((unkept().await, is_at_risk().await), (0, false));
        assert_eq!(copies.pending().await, ["cancelled", "over the budget"]);
        assert_eq!(copies.usage().await, (0, 0));
        assert!(!copies.drops(stored).await && !copies.drops(arriving).await);
    });
}

#[test]
fn a_copy_on_demand_stays_while_it_may_be_the_last_and_outlives_its_source_region() {
    on_postgres(|world| async move {
        let copies = demanded_bucket(&world).await;
        let cold = copies.demand(&world, "cold").await;
        assert!(!copies.drops(cold).await, "it is pending");
        copies.receive(&world, "cold").await;
        // Damage to a copy on demand is not replication lag, and does not prevent dropping it.
        copies.lose_fragments("cold", 3).await;
        assert_eq!(
            (copies.lag().await, copies.pending().await.len()),
            (None, 0)
        );
        let last = copies.demand(&world, "last").await;
        West(world.metadata.clone()).lose_fragments("last", 1).await;
        copies.receive(&world, "last").await;
        let later = [(last, copies.0.now_ms() + 1)].into();
        copies.0.record_copy_reads(later).await.unwrap();
        let coldest = copies.0.coldest_copies("standard", 10).await.unwrap();
        let coldest = coldest.iter().map(|it| (it.blob, it.full_copies.len()));
        assert_eq!(coldest.collect::<Vec<_>>(), [(cold, 1), (last, 0)]);
        assert!(copies.drops(cold).await && !copies.drops(last).await);
        assert_eq!(copies.place_of("cold").await.placement.region, region());
        assert_eq!(copies.0.stray_count().await.unwrap(), 6);

        let forgotten = copies.0.forget_region(region(), None).await.unwrap();
        assert_eq!((forgotten.blobs, forgotten.lost), (2, 1));
        assert_eq!(copies.durable_in("last").await, [west()]);
        assert_eq!(copies.usage().await, (0, 0));
    });
}

#[test]
fn reports_of_reads_go_to_their_own_region_once_and_do_not_pile_up() {
    on_postgres(|world| async move {
        let west = West::of(&world).await.0;
        let mut reports = Vec::new();
        for pause_ms in [0, 61_000, 1000] {
            world.clock.advance_ms(pause_ms);
            let report = ReadReport {
                policy: "standard".to_owned(),
                made_ms: west.now_ms(),
                reads: [0, 7]
                    .map(|it| (BlobId::generate(), ReadCount::whole(it)))
                    .into(),
            };
            west.report_blob_reads(vec![report.clone()]).await.unwrap();
            reports.push(report);
        }
        assert_eq!(world.metadata.take_read_reports(9).await.unwrap(), []);
        assert_eq!(west.take_read_reports(9).await.unwrap(), reports[1..]);
        assert_eq!(west.take_read_reports(9).await.unwrap(), []);
    });
}
