//! The shape of a simulated store, and the bulk load of its rows.

use std::collections::HashMap;

use holdfast_metadata::model::Attributes;
use holdfast_types::{BlobId, Drive, Layout, Region};
use rand::rngs::StdRng;
use rand::seq::index::sample;
use rand::{RngExt as _, SeedableRng as _};
use sqlx::{AssertSqlSafe, PgConnection};

/// Fragments per blob.
pub(crate) const WIDTH: usize = 6;
/// Blob `n` was created `n` milliseconds after this time.
const FIRST_MS: u64 = 1_767_225_600_000;
/// A time after the creation of every blob.
pub(crate) const NOW_MS: u64 = FIRST_MS + (1 << 32);
const TUPLES_PER_DRIVE: usize = 16;
/// Scatters the last bytes of the ids.
const SCATTER: u64 = 2_654_435_761;
const ROWS_AT_ONCE: u32 = 100_000;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Size {
    pub(crate) objects: u32,
    pub(crate) object_len: u64,
    pub(crate) drives: usize,
    pub(crate) drives_per_node: usize,
}

impl Size {
    pub(crate) const fn nodes(self) -> usize {
        self.drives / self.drives_per_node
    }

    pub(crate) const fn tuple_count(self) -> u32 {
        (self.drives * TUPLES_PER_DRIVE) as u32
    }

    /// Returns the drives of each tuple, on six distinct nodes. Every drive is in the same number
    /// of tuples, so that a rebalance only has to fill new drives.
    pub(crate) fn tuples(self) -> Vec<[usize; WIDTH]> {
        let (mut random, per_node) = (StdRng::seed_from_u64(7), self.drives_per_node);
        let mut tuples = Vec::new();
        for _ in 0..TUPLES_PER_DRIVE {
            let nodes = sample(&mut random, self.nodes(), WIDTH).into_vec();
            let slots: [usize; WIDTH] = std::array::from_fn(|_| random.random_range(0..per_node));
            tuples.extend((0..self.drives).map(|drive| {
                std::array::from_fn(|index| {
                    let node = (drive / per_node + nodes[index]) % self.nodes();
                    node * per_node + (drive + slots[index]) % per_node
                })
            }));
        }
        tuples
    }
}

pub(crate) fn region() -> Region {
    Region::parse("local").unwrap()
}

pub(crate) fn layout() -> Layout {
    "4+2".parse().unwrap()
}

/// The id that [`insert_objects`] gives a blob: a UUID of version 7.
pub(crate) fn blob_id(number: u32) -> BlobId {
    let number = u64::from(number);
    let id = (u128::from(FIRST_MS + number) << 80)
        | (0x7000 << 64)
        | u128::from((number * SCATTER) >> 11);
    BlobId::from_bytes(id.to_be_bytes())
}

/// Returns a blob's number, derived from the timestamp in its id.
pub(crate) fn blob_number(blob: BlobId) -> u32 {
    let made_ms = (u128::from_be_bytes(*blob.as_bytes()) >> 80) as u64;
    u32::try_from(made_ms.saturating_sub(FIRST_MS)).unwrap_or(u32::MAX)
}

/// Inserts the rows that a PUT of each object into the only bucket would leave.
pub(crate) async fn insert_objects(connection: &mut PgConnection, size: Size, drives: &[Drive]) {
    insert_tuples(connection, size, drives).await;
    let (len, count, layout, region) = (size.object_len, size.tuple_count(), layout(), region());
    let attributes = serde_json::to_string(&Attributes::default()).unwrap();
    for first in (0..size.objects).step_by(ROWS_AT_ONCE as usize) {
        let last = size.objects.min(first + ROWS_AT_ONCE) - 1;
        let sql = format!(
            "WITH new AS MATERIALIZED (SELECT n, {FIRST_MS} + n AS made_ms, bucket_id, \
             substr(int8send({FIRST_MS} + n), 3) || decode('7000', 'hex') || int8send((n * {SCATTER}) >> 11) AS id, \
             convert_to('objects/' || lpad(CAST(n AS TEXT), 10, '0'), 'UTF8') AS key \
             FROM generate_series(CAST({first} AS BIGINT), {last}) AS n, (SELECT bucket_id FROM buckets LIMIT 1) AS one), \
             new_heads AS (INSERT INTO heads (bucket_id, key, last_sequence, last_modified_ms) \
             SELECT bucket_id, key, 1, made_ms FROM new), \
             new_versions AS (INSERT INTO versions (uid, bucket_id, key, sequence, version_id, is_current, is_marker, \
             size, etag, last_modified_ms, attributes) \
             SELECT id, bucket_id, key, 1, 'null', 1, 0, {len}, md5(key), made_ms, '{attributes}' FROM new), \
             new_slices AS (INSERT INTO slices (owner, start, blob_id, blob_offset, len) \
             SELECT id, 0, id, 0, {len} FROM new), \
             new_blobs AS (INSERT INTO blobs (blob_id, state, len, since_ms) \
             SELECT id, 'live', {len}, made_ms FROM new) \
             INSERT INTO placements (blob_id, region, generation, layout, drives) \
             SELECT id, '{region}', 0, '{layout}', drives FROM new JOIN tuples ON tuple = n % {count} ORDER BY n"
        );
        sqlx::raw_sql(AssertSqlSafe(sql))
            .execute(&mut *connection)
            .await
            .unwrap();
    }
}

/// Fills the temporary table `tuples` with each tuple's packed drive numbers.
async fn insert_tuples(connection: &mut PgConnection, size: Size, drives: &[Drive]) {
    let numbers = sqlx::query_as("SELECT drive_id, drive_number FROM drives");
    let numbers: Vec<(Vec<u8>, i64)> = numbers.fetch_all(&mut *connection).await.unwrap();
    let numbers: HashMap<_, _> = numbers.into_iter().collect();
    let number =
        |drive: usize| (numbers[drives[drive].id.as_bytes().as_slice()] as u32).to_be_bytes();
    let packed: Vec<Vec<u8>> = size
        .tuples()
        .into_iter()
        .map(|tuple| tuple.map(number).concat())
        .collect();
    let create =
        sqlx::raw_sql("CREATE TEMPORARY TABLE tuples (tuple BIGINT PRIMARY KEY, drives BYTEA)");
    create.execute(&mut *connection).await.unwrap();
    let insert = "INSERT INTO tuples SELECT at - 1, drives FROM unnest($1) WITH ORDINALITY AS given (drives, at)";
    sqlx::query(insert)
        .bind(packed)
        .execute(connection)
        .await
        .unwrap();
}
