use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use holdfast_identity::{Account, AccountId, Identity};
use holdfast_metadata::model::BucketId;
use holdfast_metadata::usage::{Audience, UNRECORDED};
use holdfast_metadata::{MetadataConfig, StatementHook};
use holdfast_model::usage::{DAY_MS, MAX_FOLDERS, UsageParameters};
use holdfast_types::{ManualClock, Region};

use super::traffic::{Count, MAX_PER_ACCOUNT};
use super::*;

#[test]
fn rows_are_bounded_for_each_account_and_day_and_sums_stay_exact() {
    let (traffic, first) = (Traffic::default(), Account::first());
    let root = Identity::root(first.clone(), "KEY");
    let download = traffic.counters(&first, "films", None);
    for number in 0..3 * MAX_PER_ACCOUNT {
        let counters = traffic.counters(&first, &number.to_string(), Some(&root));
        counters.add(Count::Requests, 1);
    }
    let id = AccountId::new(7).unwrap();
    let other = Account {
        id,
        ..first.clone()
    };
    traffic.counters(&other, "own", Some(&root)).add_sent(1);

    let rows = traffic.take(0);
    assert_eq!(rows.len(), 2 * MAX_PER_ACCOUNT + 1);
    let requests: u64 = rows.iter().map(|it| it.1[0]).sum();
    assert_eq!(requests, 3 * MAX_PER_ACCOUNT as u64);
    let user = |bucket| &rows.iter().find(|it| it.0.bucket == bucket).unwrap().0.user;
    assert_eq!(
        ["0", "15000", "(others)", "own"].map(user),
        [
            "root",
            "(others)",
            "(others)",
            "arn:aws:iam::100000000001:root"
        ]
    );

    // The next day begins with an empty table, except for the download that is still running.
    assert_eq!(traffic.take(DAY_MS), []);
    download.add_sent(5);
    traffic.counters(&first, "new", Some(&root)).add_sent(2);
    let rows = traffic.take(DAY_MS);
    let mut sent = Vec::from_iter(rows.iter().map(|it| (it.0.user.as_str(), it.1[5])));
    sent.sort_unstable();
    assert_eq!(sent, [("anonymous", 5), ("root", 2)]);
}

#[test]
fn a_folder_is_noted_once_a_day_and_too_many_are_noted_as_unrecorded() {
    let (reads, [crowded, other]) = (FolderReads::default(), [1, 2].map(BucketId));
    for number in (0..3 * MAX_FOLDERS).chain(0..10) {
        reads.record(crowded, &format!("{number}/"), 0);
    }
    let noted = reads.take();
    assert_eq!(
        (noted.len(), &*noted[0].folder),
        (MAX_FOLDERS + 1, UNRECORDED)
    );
    reads.record(other, &"x".repeat(256), 0);
    reads.record(other, "a/", 0);
    reads.record(crowded, "0/", 0);
    reads.record(crowded, "2999/", DAY_MS);
    let folders = Vec::from_iter(reads.take().into_iter().map(|it| it.folder));
    assert_eq!(folders, ["2999/", UNRECORDED, "a/"]);
}

#[derive(Default)]
struct Outage {
    is_on: AtomicBool,
    statements: AtomicU64,
}

#[boxed]
impl StatementHook for Outage {
    async fn before(&self, sql: &str) -> Result<(), sqlx::Error> {
        self.statements.fetch_add(1, Ordering::Relaxed);
        match sql.contains("usage_traffic") && self.is_on.load(Ordering::Relaxed) {
            true => Err(sqlx::Error::PoolTimedOut),
            false => Ok(()),
        }
    }
}

#[tokio::test]
async fn counts_survive_an_outage_and_an_idle_gateway_sends_nothing() {
    let (folder, outage) = (tempfile::tempdir().unwrap(), Arc::<Outage>::default());
    let config = MetadataConfig::new(format!("sqlite:{}/meta.db", folder.path().display()));
    let (clock, region) = (ManualClock::new(DAY_MS), Region::parse("east").unwrap());
    let opened = Metadata::open_hooked(&config, region, Arc::new(clock), Some(outage.clone()));
    let (metadata, usage) = (opened.await.unwrap(), Usage::new(0));
    outage.is_on.store(true, Ordering::Relaxed);
    for _ in 0..3 {
        for bucket in 0..=ROWS_PER_BATCH {
            let traffic = &usage.0.traffic;
            let counters = traffic.counters(&Account::first(), &bucket.to_string(), None);
            counters.add_sent(1);
        }
        usage.save(&metadata).await.unwrap_err();
    }
    assert_eq!(usage.0.outbox.lock().await.batches.len(), 2);
    outage.is_on.store(false, Ordering::Relaxed);
    usage.save(&metadata).await.unwrap();

    let before = outage.statements.load(Ordering::Relaxed);
    assert_eq!(usage.save(&metadata).await.unwrap(), 0);
    assert_eq!(outage.statements.load(Ordering::Relaxed), before);
    let query = UsageParameters::default().resolve(DAY_MS).unwrap();
    let report = metadata.usage_report(&query, Audience::Operator(None));
    let rows = report.await.unwrap().rows;
    assert_eq!(rows.len(), ROWS_PER_BATCH + 1);
    assert!(rows.iter().all(|it| it.figures.sent_bytes == 3));
}
