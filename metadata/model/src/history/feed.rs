//! Positions and pages of a bucket's change feed.

use std::fmt;

use crate::change::{Change, ChangeCursor};
use crate::history::error::HistoryError;

/// A position in a feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FeedCursor {
    /// The bucket's id.
    pub bucket: u64,
    /// When the feed was started. A restarted feed rejects older cursors.
    pub started_ms: u64,
    /// The position in the change log.
    pub position: ChangeCursor,
}

/// A page of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedPage {
    /// The changes, in order for each key. The list may be empty even if more follow.
    pub changes: Vec<Change>,
    /// The cursor for the next request. It is also set on the last available page.
    pub next: FeedCursor,
    /// Whether more of the log is available now.
    pub has_more: bool,
}

impl FeedCursor {
    /// Parses what `Display` writes.
    ///
    /// # Errors
    /// `Invalid`.
    pub fn parse(text: &str) -> Result<Self, HistoryError> {
        let number = |field| {
            i64::from_str_radix(field, 16)
                .ok()
                .map(i64::unsigned_abs)
                .filter(|it| *it <= i64::MAX as u64)
        };
        match text
            .trim()
            .split('-')
            .map(number)
            .collect::<Option<Vec<u64>>>()
            .as_deref()
        {
            Some(&[bucket, started_ms, transaction, number]) => Ok(Self {
                bucket,
                started_ms,
                position: ChangeCursor {
                    transaction,
                    number,
                },
            }),
            _ => Err(HistoryError::Invalid(
                "the cursor is not that of a change feed".to_owned(),
            )),
        }
    }
}

impl fmt::Display for FeedCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ChangeCursor {
            transaction,
            number,
        } = self.position;
        write!(
            f,
            "{:x}-{:x}-{transaction:x}-{number:x}",
            self.bucket, self.started_ms
        )
    }
}
