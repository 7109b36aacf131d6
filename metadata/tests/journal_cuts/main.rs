//! Cuts the power of all drives at every disk operation of the journal. The drives alone, with any
//! two of them lost, must then restore every acknowledged write.
//!
//! A cut keeps an arbitrary part of the unsynced data, including torn pages.
//! `HOLDFAST_JOURNAL_CUTS` is the number of additional outcomes to try at each operation. Without
//! it, only one in five of the later operations of a long scenario is cut, chosen by
//! `HOLDFAST_SEED` (F3, F42).

#![allow(clippy::unwrap_used, reason = "a test may panic")]

#[path = "../conformance/forbidden.rs"]
mod forbidden;
mod lab;
mod large;
mod quorums;

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt as _, join_all};
use futures::{StreamExt as _, stream};
use holdfast_storage_node::disk::{Hang, Survival};

use lab::{
    Acknowledged, DRIVES, HOLDERS, JOINING, Lab, Ledger, MAY_LOSE, Moment, Process, runtime,
};

/// Number of simulations that run concurrently. They spend most of their time waiting.
const AT_ONCE: u64 = 32;
/// Number of operations at the beginning of a scenario that are always cut.
const ALWAYS_CUT: u64 = 64;
/// An upper bound on the number of operations of any scenario.
const MOST_CUTS: u64 = 3000;

/// The steps of a scenario between startup and shutdown.
type Act = for<'a> fn(&'a Lab, &'a Process, &'a mut Ledger) -> BoxFuture<'a, ()>;

struct Story {
    name: &'static str,
    /// Drives that fail in the scenario. After the cut they either return unchanged or are lost.
    failed: &'static [usize],
    /// Whether the operations during startup are cut too.
    from_the_start: bool,
    act: Act,
}

/// The initial state of all scenarios: a journal on three drives, and a closed database.
struct Base {
    lab: Lab,
    told: Ledger,
    live: Moment,
}

impl Base {
    async fn new() -> Self {
        let lab = Lab::new();
        let process = lab.begin(lab.open_drives().await).await.unwrap();
        process.make_bucket().await;
        let mut told = Ledger::new();
        for number in 0..6 {
            process.put(&mut told, &format!("before {number}")).await;
        }
        let live = process.moment().await;
        process.end().await;
        Self { lab, told, live }
    }
}

/// Runs `story` once for each of its disk operations, and cuts the power at that operation.
async fn cut_everywhere(base: Base, story: Story) {
    let (base, story) = (Arc::new(base), Arc::new(story));
    let share = setting("HOLDFAST_SEED");
    for first in (0..MOST_CUTS).step_by(AT_ONCE as usize) {
        let tried = |cut: &u64| more() > 0 || *cut < ALWAYS_CUT || (cut + share).is_multiple_of(5);
        let cuts = (first..first + AT_ONCE).filter(tried);
        let universes = cuts.map(|cut| {
            let (base, story) = (Arc::clone(&base), Arc::clone(&story));
            let played = tokio::spawn(async move { play(&base, &story, cut).await });
            async { played.await.unwrap() }
        });
        let ended: Vec<bool> = stream::iter(universes)
            .buffer_unordered(AT_ONCE as usize)
            .collect()
            .await;
        if ended.contains(&true) {
            let some_were_cut = first > 0 || ended.contains(&false);
            assert!(some_were_cut, "{}: a story of disk operations", story.name);
            return;
        }
    }
    panic!("{} has more operations than the test cuts", story.name);
}

/// Runs one simulation. Returns whether the scenario ended before its cut.
async fn play(base: &Base, story: &Story, cut: u64) -> bool {
    let lab = base.lab.fork_whole();
    let store = lab.open_drives().await;
    let (mut told, mut live) = (base.told.clone(), base.live.clone());
    if story.from_the_start {
        lab.cut_after(cut);
    }
    match lab.begin(store).await {
        Ok(process) => {
            if !story.from_the_start {
                lab.cut_after(cut);
            }
            (story.act)(&lab, &process, &mut told).await;
            lab.gate.open();
            live = process.moment().await;
            process.end().await;
        }
        Err(why) => assert!(lab.is_cut(), "{}: {why}", story.name),
    }
    // By default, try one outcome per operation and rotate through the kinds.
    // `HOLDFAST_JOURNAL_CUTS` adds more.
    let more = more();
    for number in cut % 4..=cut % 4 + more {
        let survival = match number % 4 {
            0 => Survival::Nothing,
            _ => Survival::Random(cut * 1000 + number),
        };
        // In every second outcome, the failed drives return with their old contents.
        let lost = match number % 2 {
            0 => Vec::new(),
            _ => lost_with(story.failed, cut / 2 + number),
        };
        let told_of = format!(
            "{}, cut at operation {cut}, {survival:?}, without {lost:?}",
            story.name
        );
        let after = lab.fork();
        after.power_cycle(survival);
        for drive in lost {
            after.lose_drive(drive);
        }
        let process = after.check(&told, &live, &told_of).await;
        if more > 0 || cut.is_multiple_of(3) {
            after.check_again(process, &told_of).await;
        } else {
            process.end().await;
        }
    }
    !lab.is_cut()
}

/// Returns the number of additional outcomes to try for each cut.
fn more() -> u64 {
    setting("HOLDFAST_JOURNAL_CUTS")
}

fn setting(name: &str) -> u64 {
    std::env::var(name).map_or(0, |text| text.parse().unwrap())
}

/// Returns `MAY_LOSE` drives that include the failed ones. `choice` selects among the possible
/// sets.
fn lost_with(failed: &[usize], choice: u64) -> Vec<usize> {
    let mut pairs = Vec::new();
    for first in 0..DRIVES {
        pairs.extend((first + 1..DRIVES).map(|second| vec![first, second]));
    }
    pairs.retain(|pair| failed.iter().all(|drive| pair.contains(drive)));
    assert_eq!(pairs[0].len(), MAY_LOSE);
    pairs.swap_remove(choice as usize % pairs.len())
}

#[test]
fn groups_that_are_appended_survive_a_cut_at_every_operation() {
    runtime().block_on(async {
        let story = Story {
            name: "groups",
            failed: &[],
            from_the_start: false,
            act: |_, process, told| {
                async move {
                    process.put(told, "alone").await;
                    process.delete(told, "before 1").await;
                    let mut ledgers = [(); 4].map(|()| Ledger::new());
                    let together = ledgers.iter_mut().zip(0..);
                    join_all(together.map(|(ledger, number)| async move {
                        process.put(ledger, &format!("together {number}")).await;
                    }))
                    .await;
                    told.extend(ledgers.into_iter().flatten());
                    process.put(told, "last").await;
                }
                .boxed()
            },
        };
        cut_everywhere(Base::new().await, story).await;
    });
}

#[test]
fn groups_that_overwrite_zeros_on_hard_disks_survive_a_cut_at_every_operation() {
    runtime().block_on(async {
        let base = Base::new().await;
        for disk in &base.lab.disks {
            disk.start_cold_hard_disk();
        }
        let story = Story {
            name: "hard disks",
            failed: &[],
            from_the_start: false,
            act: |lab, process, told| {
                async move {
                    process.put_long(told, "long enough for zeros").await;
                    let grown = || lab.disks[HOLDERS[0]].transfers().growing_syncs;
                    let before = grown();
                    process.put(told, "over zeros").await;
                    process.delete(told, "before 1").await;
                    assert!(lab.is_cut() || grown() == before);
                }
                .boxed()
            },
        };
        cut_everywhere(base, story).await;
    });
}

#[test]
fn a_start_with_its_new_term_survives_a_cut_at_every_operation() {
    runtime().block_on(async {
        let story = Story {
            name: "a start",
            failed: &[],
            from_the_start: true,
            act: |_, process, told| process.put(told, "after the start").boxed(),
        };
        cut_everywhere(Base::new().await, story).await;
    });
}

#[test]
fn a_start_that_fills_a_new_holder_survives_a_cut_at_every_operation() {
    runtime().block_on(async {
        let base = Base::new().await;
        base.lab.lose_drive(HOLDERS[0]);
        let story = Story {
            name: "a start without a holder",
            failed: &[HOLDERS[0]],
            from_the_start: true,
            act: |_, process, told| process.put(told, "after the start").boxed(),
        };
        cut_everywhere(base, story).await;
    });
}

#[test]
fn a_holder_that_is_replaced_survives_a_cut_at_every_operation() {
    runtime().block_on(async {
        let story = Story {
            name: "a holder fails",
            failed: &[HOLDERS[0]],
            from_the_start: false,
            act: |lab, process, told| {
                async move {
                    lab.fail_drive(HOLDERS[0]);
                    process.put(told, "while it fails").await;
                    process.until_whole_without(lab, &HOLDERS[..1]).await;
                    process.put(told, "replaced").await;
                }
                .boxed()
            },
        };
        cut_everywhere(Base::new().await, story).await;
    });
}

/// A second holder fails before the replacement of the first has received its image.
#[test]
fn a_second_holder_that_fails_meanwhile_survives_a_cut_at_every_operation() {
    runtime().block_on(async {
        let story = Story {
            name: "a second holder fails",
            failed: &[HOLDERS[0], HOLDERS[1]],
            from_the_start: false,
            act: |lab, process, told| {
                async move {
                    lab.gate.close();
                    lab.fail_drive(HOLDERS[0]);
                    process.put(told, "one fails").await;
                    let reached = || lab.gate.is_reached();
                    process.until(lab, "an image is made", reached).await;
                    lab.fail_drive(HOLDERS[1]);
                    // The write waits for the image, because one drive is too few.
                    let before = lab.disks[HOLDERS[2]].names("metadata");
                    let next_term = || lab.disks[HOLDERS[2]].names("metadata") != before;
                    let opened = async {
                        process.until(lab, "a new term", next_term).await;
                        lab.gate.open();
                    };
                    futures::join!(process.put(told, "two fail"), opened);
                    process.until_whole_without(lab, &HOLDERS[..2]).await;
                    process.put(told, "replaced").await;
                }
                .boxed()
            },
        };
        cut_everywhere(Base::new().await, story).await;
    });
}

/// A holder fails, and then its replacement fails while it is being filled.
#[test]
fn a_replacement_that_fails_meanwhile_survives_a_cut_at_every_operation() {
    runtime().block_on(async {
        let story = Story {
            name: "the replacement fails",
            failed: &[HOLDERS[0], 3],
            from_the_start: false,
            act: |lab, process, told| {
                async move {
                    lab.gate.close();
                    lab.fail_drive(HOLDERS[0]);
                    process.put(told, "one fails").await;
                    let reached = || lab.gate.is_reached();
                    process.until(lab, "an image is made", reached).await;
                    process.put(told, "while it is filled").await;
                    lab.fail_drive(3);
                    lab.gate.open();
                    process.until_whole_without(lab, &[HOLDERS[0], 3]).await;
                    process.put(told, "replaced").await;
                }
                .boxed()
            },
        };
        cut_everywhere(Base::new().await, story).await;
    });
}

/// The holders do not respond while a future holder stores the group. The group is not
/// acknowledged, and startup after a power cut must not demand drives that are already present.
#[test]
fn a_group_that_only_a_future_holder_has_is_no_doubt() {
    runtime().block_on(async {
        for hangs in [true, false] {
            let base = Base::new().await;
            let (lab, mut told) = (base.lab, base.told);
            let process = lab.begin(lab.open_drives().await).await.unwrap();
            lab.gate.close();
            lab.fail_drive(HOLDERS[0]);
            process.put(&mut told, "one fails").await;
            let reached = || lab.gate.is_reached();
            process.until(&lab, "an image is made", reached).await;
            let live = process.moment().await;
            let mut after = told.clone();
            after.insert("not answered".to_owned(), Acknowledged::Unknown);

            let others = &HOLDERS[1..];
            let hanging = hangs.then(|| others.iter().map(|n| lab.disks[*n].hang(Hang::Changes)));
            let hanging: Vec<_> = hanging.into_iter().flatten().collect();
            if !hangs {
                others.iter().for_each(|number| lab.fail_drive(*number));
            }
            let before = lab.disks[JOINING].operations();
            let cut = async {
                // Two operations: the write of the record and its sync.
                let taken = || lab.disks[JOINING].operations() >= before + 2;
                process.until(&lab, "the group is taken", taken).await;
                // If more holders failed than may be lost, recovery needs all drives.
                let lost: &[&[usize]] = match hangs {
                    true => &[&[], &[0], &[0, 1], &[0, 2], &[0, 4]],
                    false => &[&[]],
                };
                // Fork all at once, because during the checks the journal may give up on the
                // hanging holders.
                let forks: Vec<_> = lost.iter().map(|lost| (lost, lab.fork())).collect();
                for (lost, fork) in forks {
                    let story = format!("hangs: {hangs}, without {lost:?}");
                    fork.power_cycle(Survival::Nothing);
                    lost.iter().for_each(|number| fork.lose_drive(*number));
                    fork.check(&after, &live, &story).await.end().await;
                }
                drop(hanging);
                lab.gate.open();
            };
            futures::join!(process.put(&mut told, "not answered"), cut);
            process.end().await;
        }
    });
}

#[test]
fn a_new_image_and_what_it_replaces_survive_a_cut_at_every_operation() {
    runtime().block_on(async {
        let mut base = Base::new().await;
        base.lab.rebase_bytes = 1;
        let story = Story {
            name: "a new image",
            failed: &[],
            from_the_start: false,
            act: |lab, process, told| {
                async move {
                    let images = || {
                        let mut names = Vec::new();
                        for holder in HOLDERS {
                            let found = lab.disks[holder].names("metadata");
                            names.extend(found.into_iter().filter(|n| n.starts_with("image-")));
                        }
                        names
                    };
                    let before = images();
                    // The records must grow larger than the existing image.
                    for number in 0..12 {
                        process.put(told, &format!("more {number}")).await;
                    }
                    let replaced = || images().iter().all(|name| !before.contains(name));
                    process.until(lab, "a new image", replaced).await;
                    process.put(told, "after it").await;
                }
                .boxed()
            },
        };
        cut_everywhere(base, story).await;
    });
}
