//! Lists a bucket that is being imported, by merging its local rows with the listing of the other
//! S3 service (the *source*).
//!
//! A listing reads the source first, then checks which of the source's keys have local state, and
//! then reads the local rows. Keys only move from the source to this store, so a key that is copied
//! in between is found twice and never missed.
//!
//! A client's change here *overrides* the source's version. For all other keys the source is
//! authoritative until the *switch*, the moment from which no client writes there. So until then, a
//! version that was imported (a *copy*) is hidden if the source has deleted it. A cache lists
//! only its source.

mod minio;

use std::collections::BTreeMap;

use futures::FutureExt;
use futures::future::BoxFuture;
use holdfast_gateway::ops::transfer::{self, provoked};
use holdfast_metadata::imports::KeyState;
use holdfast_metadata::model::{ListEntry, ListPage, ListQuery, Version};
use holdfast_s3_client::{ListRequest, Listed, Marker, Page};

use super::read_through::none_if_ended;
use super::source::{PAGE_LEN, Source};
use crate::Engine;
use crate::remote::Result;

const MAX_UNSORTED_PAGES: usize = 10;
/// The page size of a search for any visible key, which may have to skip many deleted ones.
const PROBE_PAGE_LEN: usize = 19;

/// Listing entries by key or common prefix.
type Entries = BTreeMap<Vec<u8>, Vec<ListEntry>>;

/// One listing request. `has_versions` is true if it lists versions instead of objects.
struct Merge<'a> {
    engine: &'a Engine,
    source: Source,
    has_versions: bool,
}

impl Engine {
    /// Returns a page of objects, or of versions, merged from this store and the source.
    pub(crate) async fn list_with_source(
        &self,
        query: &ListQuery,
        has_versions: bool,
    ) -> Result<ListPage> {
        let merged = async {
            let merge = Merge {
                engine: self,
                source: self.source(query.bucket).await?,
                has_versions,
            };
            let page = merge.page(query.clone()).await;
            page.map_err(|error| merge.source.explain(error))
        };
        match none_if_ended(merged.await)? {
            Some(page) => Ok(page),
            None => self.list_local(query, has_versions).await,
        }
    }

    async fn list_local(&self, query: &ListQuery, has_versions: bool) -> Result<ListPage> {
        Ok(match has_versions {
            true => self.metadata.list_versions(query).await?,
            false => self.metadata.list_objects(query).await?,
        })
    }
}

impl Merge<'_> {
    fn page(&self, query: ListQuery) -> BoxFuture<'_, Result<ListPage>> {
        self.read_page(query).boxed()
    }

    async fn read_page(&self, mut query: ListQuery) -> Result<ListPage> {
        let prefix = transfer::text(query.prefix.clone())?;
        let delimiter = query.delimiter.clone().map(transfer::text).transpose()?;
        let after =
            String::from_utf8_lossy(query.after.as_deref().unwrap_or_default()).into_owned();
        if after > prefix && !after.starts_with(&prefix) {
            return self.engine.list_local(&query, self.has_versions).await;
        }
        let mut list = ListRequest {
            versions: self.has_versions && self.source.is_versioned,
            prefix: &prefix,
            delimiter: delimiter.as_deref(),
            limit: (query.limit + 1).clamp(20, PAGE_LEN),
            ..self.source.list_all_request()
        };
        // MinIO refuses a marker outside the prefix.
        let mut from = Marker {
            key: if after < prefix { String::new() } else { after },
            token: None,
        };
        let mut entries = match query.after_version.take().filter(|_| !from.key.is_empty()) {
            Some(id) => self.older_versions(&from.key, &id.0).await?,
            None => Vec::new(),
        };
        loop {
            let mut page = self.source_page(list, &from).await?;
            let is_new = |name: &str| query.after.as_deref() < Some(name.as_bytes());
            page.keys.retain(|key, _| is_new(key));
            page.prefixes.retain(|it| is_new(it));
            let next = page.next.clone();
            let (merged_entries, end) = self.merge(&query, page).await?;
            entries.extend(merged_entries);
            match (next, end) {
                (Some(next), Some(end)) if entries.len() < query.limit && end.is_source_page => {
                    (from, query.after, list.limit) = (next, Some(end.name), PAGE_LEN);
                }
                (_, Some(end)) if entries.is_empty() => query.after = Some(end.name),
                (_, end) => {
                    let truncated = end.is_some() || entries.len() > query.limit;
                    entries.truncate(query.limit);
                    return Ok(ListPage {
                        entries,
                        truncated,
                        rows_visited: 0,
                    });
                }
            }
        }
    }

    /// Reads a page of the source. The pages of an unsorted listing can't be merged one by one, so
    /// it is read to its end. That is unnecessary once the bucket is copied, because the keys that
    /// a merge would miss are then here.
    async fn source_page(&self, list: ListRequest<'_>, from: &Marker) -> Result<Page> {
        if !self.source.is_unsorted || self.source.was_copied {
            return self.source.list(list, from).await;
        }
        let (mut all, mut from) = (Page::default(), Marker::default());
        for _ in 0..MAX_UNSORTED_PAGES {
            let page = self
                .source
                .list(
                    ListRequest {
                        limit: PAGE_LEN,
                        ..list
                    },
                    &from,
                )
                .await?;
            all.keys.extend(page.keys);
            all.prefixes.extend(page.prefixes);
            let Some(next) = page.next else {
                return Ok(all);
            };
            from = next;
        }
        Err(provoked("This bucket's source does not sort its listings. Until it is copied, list at most 10,000 entries: use a prefix.").into())
    }

    /// Merges a page of the source with a local page. Returns the entries up to the end of the page
    /// that ends first. Also returns that end, unless neither page is truncated.
    async fn merge(
        &self,
        query: &ListQuery,
        page: Page,
    ) -> Result<(Vec<ListEntry>, Option<PageEnd>)> {
        let last = page
            .keys
            .keys()
            .chain(&page.prefixes)
            .max()
            .map(|it| it.as_bytes().to_vec());
        let source_end = page.next.as_ref().map(|_| PageEnd {
            name: last.or(query.after.clone()).unwrap_or_default(),
            is_source_page: true,
        });
        if self.source.cache.is_some() {
            return Ok((self.source_entries(page), source_end));
        }
        let keys: Vec<&str> = page.keys.keys().map(String::as_str).collect();
        let prefixes: Vec<&str> = page.prefixes.iter().map(String::as_str).collect();
        let locally_known = self
            .engine
            .metadata
            .locally_known_names(query.bucket, &keys, &prefixes)
            .await?;
        let mut merged = if self.has_versions {
            self.all_versions(&page).await?
        } else {
            let untouched = page
                .keys
                .iter()
                .filter(|(key, _)| !locally_known.contains(key.as_bytes()));
            untouched
                .map(|(key, listed)| {
                    (
                        key.clone().into(),
                        entries(self.source.versions(key, listed.clone())),
                    )
                })
                .collect()
        };

        let local_page = self.engine.list_local(query, self.has_versions).await?;
        let local_end = local_page
            .entries
            .last()
            .filter(|_| local_page.truncated)
            .map(|it| PageEnd {
                name: name_of(it).to_vec(),
                is_source_page: false,
            });
        let end = source_end.into_iter().chain(local_end).min();
        let is_on_page = |name: &[u8]| end.as_ref().is_none_or(|end| name <= &end.name[..]);
        for group in local_page.entries.chunk_by(|a, b| name_of(a) == name_of(b)) {
            merged
                .entry(name_of(&group[0]).to_vec())
                .or_insert_with(|| group.to_vec());
        }
        merged.retain(|name, _| is_on_page(name));
        if !self.source.facts.is_switched {
            self.apply_source_changes(&page, &mut merged, is_on_page)
                .await?;
            self.hide_deleted_folders(&page, &mut merged).await?;
        }
        for prefix in page.prefixes.into_iter().map(String::into_bytes) {
            if is_on_page(&prefix)
                && !merged.contains_key(&prefix)
                && (!locally_known.contains(&prefix) || self.has_visible_key(&prefix).await?)
            {
                merged.insert(prefix.clone(), vec![ListEntry::CommonPrefix(prefix)]);
            }
        }
        Ok((merged.into_values().flatten().collect(), end))
    }

    /// Returns the keys and common prefixes of a page of the source, in order.
    fn source_entries(&self, page: Page) -> Vec<ListEntry> {
        let prefixes = page.prefixes.into_iter().map(String::into_bytes);
        let mut all = Vec::from_iter(prefixes.map(ListEntry::CommonPrefix));
        for (key, listed) in page.keys {
            all.extend(entries(self.source.versions(&key, listed)));
        }
        all.sort_by(|a, b| name_of(a).cmp(name_of(b)));
        all
    }

    /// Applies the source's overwrites and deletes to the copies in `merged`, so that the listing
    /// shows the same state as a read of each key.
    async fn apply_source_changes(
        &self,
        page: &Page,
        merged: &mut Entries,
        is_on_page: impl Fn(&[u8]) -> bool,
    ) -> Result<()> {
        let (engine, source) = (self.engine, &self.source);
        let has_copy = |it: &ListEntry| matches!(it, ListEntry::Version(own) if own.is_imported());
        let is_outdated = |listed: &[Listed], own: Option<&ListEntry>| match own {
            Some(ListEntry::Version(own)) => {
                own.is_imported() && listed.iter().any(|it| it.etag != own.etag)
            }
            _ => source.is_versioned,
        };
        let changed = page.keys.iter().filter(|(key, listed)| {
            let own = merged.get(key.as_bytes()).and_then(|it| it.first());
            !self.has_versions && is_on_page(key.as_bytes()) && is_outdated(listed, own)
        });
        let unlisted = merged
            .iter()
            .filter(|(_, entries)| entries.iter().any(has_copy))
            .filter_map(|(key, _)| str::from_utf8(key).ok())
            .filter(|key| !page.keys.contains_key(*key));
        let keys: Vec<_> = changed.map(|it| it.0.as_str()).chain(unlisted).collect();
        if keys.is_empty() {
            return Ok(());
        }
        let (mut known, mut needs_lookup) = (BTreeMap::new(), Vec::new());
        for (key, state) in engine.metadata.import_states(source.bucket, &keys).await? {
            let follows_source =
                self.has_versions || state.versions.first().is_some_and(Version::is_imported);
            if state.is_detached() || !follows_source {
                continue;
            }
            let key = transfer::text(key)?;
            let may_be_unlisted =
                source.is_unsorted || source.facts.hides_keys && key.contains('/');
            let listed = page.keys.get(&key).cloned();
            if source.is_versioned || listed.is_none() && may_be_unlisted {
                needs_lookup.push((key, state));
            } else {
                let theirs = source.versions(&key, listed.unwrap_or_default());
                known.insert(key, (theirs, state));
            }
        }
        known.append(&mut engine.look_up_keys(source, needs_lookup).await?);
        engine.hide_deleted(source, &mut known).await?;
        for (key, (theirs, state)) in known {
            let mut versions = self.merged_versions(state, theirs);
            versions.retain(|it| self.has_versions || it.is_current && !it.is_delete_marker);
            merged.insert(key.into(), entries(versions));
        }
        Ok(())
    }

    /// Removes the common prefixes that only this store has, if all objects below them are hidden.
    async fn hide_deleted_folders(&self, page: &Page, merged: &mut Entries) -> Result<()> {
        let listed: std::collections::HashSet<_> =
            page.prefixes.iter().map(String::as_bytes).collect();
        for (name, entries) in merged {
            if matches!(entries[..], [ListEntry::CommonPrefix(_)])
                && !listed.contains(&name[..])
                && !self.begins_with_local_write(name).await?
                && !self.has_visible_key(name).await?
            {
                entries.clear();
            }
        }
        Ok(())
    }

    /// Returns whether the first key below `prefix` was written by a client here. If so, the source
    /// need not be listed for this folder.
    async fn begins_with_local_write(&self, prefix: &[u8]) -> Result<bool> {
        let query = self.prefix_query(prefix, 1);
        let own = self.engine.list_local(&query, self.has_versions).await?;
        Ok(matches!(&own.entries[..], [ListEntry::Version(it)] if !it.is_imported()))
    }

    /// Merges a key's local versions with the source's, in the order that they will have once all
    /// are imported.
    fn merged_versions(&self, mut state: KeyState, mut at_source: Vec<Version>) -> Vec<Version> {
        let mut versions = std::mem::take(&mut state.versions);
        let follows_source = !self.source.facts.is_switched;
        let is_overridden = |it: &Version| state.is_overridden(&it.version_id.0);
        if let Some(null) = at_source
            .iter()
            .find(|it| follows_source && it.version_id.is_null() && !is_overridden(it))
        {
            versions.retain(|it| {
                !(it.is_imported()
                    && it.version_id.is_null()
                    && it.etag != null.etag
                    && it.last_modified_ms <= null.last_modified_ms)
            });
        }
        let local_ids: std::collections::HashSet<_> =
            versions.iter().map(|it| &it.version_id).collect();
        // A copy that a client has retagged stays in `at_source`, because it marks where the
        // source's newer versions end. Dates alone can't show that: the copy's date may lack the
        // milliseconds.
        let copies: std::collections::HashSet<_> = versions
            .iter()
            .filter(|it| it.is_imported())
            .map(|it| &it.version_id)
            .collect();
        at_source.retain(|it| !is_overridden(it) || copies.contains(&it.version_id));
        let first_copy = versions.iter().take_while(|it| !it.is_imported()).count();
        let copied_ms = versions.get(first_copy).map(|it| it.last_modified_ms);
        let newer_count = at_source
            .iter()
            .take_while(|it| {
                follows_source
                    && !local_ids.contains(&it.version_id)
                    && Some(it.last_modified_ms) >= copied_ms
            })
            .count();
        at_source.retain(|it| !local_ids.contains(&it.version_id));
        versions.splice(first_copy..first_copy, at_source.drain(..newer_count));
        versions.extend(at_source);
        for (index, version) in versions.iter_mut().enumerate() {
            version.is_current = index == 0;
        }
        versions
    }

    /// Returns whether any key under `prefix` is visible, on either side.
    async fn has_visible_key(&self, prefix: &[u8]) -> Result<bool> {
        let page = self.page(self.prefix_query(prefix, PROBE_PAGE_LEN)).await?;
        Ok(!page.entries.is_empty())
    }

    fn prefix_query(&self, prefix: &[u8], limit: usize) -> ListQuery {
        ListQuery {
            bucket: self.source.bucket,
            prefix: prefix.to_vec(),
            delimiter: None,
            after: None,
            after_version: None,
            limit,
        }
    }

    /// The versions on both sides of each key on the page.
    async fn all_versions(&self, page: &Page) -> Result<Entries> {
        let mut listed: Vec<_> = page
            .keys
            .iter()
            .map(|(key, it)| (key.as_str(), self.source.versions(key, it.clone())))
            .collect();
        if let Some((key, versions)) = listed
            .last_mut()
            .filter(|_| page.next.is_some() && self.source.is_versioned)
        {
            *versions = self.source.versions_of(key).await?;
        }
        let keys: Vec<_> = listed.iter().map(|it| it.0).collect();
        let mut states = self
            .engine
            .metadata
            .import_states(self.source.bucket, &keys)
            .await?;
        let with_state = |(key, theirs): (&str, _)| {
            let state = states.remove(key.as_bytes()).unwrap_or_default();
            (key.to_owned(), (theirs, state))
        };
        let mut keys = listed.into_iter().map(with_state).collect();
        self.engine.hide_deleted(&self.source, &mut keys).await?;
        let merged = keys.into_iter().map(|(key, (theirs, state))| {
            (key.into(), entries(self.merged_versions(state, theirs)))
        });
        Ok(merged.collect())
    }

    /// Returns the key's versions that are older than `id`. If that version is gone, returns all
    /// versions, as any bucket does.
    async fn older_versions(&self, key: &str, id: &str) -> Result<Vec<ListEntry>> {
        let (engine, source) = (self.engine, &self.source);
        let state = engine.key_state(source.bucket, key).await?;
        let mut keys = engine
            .look_up_keys(source, vec![(key.to_owned(), state)])
            .await?;
        engine.hide_deleted(source, &mut keys).await?;
        let (listed, state) = keys.remove(key).unwrap_or_default();
        let mut versions = self.merged_versions(state, listed);
        let first = versions
            .iter()
            .position(|it| it.version_id.0 == id)
            .map_or(0, |at| at + 1);
        Ok(entries(versions.split_off(first)))
    }
}

/// The last name of a page that is truncated.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PageEnd {
    name: Vec<u8>,
    is_source_page: bool,
}

fn entries(versions: Vec<Version>) -> Vec<ListEntry> {
    versions.into_iter().map(ListEntry::Version).collect()
}

fn name_of(entry: &ListEntry) -> &[u8] {
    match entry {
        ListEntry::Version(version) => &version.key,
        ListEntry::CommonPrefix(prefix) => prefix,
    }
}
