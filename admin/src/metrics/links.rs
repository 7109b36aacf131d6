//! Metrics on imports and caches, and on replication to other buckets.
//!
//! A *route* is the replication of one bucket to one destination bucket. A *difference* (or
//! conflict) is a key or setting that differs between the two sides and waits for the operator's
//! choice.

use holdfast_admin_api::links::caches::CacheView;
use holdfast_admin_api::links::imports::ImportView;
use holdfast_admin_api::links::routes::RouteView;

use super::buckets::MAX_BUCKETS;
use super::page::{Page, Row, counter, gauge, label};
use crate::findings::links::LinkFacts;

fn export_caches(caches: &[CacheView], page: &mut Page) {
    let rows: [Row<&CacheView>; 6] = [
        gauge(
            "holdfast_cache_budget_bytes",
            "The most bytes that the cache keeps.",
            |it| it.budget_bytes,
        ),
        gauge(
            "holdfast_cache_stored_bytes",
            "The size of the cache's copies.",
            |it| it.bytes,
        ),
        counter(
            "holdfast_cache_hits_total",
            "Reads that a stored copy served.",
            |it| it.hits,
        ),
        counter(
            "holdfast_cache_misses_total",
            "Reads of an object without a usable copy.",
            |it| it.misses,
        ),
        counter(
            "holdfast_cache_fetched_bytes_total",
            "Bytes received from the cache's source.",
            |it| it.fetched_bytes,
        ),
        gauge(
            "holdfast_cache_saved_bytes",
            "Bytes served, minus bytes fetched. It falls while a pin is copied.",
            |it| it.saved_bytes,
        ),
    ];
    let caches = caches.iter().take(MAX_BUCKETS);
    page.export_each(&rows, caches.map(|it| (label("bucket", &it.bucket), it)));
}

pub(super) fn export(facts: &LinkFacts, page: &mut Page) {
    export_caches(&facts.caches, page);
    let rows: [Row<&RouteView>; 5] = [
        gauge(
            "holdfast_link_differences",
            "Keys that differ at the destination and are not accepted.",
            |it| it.differences,
        ),
        gauge(
            "holdfast_link_pending_keys",
            "Keys that wait to be sent, including failed ones; counted up to about 100,000.",
            |it| it.pending,
        ),
        gauge(
            "holdfast_link_failed_keys",
            "Keys that keep failing or differ, and are set aside.",
            |it| it.failed,
        ),
        gauge(
            "holdfast_link_lag_seconds",
            "The age of the oldest change that has not been sent.",
            |it| it.lag_seconds,
        ),
        gauge(
            "holdfast_link_comparing",
            "1 while a backfill or comparison may find more to send.",
            |it| it.is_comparing.into(),
        ),
    ];
    let routes = facts.routes.iter().take(MAX_BUCKETS);
    page.export_each(
        &rows,
        routes.map(|it| {
            (
                [
                    label("bucket", &it.bucket),
                    label("destination", &it.destination),
                ]
                .join(","),
                it,
            )
        }),
    );
    let rows: [Row<u64>; 1] = [gauge(
        "holdfast_import_differences",
        "Keys and settings that differ at the source and are not accepted.",
        |it| *it,
    )];
    let imports = facts.import_differences.iter().take(MAX_BUCKETS);
    page.export_each(
        &rows,
        imports.map(|(bucket, open)| (label("bucket", bucket), *open)),
    );
    let rows: [Row<&ImportView>; 3] = [
        gauge(
            "holdfast_import_source_bytes",
            "The size of the source bucket.",
            |it| it.bytes_total,
        ),
        gauge(
            "holdfast_import_done_bytes",
            "Bytes processed by the running or last copy or verification.",
            |it| it.bytes_done,
        ),
        gauge(
            "holdfast_import_problem_keys",
            "Keys that the running or last pass found missing or different.",
            |it| it.problems,
        ),
    ];
    page.export_each(
        &rows,
        facts
            .imports
            .iter()
            .take(MAX_BUCKETS)
            .map(|it| (label("bucket", &it.bucket), it)),
    );
}
