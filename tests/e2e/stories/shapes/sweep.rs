//! Random store configurations and changes, derived from a seed. Each must survive the losses that
//! its own status promises.
//!
//! `HOLDFAST_SEED` is the first seed, and `HOLDFAST_SHAPES` is the number of seeds.

use super::store::{BUCKET, DataFolder, SIZES, STRONG, Store, parts};
use crate::support::drives::{fill, remount};
use crate::support::random::Random;

const LAYOUTS: [&str; 9] = [
    "copies:1", "copies:2", "copies:3", "2+1", "2+2", "3+2", "4+2", "3+3", "copies:5",
];
const MOST_DRIVES: usize = 8;
/// Enough for all pairs of six drives. If more combinations are possible, this many are sampled.
const MOST_LOSSES: usize = 15;
const AT_ONCE: u64 = 4;

#[test]
#[ignore = "long: use tests/run"]
fn every_drawn_shape_survives_each_loss_that_it_promises() {
    let setting = |name| {
        std::env::var(name)
            .ok()
            .map(|it| it.parse::<u64>().unwrap())
    };
    let first = setting("HOLDFAST_SEED").unwrap_or(1);
    let seeds = first..first + setting("HOLDFAST_SHAPES").unwrap_or(8);
    std::thread::scope(|scope| {
        for lane in 0..AT_ONCE {
            let seeds = seeds.clone().filter(move |it| it % AT_ONCE == lane);
            scope.spawn(move || seeds.for_each(play));
        }
    });
}

fn play(seed: u64) {
    let mut random = Random::new(!seed);
    let drives = *random.pick(&[1, 2, 2, 3, 4, 4, 5, 6, MOST_DRIVES]);
    let mut layout = layout_for(&mut random, drives);
    println!("seed {seed}: {layout} on {drives} drives");
    let mut store = Store::prepare(&format!("shape-seed-{seed}"), seed, drives);
    store.mount_drives();
    let mut store = store.create(Some(layout));
    for _ in 0..*random.pick(&[0, 1, 1, 2]) {
        layout = resize(&mut store);
    }
    let survives = parts(layout).1;
    store.await_promise(survives);

    let stronger = |it: &&&str| parts(it).1 > survives && width(it) <= store.drives.len();
    let stronger: Vec<&str> = LAYOUTS.iter().filter(stronger).copied().collect();
    if !stronger.is_empty() && random.percent(60) {
        let strong = *random.pick(&stronger);
        println!("seed {seed}: a bucket with {strong}");
        store.add_strong_bucket(strong);
        unplug_each(&mut store, parts(strong).1, survives, Some(STRONG));
    }
    unplug_each(&mut store, survives, survives, None);

    let is_tight = store.drives.len() == width(layout) && survives > 1;
    if is_tight && store.has_mounts {
        with_a_full_drive(&mut store, survives);
    }
    for data in [DataFolder::Kept, DataFolder::Lost, DataFolder::Lost] {
        store.survive(survives, data);
    }
    store.assert_reads(None);
}

fn width(layout: &str) -> usize {
    let (k, m) = parts(layout);
    k + m
}

/// One of the three widest layouts that fit.
fn layout_for(random: &mut Random, drives: usize) -> &'static str {
    let mut fitting = LAYOUTS.to_vec();
    fitting.retain(|it| width(it) <= drives);
    fitting.sort_by_key(|it| drives - width(it));
    fitting.truncate(3);
    random.pick::<&str>(&fitting)
}

/// Grows or shrinks the store, and returns its new layout.
fn resize(store: &mut Store) -> &'static str {
    let drives = store.random.between(1, MOST_DRIVES as u64) as usize;
    let layout = layout_for(&mut store.random, drives);
    println!("from {} drives to {layout} on {drives}", store.drives.len());
    while store.drives.len() < drives {
        store.add_drive();
    }
    store.change_layout(layout);
    while store.drives.len() > drives {
        store.remove_drive();
    }
    store.put(BUCKET);
    layout
}

/// For each set of `count` drives, starts without them and reads all objects, then plugs them in
/// again. The data folder is alternately kept and lost.
fn unplug_each(store: &mut Store, count: usize, survives: usize, bucket: Option<&str>) {
    let mut sets: Vec<u32> = (0..1 << store.drives.len()).collect();
    sets.retain(|it| it.count_ones() as usize == count);
    while sets.len() > MOST_LOSSES {
        sets.swap_remove(store.random.below(sets.len() as u64) as usize);
    }
    for set in sets {
        let mut lost = store.drives.clone();
        let mut bits = (0..).map(|it| set >> it & 1 == 1);
        lost.retain(|_| bits.next().unwrap());
        for data in [DataFolder::Lost, DataFolder::Kept] {
            store.await_promise(survives);
            store.await_status("the metadata survives it", |it| {
                it["promise"]["metadata"].as_u64() >= Some(count as u64)
            });
            store.restart_without(&lost, data);
            store.assert_reads(bucket);
            store.plug_in(&lost);
        }
    }
}

/// New objects lack a fragment while a drive is full, and the promise must say so.
fn with_a_full_drive(store: &mut Store, survives: usize) {
    let full = &store.some_drives(1)[0];
    store.await_promise(survives);
    fill(full);
    store.await_status("the promise is weaker", |it| {
        it["promise"]["new_objects"] == survives - 1
    });
    store.put(BUCKET);
    let mut lost = store.some_drives(survives);
    lost.retain(|it| it != full);
    lost.truncate(survives - 1);
    store.restart_without(&lost, DataFolder::Kept);
    store.assert_reads(None);
    store.plug_in(&lost);
    remount(full, SIZES[0]);
    // Otherwise the journal avoids that drive for a minute.
    store.restart_without(&[], DataFolder::Kept);
}
