//! Cuts the power at each disk operation of a quorum change.
//!
//! After the cut, a subset of the drives continues with the database. A restore from only the other
//! drives must then be refused, because their data is outdated. A restore from all drives must
//! contain every acknowledged write.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::{StreamExt as _, stream};
use holdfast_metadata::recovery::journal::{JournalSize, JournalState};
use holdfast_storage_node::disk::Survival;

use super::lab::{Acknowledged, Lab, Ledger, Process, id, runtime};
use super::{MOST_CUTS, more, setting};

/// Number of concurrent simulations. Each starts the store several times.
const AT_ONCE: u64 = 8;

struct Change {
    name: &'static str,
    /// The layout and the number of registered drives, before the change and after it.
    before: (&'static str, usize),
    after: (&'static str, usize),
    /// A drive that is wiped before the start.
    dead: Option<usize>,
    act: for<'a> fn(&'a Process, JournalSize) -> BoxFuture<'a, ()>,
}

fn size(layout: &str) -> JournalSize {
    JournalSize::of(layout.parse().unwrap())
}

fn resize(process: &Process, size: JournalSize) -> BoxFuture<'_, ()> {
    let limit = Duration::from_secs(60);
    process.metadata.resize_journal(size, limit).boxed()
}

async fn cut_everywhere(change: Change) {
    let mut lab = Lab::new();
    (lab.size, lab.registered) = (size(change.before.0), change.before.1);
    let process = lab.begin(lab.open_drives().await).await.unwrap();
    process.make_bucket().await;
    let mut told = Ledger::new();
    process.put(&mut told, "before").await;
    process.end().await;
    change.dead.inspect(|it| lab.lose_drive(*it));
    let base = Arc::new((lab, told, change));
    let step = if more() > 0 { 1 } else { 3 };
    let cuts = (setting("HOLDFAST_SEED") % step..MOST_CUTS).step_by(step as usize);
    let universes = stream::iter(cuts).map(|cut| {
        let base = Arc::clone(&base);
        tokio::spawn(async move { play(&base.0, base.1.clone(), &base.2, cut).await })
    });
    let mut ended = universes.buffered(AT_ONCE as usize).enumerate();
    while let Some((number, has_ended)) = ended.next().await {
        if has_ended.unwrap() {
            return assert!(number > 3, "{} has few operations", base.2.name);
        }
    }
    panic!("{} has more operations than the test cuts", base.2.name);
}

/// Runs one simulation. Returns whether the change ended before its cut.
async fn play(base: &Lab, mut told: Ledger, change: &Change, cut: u64) -> bool {
    let mut lab = base.fork_whole();
    lab.registered = change.before.1.max(change.after.1);
    let store = lab.open_drives().await;
    lab.cut_after(cut);
    let process = lab.begin(store).await.unwrap();
    let mut wanted = size(change.after.0);
    wanted
        .removed
        .extend((change.after.1..change.before.1).map(id));
    (change.act)(&process, wanted.clone()).await;
    process.put(&mut told, "after").await;
    let has_ended = !lab.is_cut();
    assert!(
        !has_ended || told["after"] == Acknowledged::There,
        "{}",
        change.name
    );
    process.end().await;
    lab.power_cycle(Survival::Random(cut));
    lab.size = wanted;

    let story = format!("{}, cut at operation {cut}", change.name);
    let all = (1_u64 << lab.registered) - 1;
    // Adjacent cuts use different subsets, so each step of the change is tested with many of them.
    for turn in 0..2 + more() {
        let online = (cut * 5 + turn * 7) % (all - 1) + 1;
        continue_on(&lab, online, &format!("{story}, continued on {online:b}")).await;
    }
    lab.lose_database();
    // With a dead drive, half of the drives may be all that is left.
    lab.restore(change.dead.is_some()).await.expect(&story);
    let process = lab.begin(lab.open_drives().await).await.unwrap();
    process.assert_acknowledged(&told, &story).await;
    if let Some(dead) = change.dead {
        let word = process.metadata.continue_journal_without(id(dead));
        word.await.expect(&story);
    }
    process.put(&mut told, "at last").await;
    assert_eq!(told["at last"], Acknowledged::There, "{story}");
    process.end().await;
    has_ended
}

/// Starts with the database and the drives whose bit is set in `online`. If a commit succeeds, a
/// restore from the other drives must be refused.
async fn continue_on(lab: &Lab, online: u64, story: &str) {
    let (with, without) = (lab.fork_whole(), lab.fork());
    for number in 0..lab.registered {
        match online >> number & 1 {
            0 => with.lose_drive(number),
            _ => without.lose_drive(number),
        }
    }
    with.restore(false).await.expect(story);
    let process = with.begin(with.open_drives().await).await.unwrap();
    let state = process.metadata.journal_status().unwrap().state;
    process.end().await;
    if state != JournalState::Stopped {
        let restored = without.restore(false).await;
        assert!(!without.has_database(), "{story}: {restored:?}");
    }
}

#[test]
fn a_journal_that_grows_survives_a_cut_at_every_operation() {
    for (before, after) in [(("copies:1", 1), ("2+2", 4)), (("copies:2", 3), ("2+2", 5))] {
        runtime().block_on(cut_everywhere(Change {
            name: "growing",
            before,
            after,
            dead: None,
            act: resize,
        }));
    }
}

#[test]
fn a_journal_that_shrinks_survives_a_cut_at_every_operation() {
    for after in [("copies:2", 5), ("copies:2", 2)] {
        runtime().block_on(cut_everywhere(Change {
            name: "shrinking",
            before: ("2+2", 5),
            after,
            dead: None,
            act: resize,
        }));
    }
}

#[test]
fn a_replacement_below_the_quorum_survives_a_cut_at_every_operation() {
    // With a spare disk, and without one.
    for drives in [3, 2] {
        runtime().block_on(cut_everywhere(Change {
            name: "replacing",
            before: ("copies:2", 2),
            after: ("copies:2", drives),
            dead: Some(1),
            act: |process, _| {
                let word = process.metadata.continue_journal_without(id(1));
                word.map(drop).boxed()
            },
        }));
    }
}
