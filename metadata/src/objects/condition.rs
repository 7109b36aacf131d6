//! Evaluates the conditions of writes, under the key's lock.

use crate::command::{EtagSet, WriteCondition};
use crate::error::{MetadataError, Result};
use crate::model::Version;
use crate::objects::versions::write::ExistingVersion;

/// The fields of an object that conditions compare. A delete marker has none.
struct Validators<'v> {
    etag: &'v str,
    last_modified_ms: u64,
    size: u64,
}

impl<'v> Validators<'v> {
    fn of(existing: &'v ExistingVersion) -> Option<Self> {
        (!existing.is_marker).then_some(Self {
            etag: &existing.etag,
            last_modified_ms: existing.last_modified_ms,
            size: existing.size,
        })
    }
}

impl WriteCondition {
    /// Checks a write against a version that was read without the key's lock, so that a request can
    /// fail before its body is uploaded. The command that publishes checks again.
    ///
    /// # Errors
    /// `PreconditionFailed`, `NoSuchKey`.
    pub fn check_early(&self, current: Option<&Version>) -> Result<()> {
        let object = current.filter(|version| !version.is_delete_marker);
        let object = object.map(|version| Validators {
            etag: &version.etag,
            last_modified_ms: version.last_modified_ms,
            size: version.size,
        });
        check_write(self, object)
    }
}

/// Checks whether `existing` may be overwritten. `None` means that the key is absent.
pub(crate) fn check(condition: &WriteCondition, existing: Option<&ExistingVersion>) -> Result<()> {
    check_write(condition, existing.and_then(Validators::of))
}

/// Checks whether `existing` may be deleted. `None` means that the key is absent.
pub(crate) fn check_delete(
    condition: &WriteCondition,
    existing: Option<&ExistingVersion>,
) -> Result<()> {
    evaluate(condition, existing.and_then(Validators::of))
}

fn check_write(condition: &WriteCondition, object: Option<Validators<'_>>) -> Result<()> {
    // AWS has no `If-Match: *` on writes, so this follows RFC 9110 (13.1.1).
    if object.is_none() && condition.if_match == Some(EtagSet::Any) {
        return failed("If-Match");
    }
    evaluate(condition, object)
}

/// Evaluates the conditions in the order of RFC 9110 (13.2.2). As on AWS, a condition that requires
/// an object fails with `NoSuchKey` if there is none.
fn evaluate(condition: &WriteCondition, object: Option<Validators<'_>>) -> Result<()> {
    let Some(object) = object else {
        let needs_object = condition.if_match.is_some()
            || condition.if_last_modified_s.is_some()
            || condition.if_size.is_some();
        return match needs_object {
            true => Err(MetadataError::NoSuchKey),
            false => Ok(()),
        };
    };
    match (&condition.if_match, condition.if_unmodified_since_s) {
        (Some(etags), _) if !etags.contains(object.etag) => return failed("If-Match"),
        (None, Some(seconds)) if object.last_modified_ms / 1000 > seconds => {
            return failed("If-Unmodified-Since");
        }
        _ => {}
    }
    if let Some(etags) = &condition.if_none_match
        && etags.contains(object.etag)
    {
        return failed("If-None-Match");
    }
    if let Some(seconds) = condition.if_last_modified_s
        && seconds != object.last_modified_ms / 1000
    {
        return failed("x-amz-if-match-last-modified-time");
    }
    if let Some(size) = condition.if_size
        && size != object.size
    {
        return failed("x-amz-if-match-size");
    }
    if let Some(limit_ms) = condition.if_written_by_ms
        && object.last_modified_ms > limit_ms
    {
        return failed("If-Unmodified-Since");
    }
    Ok(())
}

/// Fails a conditional upload if its key changed after the upload began at `began_ms`. The
/// condition might otherwise pass only because the key was deleted, or rewritten with the same
/// data. Only the date of the key's current state is checked, so a version that was created and
/// removed meanwhile is not detected.
///
/// Two kinds of change are ignored. A change dated after `now_ms` was made under a wrong clock, and
/// would fail every upload until that time. A change within `max_skew_ms` of `began_ms` may have
/// happened before the upload began, because the clocks of two processes can differ by that much.
pub(crate) const fn check_unchanged(
    began_ms: u64,
    changed_ms: Option<u64>,
    now_ms: u64,
    max_skew_ms: u64,
) -> Result<()> {
    match changed_ms {
        Some(changed_ms) if changed_ms > began_ms + max_skew_ms && changed_ms <= now_ms => {
            Err(MetadataError::ChangedDuringUpload)
        }
        _ => Ok(()),
    }
}

const fn failed(condition: &'static str) -> Result<()> {
    Err(MetadataError::PreconditionFailed { condition })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_within_clock_skew_or_in_the_future_are_ignored() {
        let is_unchanged = |changed_ms, max_skew_ms| {
            check_unchanged(1000, Some(changed_ms), 9000, max_skew_ms).is_ok()
        };
        assert!(is_unchanged(1000, 0) && !is_unchanged(1001, 0));
        assert!(is_unchanged(1200, 200) && !is_unchanged(1201, 200));
        assert!(is_unchanged(9001, 0), "by a clock that was ahead");
    }
}
