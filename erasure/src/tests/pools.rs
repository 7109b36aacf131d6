//! Writes, repairs, spread and rebalance keep a blob in the pool of its drive class.

use std::collections::BTreeSet;

use holdfast_types::{
    BlobId, BlobLocation, Drive, DriveId, DriveState, FragmentIndex, Generation, Placement, Pool,
};

use super::{Lab, spec};
use crate::testing::{drive_in, region, store_of};
use crate::{DriveUsage, PutSpec, Spread};

/// Returns drives on one node, with the given number of each class.
fn drives(classes: &[(&str, usize)]) -> Vec<Drive> {
    let drive = |class: &str| Drive {
        class: class.parse().unwrap(),
        ..drive_in("z", "n")
    };
    let names = classes
        .iter()
        .flat_map(|(class, count)| vec![*class; *count]);
    names.map(drive).collect()
}

fn copies_on(drives: &[Drive], on: &[usize]) -> BlobLocation {
    BlobLocation {
        blob: BlobId::generate(),
        len: 1 << 20,
        placement: Placement {
            region: region(),
            generation: Generation(0),
            layout: format!("copies:{}", on.len()).parse().unwrap(),
            drives: on.iter().map(|&at| Some(drives[at].id)).collect(),
        },
    }
}

fn lab(drives: &[Drive]) -> Lab {
    Lab::over(store_of(drives.to_vec()), 64 << 20)
}

#[tokio::test]
async fn a_write_uses_its_class_or_is_refused() {
    let drives = drives(&[("nvme", 3), ("default", 20)]);
    let blobs = lab(&drives).blobs;
    let choose = |layout: &str, class: &str| {
        let pool = Pool {
            region: region(),
            class: class.parse().unwrap(),
        };
        let chosen = blobs.choose(&PutSpec {
            pool,
            ..spec(layout, 1)
        });
        chosen.map(|it| it.into_iter().flatten().collect::<BTreeSet<DriveId>>())
    };
    let fast: BTreeSet<DriveId> = drives[..3].iter().map(|drive| drive.id).collect();
    for _ in 0..50 {
        assert_eq!(choose("copies:3", "nvme").unwrap(), fast);
        assert!(choose("4+2", "default").unwrap().is_disjoint(&fast));
    }
    assert_eq!(
        choose("4+2", "nvme").unwrap_err().to_string(),
        "a write of 4+2 needs 5 drives of class nvme, but only 3 are usable"
    );
}

#[tokio::test]
async fn a_fragment_is_rebuilt_in_its_class_or_not_at_all() {
    let mut drives = drives(&[("nvme", 3), ("default", 6)]);
    drives[0].state = DriveState::Missing;
    let (blobs, first) = (lab(&drives).blobs, FragmentIndex(0));
    let targets = |on: &[usize]| blobs.choose_targets(&copies_on(&drives, on), &[first], &[]);
    assert_eq!(targets(&[0, 1]), [(first, drives[2].id)]);
    assert_eq!(targets(&[0, 1, 2]), []);
}

#[tokio::test]
async fn in_a_large_pool_blobs_on_the_same_drives_get_the_same_targets() {
    let mut drives = drives(&[("default", 40)]);
    for (at, drive) in drives.iter_mut().enumerate() {
        drive.node = (at / 4).to_string();
    }
    let blobs = lab(&drives).blobs;
    let target = |on: &[usize], index: u8| {
        let (blob, index) = (copies_on(&drives, on), FragmentIndex(index));
        blobs.choose_targets(&blob, &[index], &[drives[0].id])[0].1
    };
    let of_sets = (8..40).map(|third| {
        assert_eq!(target(&[0, 4, third], 0), target(&[third, 0, 4], 1));
        target(&[0, 4, third], 0)
    });
    let of_sets: BTreeSet<DriveId> = of_sets.collect();
    assert!(of_sets.len() > 8, "different sets share the load");

    let spread = Spread::over(&drives).unwrap();
    let moves = |on: &[usize]| -> Vec<_> {
        let moves = spread.moves(&copies_on(&drives, on));
        moves.iter().map(|it| (it.from, it.to)).collect()
    };
    assert_eq!(moves(&[0, 1, 2]).len(), 2);
    assert_eq!(moves(&[0, 1, 2]), moves(&[2, 0, 1]));
}

#[test]
fn spread_moves_a_fragment_from_another_class_and_none_to_one() {
    let mut drives = drives(&[("nvme", 3), ("default", 3)]);
    let moves = |drives: &[Drive], on: &[usize]| -> Vec<_> {
        let moves = Spread::over(drives).unwrap().moves(&copies_on(drives, on));
        moves.iter().map(|it| (it.from, it.to)).collect()
    };
    assert_eq!(moves(&drives, &[3, 0, 1]), [(drives[3].id, drives[2].id)]);
    drives[5].zone = "other".to_owned();
    assert_eq!(moves(&drives, &[0, 1, 2]), []);
    assert_eq!(moves(&drives, &[3, 4]).len(), 1);
}

#[test]
fn each_class_is_balanced_by_itself() {
    let drives = drives(&[("nvme", 3), ("default", 4)]);
    let plan = |blobs: &[BlobLocation]| {
        let mut usage = DriveUsage::of(&drives);
        blobs.iter().for_each(|blob| usage.count(blob));
        usage.plan(1)
    };
    let full: Vec<_> = (0..30).map(|_| copies_on(&drives, &[0, 1, 2])).collect();
    assert_eq!(plan(&full).wanted_bytes(), 0);

    let uneven: Vec<_> = (0..30).map(|_| copies_on(&drives, &[0, 1])).collect();
    let mut plan = plan(&uneven);
    let moves: Vec<_> = uneven.iter().flat_map(|blob| plan.moves(blob)).collect();
    assert!((18..=20).contains(&moves.len()), "{}", moves.len());
    assert!(moves.iter().all(|it| it.to == drives[2].id));
}
