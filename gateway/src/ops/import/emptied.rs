//! Detects a source that was wiped, or whose address now leads to another store.
//!
//! A comparison with such a source would find nothing missing, and `sync --delete` would remove the only copies.
//! It need not be empty: the mirror and clients may have written to it since.

use holdfast_metadata::Metadata;
use holdfast_metadata::imports::PassCursor;

use super::page::{AFTER_ALL_KEYS, Page};
use super::source::Source;
use super::sync_key::listed_fields;
use crate::ops::remote::{Result, TransferError};

pub(super) struct EmptiedCheck<'a> {
    source: &'a Source,
    metadata: &'a Metadata,
    /// Where the source last had an imported version. Looking there first saves a scan for each page.
    found_at: PassCursor,
}

impl<'a> EmptiedCheck<'a> {
    pub(super) fn new(source: &'a Source, metadata: &'a Metadata) -> Self {
        Self {
            source,
            metadata,
            found_at: PassCursor::default(),
        }
    }

    /// Must run before a pass copies anything, because its own copies would count as earlier objects.
    pub(super) async fn before_pass(&mut self, awaited_keys: &[String]) -> Result<()> {
        if !self.is_emptied(awaited_keys).await? {
            return Ok(());
        }
        Err(TransferError::Refused(format!(
            "the source has none of its earlier objects: check its address and its drives. If they were deleted on \
             purpose, run `holdfast admin import sync {} --allow-empty`",
            self.source.name.as_str()
        )))
    }

    /// Refuses a source that was emptied during the pass.
    pub(super) async fn before_page(&mut self, page: &Page) -> Result<()> {
        if !lacks_imported_key(page)
            || has_imported_version(page)
            || has_imported_version(&Page::join(self.source, self.metadata, &self.found_at).await?)
        {
            return Ok(());
        }
        self.before_pass(&[]).await
    }

    /// Whether the source has no imported version any more, and has lost a key.
    ///
    /// The `awaited_keys` are only a sample, so they count as lost only if the source has nothing but mirrored keys.
    pub(super) async fn is_emptied(&mut self, awaited_keys: &[String]) -> Result<bool> {
        let (metadata, bucket) = (self.metadata, self.source.bucket);
        let is_first_copy = metadata
            .imported_keys(bucket, b"", AFTER_ALL_KEYS, 1)
            .await?
            .is_empty();
        let (mut has_lost_key, mut has_own_key) = (false, false);
        let mut next = Some(PassCursor::default());
        while let Some(cursor) = next {
            let page = Page::join(self.source, metadata, &cursor).await?;
            has_lost_key |= lacks_imported_key(&page);
            has_own_key |= page
                .keys
                .values()
                .any(|(listed, state)| !listed.is_empty() && !state.is_detached());
            if has_imported_version(&page) || is_first_copy && has_own_key {
                self.found_at = cursor;
                return Ok(false);
            }
            next = page.next;
        }
        Ok(has_lost_key || !has_own_key && self.is_any_unchanged_here(awaited_keys).await?)
    }

    async fn is_any_unchanged_here(&self, keys: &[String]) -> Result<bool> {
        let keys: Vec<_> = keys.iter().map(String::as_str).collect();
        let states = self
            .metadata
            .import_states(self.source.bucket, &keys)
            .await?;
        Ok(keys.iter().any(|key| {
            states
                .get(key.as_bytes())
                .is_none_or(|it| it.overrides.is_empty())
        }))
    }
}

fn lacks_imported_key(page: &Page) -> bool {
    page.keys
        .values()
        .any(|(listed, state)| listed.is_empty() && state.unchanged_imports().next().is_some())
}

/// The key alone would prove nothing: a client may have written it again.
fn has_imported_version(page: &Page) -> bool {
    page.keys.values().any(|(listed, state)| {
        state.unchanged_imports().any(|own| {
            listed
                .iter()
                .any(|it| listed_fields(it) == listed_fields(own))
        })
    })
}
