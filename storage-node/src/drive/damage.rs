//! Decides whether a drive has lost so many fragments that new data should go elsewhere.
//!
//! Only distinct fragments count, so repeated reads of one bad sector do not mark a drive as
//! damaged. A restart clears the count.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use holdfast_types::{Drive, FragmentId};

/// Number of bad fragments that marks a drive as damaged. One bad sector cannot hold this many.
const DAMAGED_THRESHOLD: usize = 50;
/// The window in which bad fragments are counted, and the time for which the drive stays marked.
const DAMAGE_WINDOW: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Default)]
pub(super) struct Damage {
    /// The latest bad fragments, oldest first.
    bad_fragments: VecDeque<(FragmentId, Instant)>,
    damaged_until: Option<Instant>,
}

impl Damage {
    pub(super) fn record(&mut self, id: &FragmentId, now: Instant) {
        self.bad_fragments
            .retain(|(other, at)| other != id && now < *at + DAMAGE_WINDOW);
        self.bad_fragments.push_back((id.clone(), now));
        if self.bad_fragments.len() >= DAMAGED_THRESHOLD {
            self.bad_fragments.pop_front();
            self.damaged_until = Some(now + DAMAGE_WINDOW);
        }
    }

    /// Returns the drive's status reason while it counts as damaged. The text omits the current
    /// count, because each change of the text causes a write to the metadata.
    pub(super) fn reason(&self, now: impl FnOnce() -> Instant) -> Option<String> {
        (self.damaged_until? > now()).then(|| {
            format!(
                "{}at least {DAMAGED_THRESHOLD} fragments were found corrupt or missing within a week",
                Drive::DAMAGED
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::BlobId;

    use super::*;

    #[test]
    fn many_different_fragments_within_a_week_mark_a_drive_for_a_week() {
        let id = || -> FragmentId { format!("{}.here.0.0", BlobId::generate()).parse().unwrap() };
        let (mut damage, start, same) = (Damage::default(), Instant::now(), id());
        (0..2 * DAMAGED_THRESHOLD).for_each(|_| damage.record(&same, start));
        assert_eq!(damage.reason(|| start), None);
        let later = start + DAMAGE_WINDOW;
        (1..DAMAGED_THRESHOLD).for_each(|_| damage.record(&id(), later));
        assert_eq!(damage.reason(|| later), None);
        damage.record(&id(), later);
        assert!(damage.reason(|| later + DAMAGE_WINDOW / 2).is_some());
        assert_eq!(damage.reason(|| later + DAMAGE_WINDOW), None);
    }
}
