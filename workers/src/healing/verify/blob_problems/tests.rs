//! Tests that each possible problem of a blob is reported correctly, with no additional findings.

use holdfast_metadata::repair::audit::DebtAudit;
use holdfast_types::BlobId;

use super::*;

fn drives() -> Vec<DriveId> {
    (1..=6).map(|n| DriveId::from_bytes([n; 16])).collect()
}

fn placement() -> PlacementAudit {
    PlacementAudit {
        generation: Generation(0),
        layout: Ok("4+2".parse().unwrap()),
        drives: drives().into_iter().map(NamedDrive::Drive).collect(),
    }
}

fn blob() -> BlobAudit {
    BlobAudit {
        blob: BlobId::from_bytes([7; 16]),
        state: Some("live".to_owned()),
        len: 1000,
        is_referenced: true,
        is_garbage: false,
        has_aborted_outcome: false,
        is_elsewhere: false,
        is_lost: false,
        placements: vec![placement()],
        debts: Vec::new(),
    }
}

fn held() -> Vec<ObservedFragment> {
    (0..6)
        .zip(drives())
        .map(|(index, drive)| ObservedFragment {
            index: FragmentIndex(index),
            drive,
            state: FragmentState::Valid,
        })
        .collect()
}

/// Asserts that there is exactly one finding, and returns it.
fn only(blob: &BlobAudit, held: &[ObservedFragment]) -> (Invariant, Severity, String) {
    let mut found = find_problems(blob, held);
    assert_eq!(found.len(), 1, "{found:?}");
    let found = found.remove(0);
    (found.invariant, found.severity, found.what)
}

#[test]
fn a_sound_blob_is_not_told_of() {
    assert_eq!(find_problems(&blob(), &held()), []);
    let mut garbage = blob();
    (garbage.is_referenced, garbage.is_garbage) = (false, true);
    assert_eq!(find_problems(&garbage, &held()), []);
    let mut dead = garbage;
    dead.state = Some("dead".to_owned());
    assert_eq!(find_problems(&dead, &[]), [], "its sweep is under way");
    for state in ["aborted", "condemned", "dead"] {
        let mut ended = blob();
        ended.state = Some(state.to_owned());
        ended.is_referenced = false;
        ended.placements.clear();
        assert_eq!(find_problems(&ended, &[]), [], "{state}");
    }
}

#[test]
fn fewer_than_k_whole_fragments_are_broken_and_fewer_than_n_are_thin() {
    let bad = [
        FragmentState::Missing,
        FragmentState::Damaged("block 3 is corrupt".to_owned()),
        FragmentState::Unreadable("the drive is unreachable".to_owned()),
    ];
    let mut held = held();
    for (at, seen) in bad.into_iter().enumerate() {
        held[at].state = seen;
        let (invariant, severity, what) = only(&blob(), &held);
        assert_eq!(invariant, Invariant::I1);
        let expected = if at < 2 {
            Severity::Degraded
        } else {
            Severity::Broken
        };
        assert_eq!(severity, expected, "{at}");
        let whole = format!("{} of 6 fragments are intact, 4 are needed", 5 - at);
        assert!(what.starts_with(&whole), "{what}");
        assert!(what.contains("and no repair was queued before"), "{what}");
    }
}

#[test]
fn deleted_data_that_was_swept_after_a_backup_is_not_broken() {
    let (mut blob, mut held) = (blob(), held());
    for fragment in &mut held {
        fragment.state = FragmentState::Missing;
    }
    blob.is_garbage = true;
    assert_eq!(
        only(&blob, &held).1,
        Severity::Broken,
        "a copy refers to it"
    );
    blob.is_referenced = false;
    assert_eq!(find_problems(&blob, &held), []);
}

#[test]
fn a_debt_is_mentioned_and_an_unwritten_fragment_counts_as_missing() {
    let mut owed = blob();
    owed.placements[0].drives[5] = NamedDrive::None;
    owed.debts.push(DebtAudit {
        generation: Generation(0),
        index: FragmentIndex(1),
        drive: NamedDrive::Drive(drives()[1]),
        kind: DebtKind::Missing,
    });
    let mut held = held();
    held.pop();
    held[1].state = FragmentState::Missing;
    let (_, severity, what) = only(&owed, &held);
    assert_eq!(severity, Severity::Degraded);
    assert!(what.contains("1 were not written"), "{what}");
    assert!(!what.contains("no repair was queued before"), "{what}");
}

#[test]
fn another_fragment_in_the_place_of_one_breaks_two_invariants() {
    let mut held = held();
    let other = FragmentId {
        blob: BlobId::from_bytes([9; 16]),
        region: holdfast_types::Region::parse("here").unwrap(),
        generation: Generation(0),
        index: FragmentIndex(3),
    };
    held[2].state = FragmentState::WrongFragment(other.clone());
    let found = find_problems(&blob(), &held);
    assert_eq!(found.len(), 2);
    assert_eq!(found[0].invariant, Invariant::I8);
    assert_eq!(found[0].drive, Some(drives()[2]));
    assert!(found[0].what.contains(&other.to_string()));
    assert_eq!(found[1].invariant, Invariant::I1);
    assert_eq!(found[1].severity, Severity::Degraded);
}

/// A change that damages an intact blob, the invariant that it breaks, and part of the expected
/// message.
type Damage = (fn(&mut BlobAudit), Invariant, &'static str);

#[test]
fn each_wrong_row_is_told_as_what_it_is() {
    let damages: [Damage; 15] = [
        (
            |b| b.placements.clear(),
            Invariant::I6,
            "live but has no placement",
        ),
        (
            |b| b.placements[0].drives[1] = b.placements[0].drives[0],
            Invariant::I7,
            "two fragments on one drive",
        ),
        (
            |b| b.has_aborted_outcome = true,
            Invariant::I5,
            "recorded as aborted, but its blob exists",
        ),
        (
            |b| b.is_referenced = false,
            Invariant::Rows,
            "unreferenced and not scheduled for removal",
        ),
        (
            |b| b.placements[0].layout = Err("layout `4x2`: no".to_owned()),
            Invariant::Rows,
            "layout `4x2`",
        ),
        (
            |b| b.placements[0].drives.truncate(5),
            Invariant::Rows,
            "names 5 drives for the 6",
        ),
        (
            |b| b.placements[0].drives[3] = NamedDrive::Unknown(99),
            Invariant::Rows,
            "drive number 99",
        ),
        (
            |b| b.state = Some("undead".to_owned()),
            Invariant::Rows,
            "state is `undead`",
        ),
        (
            |b| b.state = Some("aborted".to_owned()),
            Invariant::Rows,
            "aborted, so it was never published, but it is referenced",
        ),
        (
            |b| {
                b.state = Some("condemned".to_owned());
                b.is_referenced = false;
            },
            Invariant::Rows,
            "has a placement",
        ),
        (
            |b| {
                b.state = Some("dead".to_owned());
                b.is_garbage = true;
            },
            Invariant::Rows,
            "but is still referenced",
        ),
        (
            |b| {
                b.state = Some("dead".to_owned());
                b.is_referenced = false;
            },
            Invariant::Rows,
            "remaining fragments are not scheduled for removal",
        ),
        (
            |b| b.state = None,
            Invariant::Rows,
            "a blob that does not exist",
        ),
        (
            |b| {
                b.debts.push(DebtAudit {
                    generation: Generation(4),
                    index: FragmentIndex(0),
                    drive: NamedDrive::None,
                    kind: DebtKind::Unwritten,
                });
            },
            Invariant::Rows,
            "an unwritten fragment that is in no placement",
        ),
        (
            |b| {
                b.debts.push(DebtAudit {
                    generation: Generation(0),
                    index: FragmentIndex(6),
                    drive: NamedDrive::None,
                    kind: DebtKind::Corrupt,
                });
            },
            Invariant::Rows,
            "a corrupt fragment that is in no placement",
        ),
    ];
    for (damage, invariant, words) in damages {
        let mut damaged = blob();
        damage(&mut damaged);
        // The fragments of an unreadable placement are not checked.
        let held = match current(&damaged) {
            Some(_) => held(),
            None => Vec::new(),
        };
        let held: Vec<ObservedFragment> = held
            .into_iter()
            .filter(|held| {
                let named = damaged.placements[0].drives[usize::from(held.index.0)];
                named.drive() == Some(held.drive) || invariant == Invariant::I7
            })
            .collect();
        let found = find_problems(&damaged, &held);
        let told = found
            .iter()
            .find(|judgement| judgement.what.contains(words))
            .unwrap_or_else(|| panic!("{words} is not in {found:?}"));
        assert_eq!(told.invariant, invariant, "{words}");
        assert_eq!(told.severity, Severity::Broken, "{words}");
        let others: Vec<_> = found
            .iter()
            .filter(|judgement| judgement.invariant != invariant)
            .filter(|judgement| judgement.severity == Severity::Broken)
            .collect();
        assert!(others.is_empty(), "{words}: also {others:?}");
    }
}
