//! The S3 features that a replication destination lacks, as Cloudflare R2 and Backblaze B2 lack
//! some. Each process detects them from the first request that is refused.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use super::TransferError;

#[derive(Default)]
pub(crate) struct Limitations {
    lacks_tags: AtomicBool,
    needs_even_parts: AtomicBool,
}

impl Limitations {
    pub(crate) fn lacks_tags(&self) -> bool {
        self.lacks_tags.load(Ordering::Relaxed)
    }

    /// Whether the store would refuse an upload with these parts.
    pub(crate) fn refuses(&self, parts: &[Range<u64>]) -> bool {
        self.needs_even_parts.load(Ordering::Relaxed) && !are_even(parts)
    }

    /// Like [`Self::learn`], for a request that is only about tags. Any 501 then shows that tags
    /// are unsupported, even if its message does not mention them.
    pub(crate) fn learn_from_tagging(&self, error: &TransferError) -> bool {
        let is_missing = matches!(error, TransferError::Remote(it) if it.status() == Some(501));
        self.lacks_tags.fetch_or(is_missing, Ordering::Relaxed);
        is_missing || self.learn(error)
    }

    /// Records the limitation that the error shows, and returns whether there is one. A missing
    /// permission or an invalid tag does not count.
    pub(crate) fn learn(&self, error: &TransferError) -> bool {
        let TransferError::Remote(error) = error else {
            return false;
        };
        let text = error.to_string().to_ascii_lowercase();
        let limitation = match error.status() {
            Some(501) if text.contains("tagging") => &self.lacks_tags,
            Some(400) if text.contains("tagging") && text.contains("unsupported") => {
                &self.lacks_tags
            }
            Some(400) if error.code() == "InvalidPart" && text.contains(" same ") => {
                &self.needs_even_parts
            }
            _ => return false,
        };
        limitation.store(true, Ordering::Relaxed);
        true
    }
}

/// Whether all parts have the same length, except that the last may be shorter.
fn are_even(parts: &[Range<u64>]) -> bool {
    let len = |part: &Range<u64>| part.end - part.start;
    parts.split_last().is_none_or(|(last, others)| {
        others
            .iter()
            .all(|it| len(it) == len(&parts[0]) && len(it) >= len(last))
    })
}
