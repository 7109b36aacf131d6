//! Metrics on PostgreSQL's transaction ids, replication slots and tables.
//!
//! [`Vitals`] are the statistics that a probe reads from PostgreSQL's leader.

use holdfast_metadata::DatabaseProbe;
use holdfast_metadata::cluster::vitals::{TableStatistics, Vitals};

use super::page::{Page, Row, gauge, label};
use crate::findings::facts::Facts;
use crate::state::Admin;
use crate::status::sampled::QUERY_TIMEOUT;

const VITALS: [Row<Vitals>; 2] = [
    gauge(
        "holdfast_database_transaction_id_age",
        "Transactions since the oldest row on PostgreSQL's leader that is not frozen. Writes stop at 2.14 billion.",
        |it| it.oldest.age,
    ),
    gauge(
        "holdfast_database_vacuum_blocker_age",
        "Transactions since the oldest one that a session, standby, slot or prepared transaction keeps from the vacuum.",
        |it| it.vacuum_blocker.as_ref().map_or(0, |it| it.age),
    ),
];

const SLOTS: [Row<u64>; 1] = [gauge(
    "holdfast_database_slot_retained_bytes",
    "Bytes of log that PostgreSQL's leader keeps for the replication `slot`.",
    |bytes| *bytes,
)];

const TABLES: [Row<TableStatistics>; 3] = [
    gauge(
        "holdfast_database_table_bytes",
        "Size of the `table` in PostgreSQL, with its indexes.",
        |it| it.bytes,
    ),
    gauge(
        "holdfast_database_table_rows",
        "Estimated live rows of the `table`.",
        |it| it.rows,
    ),
    gauge(
        "holdfast_database_table_dead_rows",
        "Estimated rows of the `table` that were deleted or replaced, and that no vacuum has removed yet.",
        |it| it.dead_rows,
    ),
];

pub(super) async fn tables(admin: &Admin) -> Vec<TableStatistics> {
    let metadata = admin.metadata.clone();
    let query = async move { metadata.table_statistics().await };
    admin.metrics.tables.get(QUERY_TIMEOUT, query).await
}

pub(super) fn export(facts: &Facts, tables: Vec<TableStatistics>, page: &mut Page) {
    let vitals = facts.database.as_ref().and_then(DatabaseProbe::vitals);
    let vitals = vitals.map(|it| it.1);
    page.export_if_known(&VITALS, vitals.cloned());
    let slots = vitals.into_iter().flat_map(|it| &it.slots);
    page.export_each(
        &SLOTS,
        slots.filter_map(|it| Some((label("slot", &it.name), it.retained_bytes?))),
    );
    let tables = tables.into_iter();
    page.export_each(&TABLES, tables.map(|it| (label("table", &it.name), it)));
}
