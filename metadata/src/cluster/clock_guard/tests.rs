//! Tests clocks that jump, are not synchronised, or return to the right time.

use holdfast_types::{JumpingClock, ManualClock};

use super::*;

const START_MS: u64 = 1_800_000_000_000;
const MINUTE_MS: u64 = 60 * 1000;
const HOUR_MS: u64 = 60 * MINUTE_MS;

fn guarded(now_ms: u64) -> (Arc<JumpingClock>, ClockGuard) {
    let clock = Arc::new(JumpingClock::new(now_ms));
    let guard = ClockGuard::new(Arc::<JumpingClock>::clone(&clock));
    (clock, guard)
}

/// Simulates a restart on the same store, with a clock that shows `now_ms`.
fn restarted(recorded: Recorded, now_ms: u64) -> (Arc<JumpingClock>, ClockGuard) {
    let (clock, guard) = guarded(now_ms);
    guard.resume(recorded);
    (clock, guard)
}

/// Builds the expected times: `now_ms` for dating and `trusted_ms` for deleting.
fn at(now_ms: u64, trusted_ms: u64) -> Moment {
    Moment { now_ms, trusted_ms }
}

fn doubt(guard: &ClockGuard) -> Option<ClockDoubt> {
    guard.status().doubt
}

fn record(guard: &ClockGuard) -> Recorded {
    let record = guard.to_record().unwrap();
    guard.note_recorded(record);
    record
}

#[test]
fn time_that_passes_is_trusted_with_small_corrections() {
    let (clock, guard) = guarded(START_MS);
    let mut now_ms = START_MS;
    // Over a year, a time server's corrections add up to more than the tolerance.
    for _ in 0..365 {
        clock.pass_ms(DAY_MS);
        now_ms += DAY_MS + 2 * MINUTE_MS;
        clock.set_ms(now_ms);
        assert_eq!(guard.moment(), at(now_ms, now_ms));
    }
}

#[test]
fn a_jump_ahead_stops_deletions_until_it_is_confirmed() {
    let (clock, guard) = guarded(START_MS);
    guard.note_synchronised();
    clock.pass_ms(HOUR_MS);
    let jumped_ms = START_MS + 400 * DAY_MS;
    clock.set_ms(jumped_ms);
    let stopped_ms = START_MS + HOUR_MS;
    assert_eq!(guard.moment(), at(jumped_ms, stopped_ms));
    clock.pass_ms(DAY_MS);
    assert_eq!(
        guard.moment(),
        at(jumped_ms + DAY_MS, stopped_ms),
        "the trusted time stands still"
    );
    // A faulty time source also makes the system report the clock as synchronised.
    guard.note_synchronised();
    assert_eq!(doubt(&guard), Some(ClockDoubt::Jumped));
    let confirmed = Recorded::confirmed(guard.status());
    guard.confirm(confirmed);
    let now_ms = jumped_ms + DAY_MS;
    assert_eq!(guard.moment(), at(now_ms, now_ms));
    assert_eq!(guard.to_record(), None, "the confirmation was recorded");
    assert_eq!(confirmed.trusted_ms, now_ms);
}

#[test]
fn a_clock_that_comes_back_is_trusted_again() {
    let (clock, guard) = guarded(START_MS);
    guard.note_synchronised();
    for wrong_ms in [START_MS + 400 * DAY_MS, START_MS - 400 * DAY_MS] {
        clock.set_ms(wrong_ms);
        assert_eq!(doubt(&guard), Some(ClockDoubt::Jumped));
        clock.set_ms(START_MS);
        assert_eq!(guard.moment(), at(START_MS, START_MS));
    }
}

#[test]
fn what_is_written_by_a_clock_that_went_back_is_not_dated_back() {
    let (clock, guard) = guarded(START_MS);
    let back_ms = START_MS - 400 * DAY_MS;
    clock.set_ms(back_ms);
    clock.pass_ms(HOUR_MS);
    assert_eq!(
        guard.moment(),
        at(START_MS + HOUR_MS, back_ms + HOUR_MS),
        "else it would be 400 days old when the clock is right"
    );
}

#[test]
fn the_first_step_of_a_time_server_is_no_jump() {
    // Without a battery, the clock starts at the time of the last shutdown.
    let (clock, guard) = guarded(START_MS);
    clock.set_ms(START_MS + 7 * DAY_MS);
    assert_eq!(doubt(&guard), Some(ClockDoubt::Unsynchronised));
    guard.note_synchronised();
    assert_eq!(doubt(&guard), None);
    clock.set_ms(START_MS + 14 * DAY_MS);
    assert_eq!(doubt(&guard), Some(ClockDoubt::Jumped), "the second is");
}

#[test]
fn a_restart_does_not_confirm_a_jump_of_less_than_a_day() {
    let (clock, guard) = guarded(START_MS);
    guard.note_synchronised();
    clock.set_ms(START_MS + 20 * HOUR_MS);
    let recorded = record(&guard);
    for later_ms in [0, HOUR_MS] {
        let (clock, guard) = restarted(recorded, START_MS + 20 * HOUR_MS + later_ms);
        assert_eq!(doubt(&guard), Some(ClockDoubt::Jumped));
        assert_eq!(guard.moment().trusted_ms, START_MS);
        clock.pass_ms(HOUR_MS);
        assert_eq!(doubt(&guard), Some(ClockDoubt::Jumped));
        let right_ms = START_MS + HOUR_MS + later_ms;
        clock.set_ms(right_ms);
        assert_eq!(guard.moment(), at(right_ms, right_ms), "it was set right");
    }
}

#[test]
fn a_start_within_a_day_is_trusted_and_a_later_one_waits_for_the_system() {
    let recorded = record(&guarded(START_MS).1);
    for later_ms in [0, HOUR_MS, DAY_MS] {
        let now_ms = START_MS + later_ms;
        let (_, guard) = restarted(recorded, now_ms);
        assert_eq!(guard.moment(), at(now_ms, now_ms));
    }
    for now_ms in [START_MS + 7 * DAY_MS, START_MS - DAY_MS] {
        let (clock, guard) = restarted(recorded, now_ms);
        assert_eq!(doubt(&guard), Some(ClockDoubt::Unsynchronised));
        let trusted_ms = guard.moment().trusted_ms;
        assert_eq!(trusted_ms, START_MS.min(now_ms));
        assert_eq!(guard.to_record(), None, "the last trusted time stays");
        clock.pass_ms(HOUR_MS);
        guard.note_synchronised();
        assert_eq!(guard.moment(), at(now_ms + HOUR_MS, now_ms + HOUR_MS));
        assert_eq!(record(&guard).trusted_ms, now_ms + HOUR_MS);
    }
}

#[test]
fn a_restart_does_not_confirm_a_jump() {
    let (clock, guard) = guarded(START_MS);
    guard.note_synchronised();
    record(&guard);
    clock.set_ms(START_MS + 400 * DAY_MS);
    let jumped = record(&guard);
    assert_eq!(
        jumped,
        Recorded {
            trusted_ms: START_MS,
            jumped: true,
            shown_ms: START_MS + 400 * DAY_MS,
        }
    );
    assert_eq!(guard.to_record(), None, "once is enough");

    let (clock, guard) = restarted(jumped, START_MS + 400 * DAY_MS);
    guard.note_synchronised();
    assert_eq!(doubt(&guard), Some(ClockDoubt::Jumped));
    clock.set_ms(START_MS + HOUR_MS);
    assert_eq!(doubt(&guard), None, "it is right again");
    assert!(!record(&guard).jumped);
}

#[test]
fn the_trusted_time_is_recorded_every_hour() {
    let (clock, guard) = guarded(START_MS);
    assert_eq!(record(&guard).trusted_ms, START_MS, "at once");
    clock.pass_ms(HOUR_MS - 1);
    assert_eq!(guard.to_record(), None);
    clock.pass_ms(1);
    assert_eq!(record(&guard).trusted_ms, START_MS + HOUR_MS);
}

#[test]
fn what_is_recorded_is_read_again_and_nonsense_is_not_believed() {
    let recorded = Recorded {
        trusted_ms: START_MS,
        jumped: true,
        shown_ms: START_MS + 1,
    };
    let text = serde_json::to_string(&recorded).unwrap();
    assert_eq!(
        text,
        format!(
            "{{\"trusted_ms\":{START_MS},\"jumped\":true,\"shown_ms\":{}}}",
            START_MS + 1
        )
    );
    assert_eq!(Recorded::parse(&text), recorded);
    let (_, guard) = restarted(Recorded::parse("?"), START_MS);
    assert_eq!(doubt(&guard), Some(ClockDoubt::Unsynchronised));
}

#[test]
fn a_clock_that_is_set_by_hand_is_believed() {
    let clock = Arc::new(ManualClock::new(START_MS));
    let guard = ClockGuard::new(Arc::<ManualClock>::clone(&clock));
    assert!(guard.is_off());
    clock.advance_ms(400 * DAY_MS);
    let now_ms = START_MS + 400 * DAY_MS;
    assert_eq!(guard.moment(), at(now_ms, now_ms));
    assert_eq!(guard.to_record(), None);
}
