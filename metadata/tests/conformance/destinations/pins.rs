//! A pinned copy stays until its last pin has ended.

use holdfast_metadata::model::Versioning;
use holdfast_metadata::regions::pins::{PinKey, PinState, PinStatus};
use holdfast_types::BlobId;

use super::demand::demanded_bucket;
use super::{West, copy_west, west};
use crate::object_lock::sql;
use crate::world::{on_postgres, region};

fn key(prefix: &str, name: &str) -> PinKey {
    PinKey {
        bucket: "b".to_owned(),
        region: west(),
        prefix: prefix.to_owned(),
        name: name.to_owned(),
    }
}

impl West {
    /// Runs the copy worker's steps on all pins, and returns the blobs that were queued.
    async fn step_pins(&self) -> Vec<BlobId> {
        let mut queued = Vec::new();
        for mut job in self.0.pin_jobs().await.unwrap() {
            if job.policy().is_none() {
                while self.0.end_pin(job.clone()).await.unwrap() {}
                continue;
            }
            while job.state() == PinState::Listing {
                job = self.0.list_pinned(&job).await.unwrap().unwrap();
            }
            let window = self.0.pin_window(&job).await.unwrap();
            let absent = window.absent.iter().map(|it| it.0);
            queued.extend(absent.clone());
            self.0
                .queue_demand_copies("standard", 250, absent.collect())
                .await
                .unwrap();
            self.0.record_pin_window(&job, window, false).await.unwrap();
        }
        queued
    }

    async fn first_pin(&self) -> (PinState, u64, u64) {
        let PinStatus {
            state,
            ready_bytes,
            bytes,
            ..
        } = self.0.pins(None).await.unwrap().remove(0);
        (state, ready_bytes, bytes)
    }
}

#[test]
fn a_pin_is_ready_when_all_has_arrived_and_keeps_its_copies_until_the_last_pin_ends() {
    on_postgres(|world| async move {
        let other = demanded_bucket(&world).await;
        for key in ["se", "set/1", "set/2", "set0"] {
            world.put("b", key, 100, "e").await;
        }
        other.0.create_pin(key("set/", "one"), 60).await.unwrap();
        let blobs = other.step_pins().await;
        assert_eq!(
            (blobs.len(), other.first_pin().await),
            (2, (PinState::Copying, 0, 200))
        );
        other.receive(&world, "set/2").await;
        other.step_pins().await;
        assert_eq!(other.first_pin().await, (PinState::Copying, 100, 200));
        other.receive(&world, "set/1").await;
        other.0.create_pin(key("set/", "two"), 120).await.unwrap();
        assert_eq!(other.step_pins().await, []);
        assert_eq!(other.first_pin().await, (PinState::Ready, 200, 200));
        assert_eq!(other.0.pin_jobs().await.unwrap(), []);

        assert!(other.0.release_pin(key("set/", "one")).await.unwrap());
        assert!(!other.0.release_pin(key("set/", "one")).await.unwrap());
        other.step_pins().await;
        assert_eq!(other.0.coldest_copies("standard", 10).await.unwrap(), []);
        assert!(!other.drops(blobs[0]).await);

        for _ in 0..13 {
            world.clock.advance_ms(10_000);
            other.step_pins().await;
        }
        assert_eq!(other.0.pins(None).await.unwrap(), []);
        assert!(other.0.demand_usage().await.unwrap()[0].has_released);
        assert!(other.drops(blobs[0]).await && other.drops(blobs[1]).await);
    });
}

#[test]
fn a_renewal_adds_newer_objects_and_a_release_cancels_pending_copies() {
    on_postgres(|world| async move {
        let other = demanded_bucket(&world).await;
        world.put("b", "1", 100, "e").await;
        other.0.create_pin(key("", ""), 60).await.unwrap();
        other.step_pins().await;
        // A deleted object is neither waited for nor reported as present.
        world.delete("b", "1").await;
        other.step_pins().await;
        other.step_pins().await;
        assert_eq!(other.first_pin().await, (PinState::Ready, 0, 0));

        world.put("b", "2", 70, "e").await;
        other.0.create_pin(key("", ""), 60).await.unwrap();
        assert_eq!(other.step_pins().await.len(), 1);
        assert_eq!(other.first_pin().await, (PinState::Copying, 0, 70));
        let before = other.usage().await;
        other.0.release_pin(key("", "")).await.unwrap();
        other.step_pins().await;
        assert_eq!(other.usage().await, (before.0 - 70, before.1 - 1));
    });
}

#[test]
fn a_pin_ends_when_its_bucket_is_confined_to_other_regions() {
    on_postgres(|world| async move {
        let other = demanded_bucket(&world).await;
        other.0.create_pin(key("", ""), 60).await.unwrap();
        let earlier = other.0.pin_jobs().await.unwrap().remove(0);
        world
            .metadata
            .confine_bucket("b", vec![region()])
            .await
            .unwrap();
        world.put("b", "patient", 100, "e").await;
        assert_eq!(other.0.list_pinned(&earlier).await.unwrap(), None);
        assert_eq!(other.step_pins().await, []);
        assert_eq!(other.0.pins(None).await.unwrap(), []);
    });
}

#[test]
fn a_pin_follows_an_overwrite_although_the_old_version_is_kept() {
    on_postgres(|world| async move {
        let other = demanded_bucket(&world).await;
        world
            .metadata
            .set_versioning("b", Versioning::Enabled)
            .await
            .unwrap();
        world.put("b", "1", 100, "old").await;
        other.0.create_pin(key("", ""), 60).await.unwrap();
        other.step_pins().await;
        other.receive(&world, "1").await;
        world.put("b", "1", 70, "new").await;
        other.step_pins().await;
        other.step_pins().await;
        assert_eq!(other.first_pin().await, (PinState::Copying, 0, 70));
    });
}

#[test]
fn a_pin_is_not_ready_while_a_copy_is_damaged() {
    for is_full_copy in [false, true] {
        on_postgres(move |world| async move {
            let other = demanded_bucket(&world).await;
            if is_full_copy {
                copy_west(&world, Vec::new(), None).await;
            }
            world.put("b", "set/1", 100, "e").await;
            world.put("b", "unaffected", 0, "e").await;
            for prefix in ["set/", "un"] {
                other.0.create_pin(key(prefix, ""), 60).await.unwrap();
            }
            other.step_pins().await;
            other.receive(&world, "set/1").await;
            other.step_pins().await;
            assert_eq!(other.first_pin().await, (PinState::Ready, 100, 100));

            West::damage(&world, false).await;
            assert_eq!(other.first_pin().await, (PinState::Copying, 0, 100));
            assert_eq!(other.0.pins(None).await.unwrap()[1].state, PinState::Ready);
            other.0.create_pin(key("set/", ""), 60).await.unwrap();
            other.step_pins().await;
            assert_eq!(other.first_pin().await, (PinState::Copying, 0, 100));

            sql(&world, "DELETE FROM debts").await;
            other.step_pins().await;
            assert_eq!(other.first_pin().await, (PinState::Ready, 100, 100));

            // With all copies damaged, there is nothing left to wait for.
            West::damage(&world, true).await;
            assert_eq!(other.first_pin().await, (PinState::Lost, 0, 100));
            other.0.create_pin(key("set/", ""), 60).await.unwrap();
            other.step_pins().await;
            assert_eq!(other.first_pin().await.0, PinState::Lost);
        });
    }
}
