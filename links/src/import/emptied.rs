//! Detects that the source of an import was wiped, or that its address now leads to another store.
//!
//! A comparison with such a source would find nothing left to copy, and `import sync --delete`
//! would remove the only copies. A wiped source need not be empty: clients may have written to it
//! since, and so may the *mirror*, which sends local changes back to the source. So each *pass* (a
//! walk over the source's listing) first looks for a version that this store already knows. An
//! *awaited* key is one that an earlier pass listed but did not copy.

use holdfast_metadata::Metadata;
use holdfast_metadata::imports::{ImportJob, KeyState, PassCursor};
use holdfast_metadata::model::Version;

use super::pass::page::{AFTER_ALL_KEYS, Page};
use super::source::Source;
use super::sync_key::listed_fields;
use crate::remote::{Result, TransferError, retrying};

pub(super) struct WipeCheck<'a> {
    source: &'a Source,
    metadata: &'a Metadata,
    awaited_keys: Vec<String>,
    /// The page of the listing on which a known version was last found. That page is checked first,
    /// so that a suspect page does not cause a scan of the whole source.
    last_match: PassCursor,
    /// The bucket has a new creation date, so only an imported version can prove that it is the
    /// same bucket.
    may_be_another_bucket: bool,
}

impl<'a> WipeCheck<'a> {
    pub(super) fn new(source: &'a Source, metadata: &'a Metadata, job: &ImportJob) -> Self {
        Self {
            source,
            metadata,
            awaited_keys: job.awaited_keys.clone(),
            last_match: PassCursor::default(),
            may_be_another_bucket: false,
        }
    }

    pub(super) fn wiped_error(&self) -> TransferError {
        TransferError::Refused(format!(
            "the source has none of its earlier objects: check its address and its drives. If they were deleted on \
             purpose, run `holdfast admin import sync {} --allow-empty`",
            self.source.name.as_str()
        ))
    }

    /// Refuses a source that was wiped or replaced during the pass.
    pub(super) async fn before_page(&mut self, page: &Page) -> Result<()> {
        let source = self.source;
        self.may_be_another_bucket =
            retrying(TransferError::is_brief, |_| source.may_be_another_bucket()).await?;
        let is_suspect = self.may_be_another_bucket
            || page.next.is_none()
            || page
                .keys
                .values()
                .any(|(listed, state)| has_lost_version(listed, state));
        if !is_suspect
            || self.has_known_version(page)
            || self
                .has_known_version(&Page::join(self.source, self.metadata, &self.last_match).await?)
        {
            return Ok(());
        }
        match self.looks_wiped().await? {
            true => Err(self.wiped_error()),
            false => Ok(()),
        }
    }

    /// Returns whether the source looks wiped. A wiped source has no version that this store knows,
    /// and shows one of these signs:
    ///
    /// - It has lost an imported version.
    /// - Its bucket has a new creation date.
    /// - It has lost an awaited key, and lists no version from before the last pass.
    ///
    /// Must run before a pass copies anything. If the source is now another store, the pass would
    /// import that store's old objects, and they would then count as known versions.
    pub(super) async fn looks_wiped(&mut self) -> Result<bool> {
        self.may_be_another_bucket = self.source.may_be_another_bucket().await?;
        let (metadata, bucket) = (self.metadata, self.source.bucket);
        let is_first_copy = metadata
            .imported_keys(bucket, b"", AFTER_ALL_KEYS, 1)
            .await?
            .is_empty();
        let mut unlisted: Vec<_> = self.awaited_keys.iter().map(String::as_str).collect();
        let (mut has_loss, mut has_earlier_version) = (false, false);
        let mut next = Some(PassCursor::default());
        while let Some(cursor) = next {
            let page = Page::join(self.source, metadata, &cursor).await?;
            has_earlier_version |= page
                .keys
                .values()
                .flat_map(|(listed, _)| listed)
                .any(|it| self.source.predates_last_pass(it));
            if self.has_known_version(&page)
                || is_first_copy && has_earlier_version && !self.may_be_another_bucket
            {
                self.last_match = cursor;
                return Ok(false);
            }
            has_loss = has_loss || self.has_loss(&page).await?;
            unlisted.retain(|&key| {
                page.keys
                    .get(key)
                    .is_none_or(|(listed, _)| listed.is_empty())
            });
            next = page.next;
        }
        let states = metadata.import_states(bucket, &unlisted).await?;
        let is_unchanged_here = |key: &&str| {
            states
                .get(key.as_bytes())
                .is_none_or(|it| it.overrides.is_empty())
        };
        Ok(has_loss
            || self.may_be_another_bucket
            || !has_earlier_version && unlisted.iter().any(is_unchanged_here))
    }

    async fn has_loss(&self, page: &Page) -> Result<bool> {
        for (key, (listed, state)) in &page.keys {
            // An unsorted source may list the key on another page.
            if has_lost_version(listed, state)
                && has_lost_version(&self.source.versions_of(key).await?, state)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the page has a version from before the last pass that is imported. One that a client
    /// has replaced or deleted here counts too, unless the source may be another bucket.
    fn has_known_version(&self, page: &Page) -> bool {
        page.keys.values().any(|(listed, state)| {
            listed
                .iter()
                .filter(|it| self.source.predates_last_pass(it))
                .any(|it| {
                    state
                        .versions
                        .iter()
                        .any(|own| own.is_imported() && listed_fields(own) == listed_fields(it))
                        || self.source.newest_listed_ms.is_some()
                            && !self.may_be_another_bucket
                            && is_replaced_here(it, state)
                })
        })
    }
}

/// Returns whether an imported version is missing from `listed`. An overwrite without versioning
/// does not count, because the id stays `null`.
fn has_lost_version(listed: &[Version], state: &KeyState) -> bool {
    state
        .unchanged_imports()
        .any(|own| listed.iter().all(|it| it.version_id != own.version_id))
}

/// Returns whether a client has replaced or deleted the listed version here. Returns false for a
/// mirrored key, whose object may have been sent to the source after a wipe.
fn is_replaced_here(listed: &Version, state: &KeyState) -> bool {
    !state.is_detached()
        && match state
            .versions
            .iter()
            .find(|own| own.version_id == listed.version_id)
        {
            Some(own) => !own.is_imported(),
            None => state.is_overridden(&listed.version_id.0),
        }
}
