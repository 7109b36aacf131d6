//! Reports on queues that are longer than their limit.

use holdfast_metadata::Metadata;
use holdfast_metadata::model::Accuracy;
use holdfast_metadata::regions::Lags;

use super::{Meter, ROWS};

const ALL: u64 = ROWS as u64;

/// The placement index as the worker leaves it when it has caught up with the debts of `fill.sql`.
const INDEX: &str = "TRUNCATE placement_sets, set_members, changed_blobs; \
    UPDATE placement_index SET backfill_after = NULL; \
    INSERT INTO placement_sets (region, layout, drives, damaged, debts, urgency, blobs, bytes, oldest_ms, changed_in) \
    SELECT 'here', '4+2', (SELECT drives FROM placements LIMIT 1), 1, 1, 1, COUNT(*), 0, 0, 0 FROM debts";

pub(super) async fn are_bounded(meter: &mut Meter) {
    meter.sql("TRUNCATE placement_sets, set_members").await;
    let exact = async |metadata: &Metadata| metadata.totals().await.unwrap();
    let (exact, _) = meter.measure(exact).await;
    assert_eq!(
        (exact.debts, exact.garbage.versions, exact.open_uploads),
        (ALL, ALL, ALL)
    );
    assert_eq!(exact.garbage.bytes, 0, "objects still use these blobs");
    let accuracies = [
        exact.debts_accuracy,
        exact.garbage_accuracy,
        exact.uploads_accuracy,
    ];
    assert_eq!(accuracies, [Accuracy::Exact; 3]);

    let totals = async |metadata: &Metadata| metadata.totals_up_to(20).await.unwrap();
    let (cut, rows) = meter.measure(totals).await;
    let buckets_and_deltas = 2 * ROWS;
    assert!(rows < buckets_and_deltas + ROWS / 4, "{rows} rows");
    assert_eq!(
        (cut.debts, cut.garbage.versions, cut.open_uploads),
        (21, 21, 21)
    );
    let accuracies = [
        cut.debts_accuracy,
        cut.garbage_accuracy,
        cut.uploads_accuracy,
    ];
    assert_eq!(accuracies, [Accuracy::AtLeast; 3]);
    assert_eq!(cut.usage, exact.usage);

    meter.sql(INDEX).await;
    let (indexed, _) = meter.measure(totals).await;
    assert_eq!(
        (indexed.debts, indexed.debts_accuracy),
        (ALL, Accuracy::Estimate)
    );

    let size = async |metadata: &Metadata| metadata.audit_size_up_to(20).await.unwrap();
    let (size, rows) = meter.measure(size).await;
    assert!(rows < ROWS / 4, "{rows} rows");
    assert_eq!((size.versions, size.is_estimate), (2 * ALL, true));

    // The only remaining reads are of the queue of pending copies.
    meter
        .sql("TRUNCATE lost_blobs; DELETE FROM buckets WHERE bucket_id > 2")
        .await;
    meter.sql("VACUUM ANALYZE buckets").await;
    let (exact, _) = lags(meter, 100 * ALL).await;
    let (exact, (cut, rows)) = (&exact.owed[0], lags(meter, 200).await);
    assert!(rows < ROWS * 3 / 4, "{rows} rows");
    assert_eq!((exact.blobs, exact.is_estimate), (ALL, false));
    assert_eq!(
        (exact.oldest_ms, exact.overdue_since_ms),
        (Some(1), Some(6))
    );
    let cut = &cut.owed[0];
    assert_eq!((cut.oldest_ms, cut.overdue_since_ms), (Some(1), Some(6)));
    assert!(cut.is_estimate && cut.blobs > 200, "{cut:?}");
    let (sampled, _) = lags(meter, ALL * 9 / 10).await;
    let sampled = &sampled.owed[0];
    assert!(
        sampled.is_estimate && sampled.blobs >= ALL * 9 / 10,
        "{sampled:?}"
    );
}

/// Expects the index of [`are_bounded`].
pub(super) async fn find_unreadable_copies_among_many_debts(meter: &mut Meter) {
    // The last blob with a debt has a copy in west, and loses two more fragments here.
    meter
        .sql(
            "INSERT INTO regions (name, added_ms) VALUES ('west', 0); \
             CREATE TEMP TABLE hit AS SELECT blob_id FROM debts ORDER BY blob_id DESC LIMIT 1; \
             INSERT INTO placements (blob_id, region, generation, layout, drives) \
             SELECT blob_id, 'west', 0, layout, drives FROM placements JOIN hit USING (blob_id); \
             INSERT INTO debts (blob_id, region, generation, fragment_index, drive_number, kind, created_ms) \
             SELECT blob_id, 'here', 0, n, n + 1, 'missing', 0 FROM hit, generate_series(1, 2) AS n; \
             INSERT INTO changed_blobs (blob_id) SELECT blob_id FROM hit",
        )
        .await;
    let found = (vec![(1, Some(ALL))], false);
    assert_eq!(damage_here(meter, 100 * ALL).await, found, "by the debts");
    assert_eq!(damage_here(meter, 200).await, found, "not indexed yet");
    meter
        .sql(
            "WITH unreadable AS (INSERT INTO placement_sets (region, layout, drives, damaged, debts, urgency, \
             blobs, bytes, oldest_ms, changed_in) SELECT region, layout, drives, 7, 3, 0, 1, 0, 0, 0 \
             FROM placement_sets RETURNING set_id) INSERT INTO set_members (blob_id, set_id, generation, bytes) \
             SELECT DISTINCT blob_id, set_id, 0, 0 FROM changed_blobs, unreadable; TRUNCATE changed_blobs",
        )
        .await;
    assert_eq!(damage_here(meter, 200).await, found, "by the index");
    meter
        .sql("UPDATE placement_sets SET blobs = 21 WHERE debts = 3")
        .await;
    assert_eq!(damage_here(meter, 200).await, (found.0, true), "too many");
    meter
        .sql("UPDATE placement_index SET backfill_after = ''")
        .await;
    assert_eq!(damage_here(meter, 200).await, (vec![], true), "no index");
}

async fn lags(meter: &mut Meter, most: u64) -> (Lags, usize) {
    let lags = async |metadata: &Metadata| metadata.lags_up_to(most).await.unwrap();
    meter.measure(lags).await
}

/// Returns the number and age of the copies that region `here` lacks, and whether there may be
/// more.
async fn damage_here(meter: &mut Meter, most: u64) -> (Vec<(u64, Option<u64>)>, bool) {
    let (lags, _) = lags(meter, most).await;
    let here = lags.owed.iter().filter(|it| it.region == meter.region);
    let mut unknown = lags.unsearched.iter().filter(|it| it.is_damaged);
    (
        here.map(|it| (it.blobs, it.oldest_ms)).collect(),
        unknown.any(|it| it.region == meter.region && it.bucket == "b"),
    )
}
