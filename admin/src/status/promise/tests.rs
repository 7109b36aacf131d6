//! Tests the *promise*: the statement of how many drive losses the store survives.

use holdfast_metadata::recovery::journal::Position;
use holdfast_types::{DriveState, FailureDomain, SizeRule};

use super::*;
use crate::storage::placement::tests::drives_of;

/// Returns the promise of a healthy 4+2 store on six drives, after applying `change`.
fn promised(change: impl FnOnce(&mut Facts)) -> ProtectionView {
    let layout: Layout = "4+2".parse().unwrap();
    let drives = drives_of(&["default"; 6]);
    let policy = Policy::new(String::new(), SizeRule::new(layout), FailureDomain::Drive);
    let mut facts = Facts {
        schemes: policy.schemes_in(&drives[0].region),
        weaker_policy: None,
        shared_disks: None,
        census: Some(Risk {
            weakest: Some((2, layout)),
            ..Risk::default()
        }),
        journal: Some(JournalStatus {
            state: JournalState::Whole,
            reason: "too few drives".to_owned(),
            is_outdated: false,
            holders: drives[..3].iter().map(|it| it.id).collect(),
            holders_wanted: 3,
            may_lose: 2,
            missing: Vec::new(),
            indispensable: Vec::new(),
            term: 1,
            position: Position {
                epoch: 1,
                group: 1,
                mark: uuid::Uuid::nil(),
            },
            record_bytes: 0,
            image_bytes: 0,
            image_ms: None,
            not_whole_since_ms: None,
        }),
        drives,
    };
    change(&mut facts);
    promise(&facts)
}

#[track_caller]
fn assert_says(view: &ProtectionView, survives: Option<usize>, text: &str) {
    assert_eq!(
        (view.survives, view.sentences.join(" ").as_str()),
        (survives, text)
    );
}

#[test]
fn a_healthy_store_makes_one_promise_also_when_its_drives_are_nearly_full() {
    let all = "objects and metadata survive the loss of any 2 of the 6 drives.";
    assert_says(&promised(|_| {}), Some(2), all);
    let nearly_full = promised(|it| {
        for (drive, more) in it.drives.iter_mut().zip(0..) {
            drive.free_bytes = (100 + more) << 20;
        }
    });
    assert_says(&nearly_full, Some(2), all);
}

#[test]
fn a_full_drive_weakens_the_promise_for_new_objects() {
    assert_says(
        &promised(|it| it.drives[0].state = DriveState::ReadOnly),
        Some(1),
        "new objects get only 5 of 6 fragments, and survive the loss of any 1 of the 6 drives.",
    );
    assert_says(
        &promised(|it| it.drives[0].free_bytes = 1 << 20),
        Some(1),
        "new objects above 4.00 MiB get only 5 of 6 fragments, and survive the loss of any 1 of the 6 drives.",
    );
}

#[test]
fn stored_objects_and_metadata_are_named_where_they_survive_less() {
    let new = "new objects survive the loss of any 2 of the 6 drives.";
    let one_copy = Some((0, "copies:1".parse().unwrap()));
    assert_says(
        &promised(|it| it.census.as_mut().unwrap().weakest = one_copy),
        Some(0),
        &format!("{new} Stored objects with the layout copies:1 survive no loss of a drive."),
    );
    assert_says(
        &promised(|it| it.journal.as_mut().unwrap().holders.truncate(2)),
        Some(1),
        &format!(
            "{new} Without the data folder, the metadata survives the loss of any 1 of the 6 drives."
        ),
    );
    let uncounted = promised(|it| it.census = None);
    assert_says(&uncounted, None, &format!("{new} {COUNTING}"));
}

#[test]
fn a_stopped_journal_promises_nothing_for_new_objects() {
    let view = promised(|it| it.journal.as_mut().unwrap().state = JournalState::Stopped);
    assert_eq!(view.sentences[0], "the store is read-only: too few drives.");
    assert_eq!(view.new_objects, None);
}

#[test]
fn a_weaker_policy_and_a_shared_disk_are_named() {
    let view = promised(|it| {
        it.weaker_policy = Some("scratch".to_owned());
        it.shared_disks = Some(1);
    });
    assert_says(
        &view,
        Some(2),
        "new objects survive the loss of any 2 of the 6 drives. Objects of the policy scratch survive less. \
         All drives are on one disk: if it fails, everything is lost.",
    );
}
