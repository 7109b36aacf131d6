//! Pending copies to another region: policy filters, bucket rules, objectives, and regions that are
//! down.

mod demand;
mod early;
mod pins;
mod reports;

use std::assert_matches;
use std::time::Duration;

use holdfast_metadata::command::PutTags;
use holdfast_metadata::model::{Origin, Policy, PolicyRegion, VersionSelector};
use holdfast_metadata::placement::reencode::{BeginOutcome, SwitchOutcome};
use holdfast_metadata::regions::destinations::{ObjectFilter, ReplicationRule};
use holdfast_metadata::regions::{Backfill, BeginCopy, Outage, Replication, SettleCopy};
use holdfast_metadata::snapshots::LaterProtection;
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_types::{BlobLocation, FragmentIndex, Placement, Region};

use super::world::{World, complete_of, on_postgres, policy, region};

const MINUTE_MS: u64 = 60_000;

pub(crate) fn west() -> Region {
    Region::parse("west").unwrap()
}

/// A metadata handle of the destination region `west`.
pub(crate) struct West(pub(crate) Metadata);

impl West {
    pub(crate) async fn of(world: &World) -> Self {
        let config = world.place.config("west");
        Self(
            Metadata::open(&config, west(), world.clock.clone())
                .await
                .unwrap(),
        )
    }

    async fn pending(&self) -> Vec<String> {
        let versions = self.0.pending_versions(&west(), None, 100).await.unwrap();
        let mut keys: Vec<_> = versions
            .into_iter()
            .map(|it| String::from_utf8(it.key).unwrap())
            .collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// Runs the backfill scans to their end. They may wait for the transactions of other tests on
    /// the same server.
    pub(crate) async fn search(&self) {
        for _ in 0..6000 {
            self.0.register_backfills().await.unwrap();
            while self.0.continue_backfill(2).await.unwrap().is_some() {}
            if self.0.lags().await.unwrap().unsearched.is_empty() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("the search does not end");
    }

    /// Copies the first blob of an object in bucket `b`, as the copy worker would.
    pub(crate) async fn receive(&self, world: &World, key: &str) {
        let found = self
            .0
            .find("b", key.as_bytes(), &VersionSelector::Current, Some(0));
        let from = found.await.unwrap().first.unwrap().blob;
        self.receive_blob(world, from).await;
    }

    pub(crate) async fn receive_blob(&self, world: &World, from: BlobLocation) {
        let begin = BeginCopy {
            blob: from.blob,
            len: from.len,
            region: west(),
            targets: (0..).map(FragmentIndex).zip(world.drives.clone()).collect(),
        };
        let BeginOutcome::Generation(generation) =
            self.0.begin_copies(vec![begin]).await.unwrap()[0]
        else {
            panic!("{} is not owed", from.blob);
        };
        let settle = SettleCopy {
            blob: from.blob,
            to: Placement {
                region: west(),
                generation,
                ..from.placement
            },
            debts: Vec::new(),
        };
        assert_eq!(
            self.0.settle_copies(vec![settle]).await.unwrap(),
            [SwitchOutcome::Applied]
        );
    }

    /// Tries to restore a lost object of bucket `b`, and returns whether a survivor was found.
    pub(crate) async fn restores(&self, key: &str) -> bool {
        let (bucket, keys) = (self.0.bucket("b").await.unwrap(), [key.into()]);
        let done = self
            .0
            .restore_lost(bucket.id, &keys, None, LaterProtection::Keep)
            .await
            .unwrap();
        !done.restored.is_empty()
    }

    /// Records all fragments in `west`, or in all regions, as missing.
    pub(crate) async fn damage(world: &World, is_everywhere: bool) {
        let damage = format!(
            "INSERT INTO debts SELECT blob_id, region, generation, fragment, 1, 'missing', 0 \
             FROM placements, generate_series(0, LENGTH(drives) / 4 - 1) AS fragment \
             WHERE region = 'west' OR {is_everywhere} ON CONFLICT DO NOTHING"
        );
        crate::object_lock::sql(world, &damage).await;
    }

    pub(crate) async fn status(&self, key: &str) -> Option<Replication> {
        let found = self
            .0
            .find("b", key.as_bytes(), &VersionSelector::Current, None);
        found.await.unwrap().replication
    }

    async fn missed_minutes(&self) -> u64 {
        self.0
            .lags()
            .await
            .unwrap()
            .missed
            .iter()
            .map(|it| it.minutes)
            .sum()
    }
}

pub(crate) async fn copy_west(
    world: &World,
    filters: Vec<ObjectFilter>,
    objective_seconds: Option<u64>,
) {
    let mut policy = world.metadata.policy("standard").await.unwrap().unwrap();
    policy.generation += 1;
    policy.regions = vec![PolicyRegion {
        region: west(),
        layout: None,
        class: None,
    }];
    (policy.filters, policy.objective_seconds) = (filters, objective_seconds);
    world.metadata.update_policy(policy).await.unwrap();
}

fn prefix(prefix: &str) -> ObjectFilter {
    ObjectFilter {
        prefix: prefix.to_owned(),
        ..ObjectFilter::default()
    }
}

fn rule(of: &str, objective_seconds: Option<u64>, from_ms: Option<u64>) -> ReplicationRule {
    ReplicationRule {
        region: west(),
        filter: prefix(of),
        objective_seconds,
        from_ms,
    }
}

async fn set_rules(world: &World, rules: Vec<ReplicationRule>) -> Result<(), MetadataError> {
    world
        .metadata
        .set_replication_rules("b", rules, Vec::new(), None)
        .await
}

#[test]
fn every_kind_of_write_is_owed_as_the_filters_say() {
    on_postgres(|world| async move {
        let (bucket, west) = (world.bucket("b").await, West::of(&world).await);
        let tagged = ObjectFilter {
            tags: [("keep".into(), "yes".into())].into(),
            ..prefix("")
        };
        let sized = ObjectFilter {
            at_least_bytes: 100,
            below_bytes: Some(200),
            ..prefix("raw/")
        };
        let of_class = |class: &str, of| ObjectFilter {
            storage_class: Some(class.to_owned()),
            ..prefix(of)
        };
        let filters = vec![
            tagged.clone(),
            sized,
            of_class("standard", "std/"),
            of_class("VIDEO", ""),
        ];
        copy_west(&world, filters, None).await;
        for (key, len) in [
            ("raw/99", 99),
            ("raw/100", 100),
            ("raw/200", 200),
            ("other", 150),
            ("std/a", 1),
        ] {
            world.put("b", key, len, "e").await;
        }
        // Filters use the size of the object, not that of its parts.
        let upload = world.upload("b", "raw/parts").await;
        let parts = [
            &world.part("b", &upload, 1, 60).await,
            &world.part("b", &upload, 2, 60).await,
        ];
        world
            .metadata
            .complete_upload(complete_of("b", &upload, &parts))
            .await
            .unwrap();
        west.search().await;
        assert_eq!(west.pending().await, ["raw/100", "raw/parts", "std/a"]);
        assert_eq!(west.status("other").await, None);
        west.receive(&world, "raw/parts").await;
        assert_eq!(west.status("raw/parts").await, Some(Replication::Pending));

        let other = world.current(&bucket, "other").await.unwrap();
        world.copy(&other, "b", "raw/copy").await.unwrap();
        let tags = PutTags {
            bucket: "b".to_owned(),
            key: b"raw/99".to_vec(),
            version: VersionSelector::Current,
            tags: tagged.tags,
            origin: Origin::default(),
        };
        world.metadata.put_tags(tags).await.unwrap();
        for key in ["raw/copy", "raw/99"] {
            assert_eq!(west.status(key).await, Some(Replication::Pending));
            west.receive(&world, key).await;
            assert_eq!(west.status(key).await, Some(Replication::Completed));
        }

        copy_west(&world, Vec::new(), None).await;
        west.search().await;
        assert_eq!(
            west.pending().await,
            ["raw/100", "raw/200", "raw/parts", "std/a"]
        );
    });
}

#[test]
fn a_rule_covers_existing_objects_only_if_it_says_so_and_its_backfill_shows_progress() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let west = West::of(&world).await;
        world.put("b", "old", 100, "e").await;
        world.put("b", "older", 300, "e").await;
        let from_now = || {
            world.clock.advance_ms(1000);
            vec![rule("", None, Some(world.metadata.now_ms()))]
        };
        set_rules(&world, from_now()).await.unwrap();
        world.put("b", "new", 1, "e").await;
        set_rules(&world, from_now()).await.unwrap();
        west.search().await;
        world
            .metadata
            .cancel_unwanted_copies("standard", west.0.region())
            .await
            .unwrap();
        assert_eq!(west.pending().await, ["new"]);
        west.receive(&world, "new").await;
        assert_eq!(west.status("new").await, Some(Replication::Completed));
        assert_eq!(west.status("old").await, None);

        set_rules(&world, vec![rule("", Some(1), None)])
            .await
            .unwrap();
        west.search().await;
        world.clock.advance_ms(10_000);
        west.receive(&world, "old").await;
        let progress = Backfill {
            copied_bytes: 100,
            total_bytes: 400,
            left_seconds: Some(30),
        };
        assert_eq!(
            west.0.lags().await.unwrap().owed[0].backfill,
            Some(progress)
        );
        assert_eq!(west.missed_minutes().await, 0);

        set_rules(&world, Vec::new()).await.unwrap();
        world
            .metadata
            .cancel_unwanted_copies("standard", west.0.region())
            .await
            .unwrap();
        assert!(west.pending().await.is_empty());
    });
}

#[test]
fn each_minute_with_an_overdue_copy_counts_once_although_nobody_watched() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let west = West::of(&world).await;
        copy_west(&world, Vec::new(), Some(90)).await;
        world.put("b", "first", 1, "e").await;
        world.put("b", "in time", 1, "e").await;
        world.clock.advance_ms(MINUTE_MS);
        west.receive(&world, "in time").await;
        world.put("b", "second", 1, "e").await;
        assert_eq!(west.missed_minutes().await, 0);
        world.clock.advance_ms(4 * MINUTE_MS);
        assert_eq!(west.missed_minutes().await, 5);
        west.receive(&world, "second").await;
        assert_eq!(west.missed_minutes().await, 5);
        world.clock.advance_ms(2 * MINUTE_MS);
        west.receive(&world, "first").await;
        world.clock.advance_ms(10 * MINUTE_MS);
        assert_eq!(west.missed_minutes().await, 7);

        // The first matching rule applies, unless the policy's objective is shorter.
        set_rules(
            &world,
            vec![rule("slow", Some(600), None), rule("", Some(10), None)],
        )
        .await
        .unwrap();
        world.put("b", "slow", 1, "e").await;
        world.put("b", "fast", 1, "e").await;
        world.clock.advance_ms(20_000);
        west.receive(&world, "fast").await;
        assert_eq!(west.0.lags().await.unwrap().owed[0].overdue_since_ms, None);
        assert_eq!(west.missed_minutes().await, 8);
        world.clock.advance_ms(80_000);
        assert_eq!(west.missed_minutes().await, 9);

        // Missed minutes stay counted when the copy is no longer wanted.
        set_rules(&world, Vec::new()).await.unwrap();
        let alone = Policy {
            generation: 3,
            ..policy("standard")
        };
        world.metadata.update_policy(alone).await.unwrap();
        world
            .metadata
            .cancel_unwanted_copies("standard", west.0.region())
            .await
            .unwrap();
        assert!(west.pending().await.is_empty());
        assert_eq!(west.missed_minutes().await, 9);
    });
}

#[test]
fn what_was_lost_with_a_region_is_owed_to_no_other() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let west = West::of(&world).await;
        world.put("b", "lost", 1, "e").await;
        assert_eq!(west.0.forget_region(region(), None).await.unwrap().lost, 1);
        copy_west(&world, Vec::new(), None).await;
        west.search().await;
        assert!(west.pending().await.is_empty());
    });
}

#[test]
fn a_bucket_goes_on_without_a_region_only_while_that_is_down() {
    on_postgres(|world| async move {
        world.bucket("b").await;
        let (metadata, west) = (&world.metadata, west());
        let go_on = || metadata.set_outage("b", &west, Outage::Continue);
        let replication = async || metadata.bucket("b").await.unwrap().replication;
        assert_matches!(go_on().await, Err(MetadataError::SourceChanged));
        metadata.region_down(&west).await.unwrap();
        go_on().await.unwrap();
        set_rules(&world, vec![rule("", None, None)]).await.unwrap();
        assert!(replication().await.waived.contains(&west));
        metadata.region_up(&west).await.unwrap();
        assert_eq!(replication().await.waived, []);
        assert!(replication().await.names(&west));
        assert_eq!(metadata.regions_down().await.unwrap(), []);
    });
}
