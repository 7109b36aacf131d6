//! Merges a version's *labels* (its tags, retention and legal hold) between this store and the
//! source of an import.
//!
//! The merge is three-way: `base` has the labels as last imported, `ours` those here, and `theirs`
//! those at the source. Each label is taken from the side that changed it. If both did, or if the
//! source looks rolled back, the result is a conflict for the operator.

use holdfast_metadata::imports::SourceState;
use holdfast_metadata::model::{LockState, RetentionMode, Version};

use crate::Engine;
use crate::remote::Result;

impl Engine {
    /// Returns the labels that an imported version will have when the import finishes. Until the
    /// import finishes, a compliance retention is stored in a weaker mode.
    pub(super) async fn labels_of(&self, own: &Version) -> Result<SourceState> {
        let mut labels = SourceState::from(own);
        if let Some(retention) = &mut labels.lock.retention
            && self.metadata.has_deferred_lock(own).await?
        {
            retention.mode = RetentionMode::Compliance;
        }
        Ok(labels)
    }

    /// Merges the labels of the local version `own`, and returns `None` for a conflict. If the
    /// source only removed tags, or returned to earlier tags, it may have been rolled back, so that
    /// is a conflict too.
    pub(super) async fn merged_labels(
        &self,
        own: &Version,
        base: Option<&SourceState>,
        ours: &SourceState,
        theirs: &SourceState,
    ) -> Result<Option<SourceState>> {
        let merged = merge(base, ours, theirs, self.metadata.now_ms());
        if merged.as_ref().is_none_or(|it| it.tags == ours.tags) {
            return Ok(merged);
        }
        let earlier = self.metadata.earlier_import_tags(own).await?;
        let has_new_tag = theirs
            .tags
            .iter()
            .any(|(name, value)| ours.tags.get(name) != Some(value));
        Ok(merged.filter(|_| has_new_tag && earlier.iter().all(|it| it.tags != theirs.tags)))
    }
}

/// Takes each label from the side that has changed it since `base`. `None` for a conflict.
pub(super) fn merge(
    base: Option<&SourceState>,
    ours: &SourceState,
    theirs: &SourceState,
    now_ms: u64,
) -> Option<SourceState> {
    let is_held = |it: &SourceState| it.lock.legal_hold == Some(true);
    let lock = LockState {
        retention: changed_side(base, ours, theirs, |it| it.lock.retention)?
            .lock
            .retention,
        legal_hold: changed_side(base, ours, theirs, is_held)?.lock.legal_hold,
    };
    let tags = changed_side(base, ours, theirs, |it| &it.tags)?
        .tags
        .clone();
    (!may_be_older(lock, ours.lock, now_ms)).then(|| SourceState {
        etag: ours.etag.clone(),
        tags,
        lock,
    })
}

fn changed_side<'a, T: PartialEq>(
    base: Option<&'a SourceState>,
    ours: &'a SourceState,
    theirs: &'a SourceState,
    label: impl Fn(&'a SourceState) -> T,
) -> Option<&'a SourceState> {
    if label(ours) == label(theirs) || label(base?) == label(theirs) {
        return Some(ours);
    }
    (label(base?) == label(ours)).then_some(theirs)
}

/// Returns whether `lock` may be an earlier state of the lock than `known`, which would indicate a
/// rollback. There are two signs:
///
/// - The retention is weaker, although retention usually only grows.
/// - The legal hold is absent. A hold that a client has lifted is `OFF` instead.
fn may_be_older(lock: LockState, known: LockState, now_ms: u64) -> bool {
    let is_weakened = known
        .retention
        .filter(|it| it.until_ms > now_ms)
        .is_some_and(|known| {
            lock.retention.is_none_or(|it| {
                it.until_ms < known.until_ms
                    || known.mode == RetentionMode::Compliance && it.mode != known.mode
            })
        });
    is_weakened || known.legal_hold == Some(true) && lock.legal_hold.is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(tag: &str, legal_hold: Option<bool>) -> SourceState {
        SourceState {
            etag: String::new(),
            tags: [("k".to_owned(), tag.to_owned())].into(),
            lock: LockState {
                retention: None,
                legal_hold,
            },
        }
    }

    #[test]
    fn each_label_comes_from_the_side_that_changed_it() {
        let (base, ours) = (labels("old", None), labels("ours", None));
        assert_eq!(
            merge(Some(&base), &ours, &labels("old", Some(true)), 0),
            Some(labels("ours", Some(true)))
        );
        assert_eq!(merge(Some(&base), &ours, &labels("theirs", None), 0), None);
        assert_eq!(merge(None, &ours, &base, 0), None);
        assert_eq!(merge(None, &ours, &ours, 0), Some(ours));
    }

    #[test]
    fn a_lifted_legal_hold_is_merged_and_an_absent_one_conflicts() {
        let (held, lifted) = (labels("", Some(true)), labels("", Some(false)));
        assert_eq!(merge(Some(&held), &held, &labels("", None), 0), None);
        assert_eq!(merge(Some(&held), &held, &lifted, 0), Some(lifted));
    }
}
