//! The parts of an open upload are copied immediately, but count as lag only after Complete.

use holdfast_metadata::regions::Replication;
use holdfast_metadata::regions::copying::is_upload_parts_queue;
use holdfast_metadata::regions::destinations::ObjectFilter;

use super::{MINUTE_MS, West, copy_west};
use crate::copying::owed;
use crate::world::{complete_of, on_postgres};

#[test]
fn an_open_upload_is_copied_without_touching_the_watermark_or_the_objective() {
    on_postgres(|world| async move {
        let (_, other) = (world.bucket("b").await, West::of(&world).await);
        copy_west(&world, Vec::new(), Some(60)).await;
        let upload = world.upload("b", "k").await;
        let parts = [
            world.part("b", &upload, 1, 10).await,
            world.part("b", &upload, 2, 20).await,
        ];
        world.clock.advance_ms(5 * MINUTE_MS);
        let queued = owed(&world, &other.0).await;
        assert!(
            queued.len() == 2
                && queued
                    .iter()
                    .all(|it| is_upload_parts_queue(it.bucket) && it.is_needed)
        );
        let lags = other.0.lags().await.unwrap();
        assert_eq!((lags.owed, lags.missed), (Vec::new(), Vec::new()));

        let place_of = |len| queued.iter().find(|it| it.len == len).unwrap().places[0].clone();
        other.receive_blob(&world, place_of(10)).await;
        let completed_ms = world.metadata.now_ms();
        let complete = complete_of("b", &upload, &[&parts[0], &parts[1]]);
        world.metadata.complete_upload(complete).await.unwrap();
        let lag = other.0.lags().await.unwrap().owed.remove(0);
        assert_eq!(
            (lag.bytes, lag.oldest_ms, lag.overdue_since_ms),
            (20, Some(completed_ms), None)
        );
        other.receive_blob(&world, place_of(20)).await;
        assert_eq!(other.status("k").await, Some(Replication::Completed));
        assert_eq!(owed(&world, &other.0).await, []);
    });
}

#[test]
fn a_part_travels_only_if_every_final_size_passes_the_filter() {
    on_postgres(|world| async move {
        let (_, other) = (world.bucket("b").await, West::of(&world).await);
        let filters = vec![
            ObjectFilter {
                at_least_bytes: 100,
                ..ObjectFilter::default()
            },
            ObjectFilter {
                below_bytes: Some(50),
                ..ObjectFilter::default()
            },
        ];
        copy_west(&world, filters, None).await;
        let upload = world.upload("b", "k").await;
        for (number, len) in [(1, 10), (2, 99), (3, 100)] {
            world.part("b", &upload, number, len).await;
        }
        let queued = owed(&world, &other.0).await;
        assert_eq!(Vec::from_iter(queued.iter().map(|it| it.len)), [100]);
    });
}
