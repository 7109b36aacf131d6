//! Keeps a worker's count of unreadable objects current, for the status.
//!
//! With one region, the census (the background count of blobs that lack fragments) usually shows
//! that there are none, and no query is needed. Otherwise the count is cached, and a background
//! search completes it if it has too many blobs to check.

use super::search::Search;
use super::{Availability, readable_ids};
use crate::state::Admin;
use crate::status::sampled::{MAX_AGE, QUERY_TIMEOUT};

impl Admin {
    /// Returns the count for the drives' current state, or `None` until there is one. Takes at most
    /// [`QUERY_TIMEOUT`].
    pub(crate) async fn availability(&self) -> Option<Availability> {
        let (source, drives) = (&self.findings.availability, self.drives_of_all_regions());
        let is_one_region = drives.iter().all(|it| it.region == self.facts.region);
        if is_one_region {
            let risk = self.risk.borrow().clone()?;
            if risk.unreadable() + risk.unknown == 0 {
                let is_current = !risk.is_outdated(&drives, self.marks.as_ref());
                return is_current.then(Availability::default);
            }
        }
        let readable = readable_ids(&drives);
        let progress = source.progress(&readable);
        source.expire_if_changed((readable.clone(), progress.is_complete));
        let metadata = self.metadata.clone();
        let query = async move {
            Availability::count(&metadata, &drives, progress)
                .await
                .map(Some)
        };
        let last = source.last.get(QUERY_TIMEOUT, query).await;
        // An old count may still report unreadable objects, but it can't prove that all objects are
        // readable.
        let is_recent = source.last.age() <= Some(MAX_AGE);
        last.filter(|it| it.readable == readable && (is_recent || it.unreadable.objects > 0))
            .inspect(|it| self.update_search(it))
    }

    /// Starts or stops the background search, depending on whether `counted` needs it.
    fn update_search(&self, counted: &Availability) {
        let (source, readable) = (&self.findings.availability, &counted.readable);
        let mut search = source.search.lock();
        if !counted.needs_search {
            *search = None;
        } else if !search.as_ref().is_some_and(|it| it.is_current(readable)) {
            let found = search.take().map(|it| it.progress(readable).blobs);
            *search = Some(Search::start(
                self.metadata.clone(),
                self.drive_lister(),
                found.unwrap_or_default(),
            ));
        }
    }
}
