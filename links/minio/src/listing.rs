//! Lists a bucket in the order of its keys, by a walk over the folders in which MinIO stores them.
//!
//! The folder `a` can hold both the key `a` and keys that begin with `a/`. Other names sort between
//! those, as in `a`, `a-b`, `a/b`, `a0`. So the walk can't enter a folder right after it has listed
//! the folder's own key. The folder stays *pending* until the walk reaches the position of `a/`.
//! Unlike MinIO, this lists `a/b` even if there is an object `a`.

use std::ops::ControlFlow::{self, Break, Continue};

use crate::drives::Set;
use crate::object::Summary;
use crate::votes::{self, folder_of};
use crate::{Error, Result, Volume, bucket};

/// The parameters of a listing.
#[derive(Debug, Clone, Copy)]
pub struct ListQuery<'a> {
    /// The bucket.
    pub bucket: &'a str,
    /// Only keys that begin with this.
    pub prefix: &'a str,
    /// Groups keys into common prefixes.
    pub delimiter: Option<&'a str>,
    /// Only keys and common prefixes that sort after this.
    pub after: &'a str,
    /// Whether to include noncurrent versions and delete markers.
    pub has_versions: bool,
    /// The page ends after the key that brings it to this many entries. A key's versions are never
    /// split over pages.
    pub limit: usize,
}

/// A key and its versions, the newest first.
pub type ListedKey = (String, Vec<Summary>);

/// A page of a listing.
#[derive(Debug, Default)]
pub struct Page {
    /// The keys in order. A key whose metadata can't be read has one empty version `null`, so that
    /// it does not look deleted.
    pub keys: Vec<ListedKey>,
    /// The common prefixes.
    pub prefixes: Vec<String>,
    /// The `after` of the next page.
    pub next: Option<String>,
}

struct Walk<'a> {
    volume: &'a Volume,
    sets: Vec<Set>,
    stamp: String,
    query: ListQuery<'a>,
    /// The walk skips all keys up to and including this one.
    cursor: String,
    entries: usize,
    page: Page,
}

impl Summary {
    /// Returns a placeholder for the versions of a key whose metadata can't be read.
    fn unreadable() -> Self {
        Self {
            version_id: "null".to_owned(),
            ..Self::default()
        }
    }
}

impl Volume {
    /// One page of a listing.
    pub fn list(&self, query: ListQuery<'_>) -> Result<Page> {
        bucket::check_exists(&self.mounted_sets()?, query.bucket)?;
        self.list_unchecked(query)
    }

    /// Whether a bucket has a version or a delete marker.
    pub fn has_keys(&self, bucket: &str) -> Result<bool> {
        let first = self.list(ListQuery {
            bucket,
            prefix: "",
            delimiter: None,
            after: "",
            has_versions: true,
            limit: 1,
        })?;
        Ok(!first.keys.is_empty())
    }

    /// A key's entries in a listing of versions, without reading its parent folder.
    pub fn summaries(&self, bucket: &str, key: &str) -> Result<Vec<Summary>> {
        match self.versions(bucket, key) {
            Err(Error::Object(_)) => Ok(vec![Summary::unreadable()]),
            versions => Ok(versions?.into_iter().map(|it| it.summary).collect()),
        }
    }

    /// Lists without checking that the bucket exists, so it also works for MinIO's own folder.
    pub(crate) fn list_unchecked(&self, query: ListQuery<'_>) -> Result<Page> {
        let mut walk = Walk {
            volume: self,
            sets: self.mounted_sets()?,
            stamp: self.activity().stamp,
            query,
            cursor: query.after.to_owned(),
            entries: 0,
            page: Page::default(),
        };
        if let Some(group) = walk
            .common_prefix(query.after)
            .filter(|_| query.after.starts_with(query.prefix))
        {
            walk.cursor = upper_bound(group);
        }
        let folder = &query.prefix[..query.prefix.rfind('/').map_or(0, |at| at + 1)];
        if (folder.is_empty() || folder_of(folder).is_some()) && walk.folder(folder)?.is_break() {
            let last_key = walk.page.keys.last().map(|it| &it.0);
            walk.page.next = last_key.max(walk.page.prefixes.last()).cloned();
        }
        Ok(walk.page)
    }
}

/// Returns a string that sorts after every key with this prefix that a file system can store.
fn upper_bound(prefix: &str) -> String {
    format!("{prefix}{}", char::MAX.to_string().repeat(64))
}

impl Walk<'_> {
    fn common_prefix<'k>(&self, key: &'k str) -> Option<&'k str> {
        let delimiter = self.query.delimiter.filter(|it| !it.is_empty())?;
        let start = self.query.prefix.len();
        let at = key.get(start..)?.find(delimiter)?;
        Some(&key[..start + at + delimiter.len()])
    }

    fn has_passed(&self, folder: &str) -> bool {
        match self.cursor.strip_prefix(folder) {
            Some(rest) => *rest >= *upper_bound(""),
            None => *self.cursor > *folder,
        }
    }

    /// Visits the keys that begin with `folder`, which is empty or ends with a slash.
    fn folder(&mut self, folder: &str) -> Result<ControlFlow<()>> {
        if self.has_passed(folder) {
            return Ok(Continue(()));
        }
        if !folder.is_empty() && self.key(folder)?.is_break() {
            return Ok(Break(()));
        }
        let first_name = |bound: &str| {
            let rest = bound.strip_prefix(folder).unwrap_or_default();
            rest.split('/').next().unwrap_or_default().to_owned()
        };
        let (name_prefix, cursor_name) = (first_name(self.query.prefix), first_name(&self.cursor));
        let mut first = cursor_name.max(name_prefix.clone());
        // When the walk resumes at `a-b`, the content of the folder `a` is still pending.
        let is_pending =
            |at: &usize| *at >= name_prefix.len().max(1) && first.as_bytes()[*at] < b'/';
        let pending = (0..first.len())
            .filter(is_pending)
            .map(|at| format!("{folder}{}/", &first[..at]));
        let mut pending: Vec<_> = pending
            .filter(|it| it.starts_with(self.query.prefix))
            .collect();
        let path = format!("{}/{folder}", self.query.bucket);
        'windows: while !self.has_passed(folder) {
            let window = self
                .volume
                .names
                .window(&self.sets, &path, &first, &self.stamp)?;
            for name in window.names_from(&first) {
                if !name.starts_with(&name_prefix) || self.has_passed(folder) {
                    break 'windows;
                }
                let key = format!("{folder}{name}");
                if self.visit_pending(&mut pending, Some(&key))?.is_break()
                    || self.key(&key)?.is_break()
                {
                    return Ok(Break(()));
                }
                pending.push(key + "/");
            }
            match &window.end {
                Some(end) => first.clone_from(end),
                None => break,
            }
        }
        self.visit_pending(&mut pending, None)
    }

    /// Visits the pending folders that sort before `key`, or all of them for `None`. `pending` is a
    /// stack, whose last entry sorts first.
    fn visit_pending(
        &mut self,
        pending: &mut Vec<String>,
        key: Option<&str>,
    ) -> Result<ControlFlow<()>> {
        while let Some(folder) = pending.pop_if(|it| key.is_none_or(|key| it.as_str() < key)) {
            if folder_of(&folder).is_some() && self.folder(&folder)?.is_break() {
                return Ok(Break(()));
            }
        }
        Ok(Continue(()))
    }

    /// Adds the key's versions, or its common prefix, to the page. Returns `Break` if there is
    /// something to add and the page is full.
    fn key(&mut self, key: &str) -> Result<ControlFlow<()>> {
        if *key <= *self.cursor || !key.starts_with(self.query.prefix) {
            return Ok(Continue(()));
        }
        let path = (self.query.bucket, key);
        let mut versions = match votes::decide(&self.sets, path.0, key) {
            Err(Error::Object(_)) => vec![Summary::unreadable()],
            decision => {
                let objects = self.volume.objects(decision?, path).into_iter();
                objects.map(|it| it.summary).collect()
            }
        };
        if !self.query.has_versions {
            versions.truncate(1);
            versions.retain(|it| !it.is_marker);
        }
        if versions.is_empty() {
            return Ok(Continue(()));
        }
        if self.entries >= self.query.limit.max(1) {
            return Ok(Break(()));
        }
        match self.common_prefix(key) {
            Some(prefix) => {
                (self.entries, self.cursor) = (self.entries + 1, upper_bound(prefix));
                self.page.prefixes.push(prefix.to_owned());
            }
            None => {
                self.entries += versions.len();
                self.page.keys.push((key.to_owned(), versions));
            }
        }
        Ok(Continue(()))
    }
}
