//! Reads one page of the listing of an import's source, and joins it with this store's state in the
//! same range of keys.
//!
//! The join also adds the keys that were imported earlier and that the source no longer lists, so
//! that the walk over the bucket notices deletes.

use std::collections::BTreeMap;

use holdfast_gateway::ops::transfer;
use holdfast_metadata::Metadata;
use holdfast_metadata::imports::{KeyState, PassCursor};
use holdfast_metadata::links::{DifferenceRecord, Pair, Subject};
use holdfast_metadata::model::Version;
use holdfast_s3_client::Marker;

use crate::import::source::{PAGE_LEN, Source};
use crate::remote::{Result, TransferError, retrying};

/// Sorts after every key: no UTF-8 text has this byte.
pub(crate) const AFTER_ALL_KEYS: &[u8] = &[0xFF];

pub(crate) struct Page {
    /// For each key: its versions in the source's listing, and its local state. A key that the
    /// source has deleted has no listed versions.
    pub(crate) keys: BTreeMap<String, (Vec<Version>, KeyState)>,
    /// The recorded differences of those keys.
    pub(crate) records: BTreeMap<String, DifferenceRecord>,
    pub(crate) next: Option<PassCursor>,
    /// Whether this range has more keys that the source no longer lists than fit on one page. The
    /// next page then repeats the listed keys, and continues with the unlisted ones.
    pub(crate) is_listed_again: bool,
}

impl Page {
    /// Reads only the source's side.
    pub(crate) async fn list(source: &Source, cursor: &PassCursor) -> Result<Self> {
        let from = Marker {
            key: cursor.marker.clone(),
            token: cursor.token.clone(),
        };
        let page = retrying(TransferError::is_brief, |_| {
            source.list(source.list_all_request(), &from)
        })
        .await?;
        let next = page.next.map(|next| PassCursor {
            marker: next.key,
            token: next.token,
            after: page.keys.keys().fold(&cursor.after, Ord::max).clone(),
            deleted_after: None,
        });
        let keys = page.keys.into_iter().map(|(key, listed)| {
            let versions = source.versions(&key, listed);
            (key, (versions, KeyState::default()))
        });
        Ok(Self {
            keys: keys.collect(),
            records: BTreeMap::new(),
            next,
            is_listed_again: false,
        })
    }

    /// Reads a page of the source, and adds the local state of the same range of keys.
    pub(crate) async fn join(
        source: &Source,
        metadata: &Metadata,
        cursor: &PassCursor,
    ) -> Result<Self> {
        let mut page = Self::list(source, cursor).await?;
        let until = page
            .next
            .as_ref()
            .map_or(AFTER_ALL_KEYS, |it| it.after.as_bytes());
        let after = cursor.deleted_after.as_ref().unwrap_or(&cursor.after);
        let limit = page.keys.len() + PAGE_LEN;
        let mut imported = metadata
            .imported_keys(source.bucket, after.as_bytes(), until, limit)
            .await?;
        imported.extend(
            metadata
                .import_seen_keys(source.bucket, after.as_bytes(), until, limit)
                .await?,
        );
        if let Some(ms) = source.returned_ms() {
            let written =
                metadata.import_written_keys(source.bucket, after.as_bytes(), until, ms, limit);
            imported.extend(written.await?);
        }
        let pair = Pair::import(source.bucket);
        for record in metadata
            .differences(pair, Some(&Subject::Key(after.clone())), limit)
            .await?
        {
            if let Subject::Key(key) = record.difference.subject
                && key.as_bytes() <= until
            {
                imported.push(key.into());
            }
        }
        imported.sort_unstable();
        imported.dedup();
        imported.truncate(limit);
        page.is_listed_again = imported.len() == limit;
        for key in imported {
            page.keys.entry(transfer::text(key)?).or_default();
        }
        if page.is_listed_again {
            let last_deleted = page.keys.iter().rfind(|(_, (listed, _))| listed.is_empty());
            page.next = last_deleted.map(|(key, _)| PassCursor {
                deleted_after: Some(key.clone()),
                ..cursor.clone()
            });
        }
        let keys: Vec<_> = page.keys.keys().map(String::as_str).collect();
        let mut states = metadata.import_states(source.bucket, &keys).await?;
        page.records = metadata.differences_of_keys(pair, &keys).await?;
        for (key, (_, state)) in &mut page.keys {
            *state = states.remove(key.as_bytes()).unwrap_or_default();
        }
        Ok(page)
    }
}
