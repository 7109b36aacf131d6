//! The results of a region's drills, and when the next one is due. They are JSON in the setting
//! `drill/REGION`.
//!
//! A *drill* replays the journal on the drives and compares the result with the live database. Each
//! drill covers one range of rows, and the next continues where it ended.

use serde::{Deserialize, Serialize};

use super::Cursor;

const HOUR_MS: u64 = 3_600_000;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The drills of one region.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DrillRecord {
    /// The last drill that passed.
    pub passed: Option<DrillPass>,
    /// When a series of ranges last reached the end of the database.
    pub completed_ms: Option<u64>,
    /// Set if the last drill failed.
    pub failure: Option<DrillFailure>,
}

/// A drill that found no difference.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillPass {
    /// When it was recorded.
    pub at_ms: u64,
    /// Rows that were equal.
    pub rows: u64,
    /// Rows that could not be compared, because they changed during the drill.
    pub changed_rows: u64,
    /// The table in which its range began. `None` at the start of the database.
    pub from_table: Option<String>,
    pub(super) end: Option<Cursor>,
}

/// A drill that showed that a recovery from the journal would fail or give wrong rows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillFailure {
    /// When it was recorded.
    pub at_ms: u64,
    /// The differences, or the unreadable file.
    pub cause: String,
    /// Number of consecutive failures before this one.
    pub repeats: u32,
}

impl DrillPass {
    /// The table in which its range ended. `None` at the end of the database.
    pub fn to_table(&self) -> Option<&str> {
        self.end.as_ref().map(|it| it.table.as_str())
    }
}

impl DrillRecord {
    /// Returns whether the next drill is due. Each drill reads the whole journal, so a day passes
    /// between ranges, and a week after the last range. After a failure the pause is an hour, and
    /// it doubles with each further failure.
    pub fn is_due(&self, now_ms: u64) -> bool {
        let (last_ms, pause_ms) = match (&self.failure, &self.passed) {
            (Some(failure), _) => (failure.at_ms, HOUR_MS << failure.repeats.min(7)),
            (None, Some(pass)) if pass.end.is_some() => (pass.at_ms, DAY_MS),
            (None, Some(pass)) => (pass.at_ms, 7 * DAY_MS),
            (None, None) => return true,
        };
        now_ms.abs_diff(last_ms) >= pause_ms
    }

    /// Adds a pass, or the cause of a failure.
    pub fn add(&mut self, result: Result<DrillPass, String>, at_ms: u64) {
        let repeats = self.failure.take().map_or(0, |it| it.repeats + 1);
        match result {
            Ok(pass) => {
                self.completed_ms = pass.end.is_none().then_some(at_ms).or(self.completed_ms);
                self.passed = Some(DrillPass { at_ms, ..pass });
            }
            Err(cause) => {
                self.failure = Some(DrillFailure {
                    at_ms,
                    cause,
                    repeats,
                })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_drill_is_due_after_a_week_a_day_or_hours() {
        let mut record = DrillRecord::default();
        assert!(record.is_due(0));
        let range = DrillPass {
            end: Some(Cursor::default()),
            ..DrillPass::default()
        };
        let failed = || Err(String::new());
        for (result, hours) in [
            (Ok(range), 24),
            (failed(), 1),
            (failed(), 2),
            (Ok(DrillPass::default()), 168),
        ] {
            assert_eq!(record.completed_ms, None);
            record.add(result, 1);
            assert!(!record.is_due(hours * HOUR_MS) && record.is_due(hours * HOUR_MS + 1));
        }
        assert_eq!((record.completed_ms, record.failure), (Some(1), None));
    }
}
