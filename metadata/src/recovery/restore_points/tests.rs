use holdfast_types::DriveId;
use uuid::Uuid;

use super::ledger::{Break, DAY_MS, DriveEvidence, Ledger};
use super::{Cause, RestorePoint, Truncation};
use crate::recovery::row_journal::{FileName, SegmentId, Survey};

const NOW_MS: u64 = 100 * DAY_MS;
const NAME: &str = "before-19700411-000000";

const fn id(stamp: u64) -> SegmentId {
    SegmentId {
        epoch: 1,
        stamp,
        random: stamp,
    }
}

/// Builds a survey of one chain in epoch 1, from the time and the base of each segment.
fn drives(segments: &[(u64, u64)]) -> Survey {
    let (mut survey, mut parent) = (Survey::default(), 0);
    for &(ms, base) in segments {
        let name = format!("1-{ms:x}-{ms:x}-0-1-{parent:x}-{base:x}-{ms:x}-0");
        survey
            .files
            .insert(FileName::parse(&name).unwrap(), vec![DriveId::generate()]);
        parent = ms;
    }
    survey
}

fn rolled_back_to(state_ms: u64) -> Ledger {
    let last_break = Break {
        claimant: Uuid::nil(),
        seconds: NOW_MS / 1000,
        new_epoch: 2,
        is_rollback: true,
        state_ms,
        heads: vec![id(1000)],
    };
    Ledger {
        last_break: Some(last_break),
        is_pending: true,
        now_ms: NOW_MS,
        ..Ledger::default()
    }
}

fn compared(mut ledger: Ledger, survey: &Survey) -> Ledger {
    ledger.update(&ledger.evidence(survey));
    ledger
}

fn outdated() -> Ledger {
    compared(
        rolled_back_to(1000),
        &drives(&[(1000, 1000), (DAY_MS, 1000)]),
    )
}

#[test]
fn a_point_needs_a_lost_state_and_writes_wait_only_beyond_five_minutes() {
    let mut ledger = rolled_back_to(900);
    let segments = [(1000, 1000), (300_900, 1000), (300_901, 1000)];
    // The drives with the newer files come online later.
    for (count, cause, holds) in [
        (1, None, false),
        (2, Some(Cause::Rollback), false),
        (3, Some(Cause::OldDatabase), true),
    ] {
        ledger = compared(ledger, &drives(&segments[..count]));
        assert_eq!(
            Vec::from_iter(ledger.kept().iter().map(|it| it.cause)),
            Vec::from_iter(cause)
        );
        assert_eq!(ledger.holds_writes(), holds);
    }
    assert_eq!(
        compared(ledger, &drives(&segments[..2])).kept()[0].last,
        id(300_901)
    );

    let mut restored = rolled_back_to(900);
    restored.last_break.as_mut().unwrap().is_rollback = false;
    let restored = compared(restored, &drives(&segments));
    assert_eq!(
        (restored.kept()[0].cause, restored.holds_writes()),
        (Cause::Replaced, false)
    );
}

#[test]
fn a_point_stays_for_eight_days_after_a_confirmation_that_names_it() {
    let mut ledger = outdated();
    ledger.now_ms += 30 * DAY_MS;
    assert!(ledger.release(NAME).is_err());
    assert!(ledger.confirm(&[]).unwrap_err().to_string().contains(NAME));
    assert!(
        ledger
            .confirm(&[NAME.to_owned(), "other".to_owned()])
            .is_err()
    );
    assert_eq!(ledger.confirm(&[NAME.to_owned()]).unwrap().len(), 1);
    assert!(!ledger.holds_writes());
    assert_eq!(
        ledger.extend(NAME, DAY_MS).unwrap().expires_ms,
        NOW_MS + 38 * DAY_MS
    );
    ledger.now_ms = ledger.extend(NAME, 9 * DAY_MS).unwrap().expires_ms;
    assert_eq!(ledger.now_ms, NOW_MS + 39 * DAY_MS);
    assert!(ledger.kept().is_empty() && ledger.extend(NAME, DAY_MS).is_err());
}

#[test]
fn the_newer_record_wins_on_either_side() {
    let (mut older, mut newer) = (outdated(), outdated());
    newer.confirm(&[NAME.to_owned()]).unwrap();
    newer.release(NAME).unwrap();
    let mut survey = drives(&[(1000, 1000), (2 * DAY_MS, 1000)]);
    survey
        .point_records
        .push((DriveId::generate(), older.points[0]));
    assert_eq!(compared(Ledger::default(), &survey).kept().len(), 1);
    assert_eq!(compared(newer.clone(), &survey).kept(), []);
    let mut evidence = DriveEvidence::default();
    evidence.points = newer.points;
    older.update(&evidence);
    assert_eq!(older.kept(), []);
}

#[test]
fn only_the_restore_of_a_point_closes_it() {
    for (state_ms, is_open) in [
        (DAY_MS, false),
        (2 * DAY_MS, false),
        (1000, true),
        (NOW_MS, true),
    ] {
        let mut ledger = outdated();
        let restore = ledger.last_break.as_mut().unwrap();
        (restore.is_rollback, restore.state_ms) = (false, state_ms);
        restore.seconds += 60;
        ledger.update(&DriveEvidence::default());
        assert_eq!(
            (ledger.kept()[0].is_open, ledger.holds_writes()),
            (is_open, false)
        );
    }
}

#[test]
fn files_stay_for_points_and_for_one_state_a_day() {
    // A segment every four hours. Every second segment begins a walk.
    const STEP_MS: u64 = DAY_MS / 6;
    let segments = Vec::from_iter((2..26).map(|it| (it * STEP_MS, it / 2 * 2 * STEP_MS)));
    let (mut survey, mut ledger) = (drives(&segments), Ledger::default());
    let truncation = Truncation {
        table: String::new(),
        began_ms: 0,
        last: id(3 * STEP_MS),
    };
    assert!(ledger.add_truncation(&truncation) && !ledger.add_truncation(&truncation));
    for _ in 0..2 {
        let files = survey.retained(&ledger.kept(), DAY_MS + 1..4 * DAY_MS + 1);
        assert_eq!(
            Vec::from_iter(files.iter().map(|it| it.segment.stamp / STEP_MS)),
            [2, 3, 10, 11, 16, 17, 22, 23]
        );
        survey.files.retain(|name, _| files.contains(name));
    }
    assert_eq!(survey.plan(3 * DAY_MS).unwrap().taken_ms, 17 * STEP_MS);
    survey.end_at(truncation.last);
    assert_eq!(survey.plan(u64::MAX).unwrap().taken_ms, 3 * STEP_MS);
}

#[test]
fn a_point_needs_all_its_files_and_includes_later_ones_of_its_epoch() {
    let point = outdated().points[0];
    let mut survey = drives(&[(1000, 1000), (DAY_MS, 1000), (2 * DAY_MS, 1000)]);
    survey.end_at(point.end());
    assert_eq!(survey.plan(u64::MAX).unwrap().taken_ms, 2 * DAY_MS);
    assert!(survey.can_recover(&point));
    while survey.files.pop_first().is_some() {
        assert!(!survey.can_recover(&point));
    }
}

#[test]
fn repeated_drills_make_one_point_until_it_is_confirmed() {
    let mut ledger = rolled_back_to(0);
    assert!(ledger.add_drill(id(1)) && !ledger.add_drill(id(2)));
    let point = ledger.points[0];
    assert_eq!(point.end(), id(1));
    assert_eq!(
        RestorePoint::parse_file_name(&point.file_name()),
        Some(point)
    );
    assert!(ledger.confirm(&[]).is_err());
    ledger.confirm(&[NAME.to_owned()]).unwrap();
    assert!(ledger.add_drill(id(3)));
    assert_ne!(ledger.points[1].name(), NAME);
}

#[test]
fn version_1_of_both_records_stays_readable() {
    let name = "ffff-1-83d600-5-4-1-a-a-9-1-ff";
    let json = r#"{"break_seconds":8640000,"cause":"truncated","last":{"epoch":1,"stamp":10,"random":10},
        "taken_ms":9,"is_open":true,"expires_ms":255,"changed_ms":5}"#;
    let point: RestorePoint = serde_json::from_str(json).unwrap();
    assert_eq!(RestorePoint::parse_file_name(name), Some(point));
    assert_eq!(point.name(), NAME);
    assert_eq!(FileName::parse(name), None);
    assert_eq!(RestorePoint::parse_file_name(&format!("{name}-0")), None);
}
