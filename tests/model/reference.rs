//! The reference model: the state that S3 would hold, as in-memory maps. It is simple enough to
//! read as the specification. Values that the server generates (version ids, upload ids) are taken
//! from its responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::outcome::{Certainty, Span};
use crate::features::groups::Group;
use crate::features::imports::Import;
use crate::features::links::Link;
use crate::plan::Feature;
use crate::s3::retention::{DefaultRetention, Lock};

/// Whether a bucket keeps old versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Versioning {
    #[default]
    Unversioned,
    Enabled,
    Suspended,
}

/// A checksum that came with an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Checksum {
    pub(crate) algorithm: String,
    pub(crate) value: String,
    /// `FULL_OBJECT` or `COMPOSITE`.
    pub(crate) kind: &'static str,
}

/// One version of one key.
#[derive(Debug, Clone)]
pub(crate) struct Version {
    pub(crate) id: String,
    pub(crate) is_marker: bool,
    pub(crate) body: Arc<Vec<u8>>,
    pub(crate) etag: String,
    /// The part sizes by part number, for a multipart object.
    pub(crate) parts: Option<BTreeMap<u32, u64>>,
    /// The stored headers, which reads must return unchanged.
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) checksum: Option<Checksum>,
    pub(crate) tags: BTreeMap<String, String>,
    /// The index of the SSE-C key that it needs.
    pub(crate) customer_key: Option<usize>,
    pub(crate) lock: Lock,
    /// The time span of the request that wrote it.
    pub(crate) written: Span,
    pub(crate) is_imported: bool,
    /// The Last-Modified value when first seen. It must not change.
    pub(crate) last_modified: Option<String>,
}

impl Version {
    /// A delete marker.
    pub(crate) fn marker(id: &str) -> Self {
        Self {
            id: id.to_owned(),
            is_marker: true,
            body: Arc::default(),
            etag: String::new(),
            parts: None,
            headers: BTreeMap::new(),
            checksum: None,
            tags: BTreeMap::new(),
            customer_key: None,
            lock: Lock::default(),
            written: Span::default(),
            is_imported: false,
            last_modified: None,
        }
    }
}

/// One uploaded part.
#[derive(Debug, Clone)]
pub(crate) struct Part {
    pub(crate) body: Arc<Vec<u8>>,
    pub(crate) etag: String,
    pub(crate) checksum: Option<String>,
}

/// The state of a multipart upload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum UploadState {
    Open,
    Aborted,
    /// Completed with these parts and this resulting ETag.
    Completed(Vec<(u32, String)>, String),
}

/// A multipart upload.
#[derive(Debug, Clone)]
pub(crate) struct Upload {
    pub(crate) key: String,
    /// The time span of the request that created it.
    pub(crate) begun: Span,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) customer_key: Option<usize>,
    /// The lock that the completed object will have.
    pub(crate) lock: Lock,
    /// The checksum algorithm that all parts carry.
    pub(crate) algorithm: Option<String>,
    pub(crate) parts: BTreeMap<u32, Part>,
    pub(crate) state: UploadState,
}

/// The settings of a bucket that has object lock enabled.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ObjectLock {
    pub(crate) default: Option<DefaultRetention>,
}

/// The most that a bucket may hold.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Quota {
    pub(crate) bytes: Option<u64>,
    pub(crate) objects: Option<u64>,
}

/// A number of objects and of bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
}

impl Amount {
    fn of(version: Option<&Version>) -> Self {
        match version {
            Some(version) if !version.is_marker => Self {
                objects: 1,
                bytes: version.body.len() as u64,
            },
            _ => Self::default(),
        }
    }
}

/// A bucket.
#[derive(Debug, Clone, Default)]
pub(crate) struct Bucket {
    pub(crate) versioning: Versioning,
    pub(crate) object_lock: Option<ObjectLock>,
    pub(crate) quota: Quota,
    /// The configurations that were put, by sub-resource. `None` means deleted.
    pub(crate) configurations: BTreeMap<&'static str, Option<&'static str>>,
    /// The versions of each key, oldest first. The lists are never empty.
    pub(crate) keys: BTreeMap<String, Vec<Version>>,
    pub(crate) uploads: BTreeMap<String, Upload>,
    /// The keys that have ever had a delete.
    pub(crate) deleted: BTreeSet<String>,
    /// Keys that a link may report: a version had SSE-C, was deleted while current, or got a weaker retention.
    pub(crate) may_differ: BTreeSet<String>,
    pub(crate) ids: BTreeSet<String>,
    pub(crate) snapshot_of: Option<String>,
    pub(crate) fork_of: Option<String>,
    pub(crate) group: Option<Group>,
    pub(crate) import: Option<Import>,
    pub(crate) link: Option<Link>,
    /// Whether clients must avoid the bucket because its lifecycle rules are running.
    pub(crate) is_busy: bool,
    /// The features that were used on it.
    pub(crate) features: BTreeSet<Feature>,
}

impl Bucket {
    pub(crate) const fn is_snapshot(&self) -> bool {
        self.snapshot_of.is_some()
    }

    pub(crate) const fn is_fork(&self) -> bool {
        self.fork_of.is_some()
    }

    pub(crate) fn is_importing(&self) -> bool {
        self.import.as_ref().is_some_and(|it| !it.is_finished)
    }

    pub(crate) fn has_mirror(&self) -> bool {
        self.import.as_ref().is_some_and(|it| it.has_mirror)
    }

    pub(crate) const fn is_writable(&self) -> bool {
        !self.is_snapshot() && !self.is_busy
    }

    /// Whether it is writable, and has no base or source.
    pub(crate) const fn is_ordinary(&self) -> bool {
        self.is_writable() && !self.is_fork() && self.import.is_none()
    }

    pub(crate) fn has_quota(&self) -> bool {
        self.quota.bytes.or(self.quota.objects).is_some()
    }

    /// The bytes in its open group, of one key or of all.
    pub(crate) fn staged_bytes(&self, key: Option<&str>) -> u64 {
        self.group.as_ref().map_or(0, |it| it.bytes(key))
    }

    pub(crate) fn encryption(&self) -> &'static str {
        let document = self.configurations.get("encryption").copied();
        document.flatten().unwrap_or_default()
    }

    /// Returns whether the bucket has default encryption.
    pub(crate) fn encrypts(&self) -> bool {
        self.encryption().contains("SSEAlgorithm")
    }

    /// Returns whether the bucket blocks writes with SSE-C.
    pub(crate) fn refuses_customer_keys(&self) -> bool {
        self.encryption().contains("SSE-C")
    }

    /// Returns the usage that counts against the quota: versions other than delete markers, and the
    /// parts of open uploads.
    pub(crate) fn stored(&self) -> Amount {
        let versions = self.keys.values().flatten();
        let open = self.uploads.values();
        let open = open.filter(|upload| upload.state == UploadState::Open);
        let parts = open.flat_map(|upload| upload.parts.values());
        let mut stored = Amount {
            objects: 0,
            bytes: parts.map(|part| part.body.len() as u64).sum::<u64>() + self.staged_bytes(None),
        };
        for version in versions.map(|version| Amount::of(Some(version))) {
            stored.objects += version.objects;
            stored.bytes += version.bytes;
        }
        stored
    }

    /// The open uploads, by key and id.
    pub(crate) fn open_uploads(&self) -> Vec<(String, String)> {
        let open = self.uploads.iter();
        let mut open: Vec<(String, String)> = open
            .filter(|(_, upload)| upload.state == UploadState::Open)
            .map(|(id, upload)| (upload.key.clone(), id.clone()))
            .collect();
        open.sort();
        open
    }

    /// Returns whether writing `bytes` to `key` would exceed the quota.
    pub(crate) fn is_full_for(&self, key: &str, bytes: u64) -> bool {
        let replaced = Amount::of(match self.versioning {
            Versioning::Enabled => None,
            Versioning::Unversioned | Versioning::Suspended => self.version(key, "null"),
        });
        self.exceeds(replaced, Amount { objects: 1, bytes })
    }

    /// Returns whether a part of `bytes` that replaces one of `replaced` bytes would exceed the
    /// quota.
    pub(crate) fn is_full_for_part(&self, replaced: u64, bytes: u64) -> bool {
        let amount = |bytes| Amount { objects: 0, bytes };
        self.exceeds(amount(replaced), amount(bytes))
    }

    fn exceeds(&self, less: Amount, more: Amount) -> bool {
        let stored = self.stored();
        let over = |stored: u64, less: u64, more: u64, limit: Option<u64>| {
            more > less && limit.is_some_and(|limit| stored - less + more > limit)
        };
        over(stored.bytes, less.bytes, more.bytes, self.quota.bytes)
            || over(
                stored.objects,
                less.objects,
                more.objects,
                self.quota.objects,
            )
    }

    /// The newest version of `key` unless it is a marker.
    pub(crate) fn current(&self, key: &str) -> Option<&Version> {
        self.newest(key).filter(|version| !version.is_marker)
    }

    /// The newest version of `key`.
    pub(crate) fn newest(&self, key: &str) -> Option<&Version> {
        self.keys.get(key).and_then(|versions| versions.last())
    }

    /// The version `id` of `key`.
    pub(crate) fn version(&self, key: &str, id: &str) -> Option<&Version> {
        self.keys
            .get(key)
            .and_then(|versions| versions.iter().find(|version| version.id == id))
    }

    /// The version `id` of `key`, mutably.
    pub(crate) fn version_mut(&mut self, key: &str, id: &str) -> Option<&mut Version> {
        self.keys
            .get_mut(key)
            .and_then(|versions| versions.iter_mut().find(|version| version.id == id))
    }

    /// All current objects in order.
    pub(crate) fn visible(&self) -> impl Iterator<Item = (&String, &Version)> {
        self.keys
            .keys()
            .filter_map(|key| self.current(key).map(|version| (key, version)))
    }

    /// Whether the key was written or deleted since the upload began.
    pub(crate) fn changed_since(&self, upload: &Upload) -> Certainty {
        match self.current(&upload.key) {
            Some(object) if object.written.sent_ms > upload.begun.answered_ms => Certainty::Yes,
            Some(object) if object.written.answered_ms < upload.begun.sent_ms => Certainty::No,
            None if !self.deleted.contains(&upload.key) => Certainty::No,
            _ => Certainty::Unclear,
        }
    }

    /// Publishes `version` under `key`. `answered` is the version id in the server's response.
    pub(crate) fn publish(&mut self, key: &str, mut version: Version, answered: Option<&str>) {
        if version.customer_key.is_some() {
            self.may_differ.insert(key.to_owned());
        }
        version.id = match self.versioning {
            Versioning::Suspended => {
                assert_eq!(answered, None, "a null version is not named");
                "null".to_owned()
            }
            Versioning::Unversioned | Versioning::Enabled => self.new_id(answered),
        };
        let versions = self.keys.entry(key.to_owned()).or_default();
        versions.retain(|old| old.id != version.id);
        versions.push(version);
    }

    /// Deletes `key` according to the bucket's versioning state.
    pub(crate) fn delete(&mut self, key: &str, answered: Option<&str>) {
        self.deleted.insert(key.to_owned());
        let id = self.new_id(answered);
        let versions = self.keys.entry(key.to_owned()).or_default();
        versions.retain(|old| old.id != id);
        if self.versioning != Versioning::Unversioned {
            versions.push(Version::marker(&id));
        }
        self.drop_empty(key);
    }

    /// Permanently deletes one version. Returns whether it was a delete marker, or `None` if it did
    /// not exist.
    pub(crate) fn delete_version(&mut self, key: &str, id: &str) -> Option<bool> {
        self.deleted.insert(key.to_owned());
        if self.newest(key).is_some_and(|it| it.id == id) {
            self.may_differ.insert(key.to_owned());
        }
        let was = self.version(key, id)?.is_marker;
        let versions = self.keys.entry(key.to_owned()).or_default();
        versions.retain(|version| version.id != id);
        self.drop_empty(key);
        Some(was)
    }

    /// Replaces placeholder ids of delete markers, which begin with `unknown`, with the real ids
    /// from a version listing.
    pub(crate) fn name_markers(&mut self, listed: &[VersionEntry], unknown: &str) {
        for (key, versions) in &mut self.keys {
            for marker in versions.iter_mut().filter(|it| it.id.starts_with(unknown)) {
                let shown = listed.iter().find(|it| it.is_latest && it.key == *key);
                marker.id.clone_from(&shown.expect("it is listed").id);
                assert!(self.ids.insert(marker.id.clone()), "{} is new", marker.id);
            }
        }
    }

    fn drop_empty(&mut self, key: &str) {
        if self.keys.get(key).is_some_and(Vec::is_empty) {
            self.keys.remove(key);
        }
    }

    /// Checks that the server's version id fits the bucket's versioning state, and returns it.
    fn new_id(&mut self, answered: Option<&str>) -> String {
        match self.versioning {
            Versioning::Unversioned => assert_eq!(answered, None, "no version id"),
            Versioning::Suspended => assert_eq!(answered, Some("null"), "the null version"),
            Versioning::Enabled => {
                let id = answered.expect("a version id is answered");
                assert_ne!(id, "null", "an id of its own");
                assert!(self.ids.insert(id.to_owned()), "{id} is new");
                return id.to_owned();
            }
        }
        "null".to_owned()
    }
}

/// One entry of a listing of current objects.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Entry {
    Key {
        key: String,
        size: u64,
        etag: String,
    },
    CommonPrefix(String),
}

impl Bucket {
    /// Returns the expected entries of a listing, across all pages.
    pub(crate) fn listing(&self, prefix: &str, delimiter: &str, after: &str) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (key, version) in self.visible() {
            if !key.starts_with(prefix) || key.as_str() <= after {
                continue;
            }
            match common_prefix(key, prefix, delimiter) {
                Some(common) if common.as_str() <= after => {}
                Some(common) => {
                    let entry = Entry::CommonPrefix(common);
                    if entries.last() != Some(&entry) {
                        entries.push(entry);
                    }
                }
                None => entries.push(Entry::Key {
                    key: key.clone(),
                    size: version.body.len() as u64,
                    etag: version.etag.clone(),
                }),
            }
        }
        entries
    }

    /// Returns the expected entries of a version listing, newest first within each key. A common
    /// prefix is an entry without a version id.
    pub(crate) fn version_listing(&self, prefix: &str, delimiter: &str) -> Vec<VersionEntry> {
        let mut entries: Vec<VersionEntry> = Vec::new();
        for (key, versions) in &self.keys {
            if !key.starts_with(prefix) {
                continue;
            }
            if let Some(common) = common_prefix(key, prefix, delimiter) {
                let entry = VersionEntry::common_prefix(&common);
                if entries.last() != Some(&entry) {
                    entries.push(entry);
                }
                continue;
            }
            for (age, version) in versions.iter().rev().enumerate() {
                entries.push(VersionEntry {
                    key: key.clone(),
                    id: version.id.clone(),
                    is_marker: version.is_marker,
                    is_latest: age == 0,
                    size: version.body.len() as u64,
                    etag: version.etag.clone(),
                });
            }
        }
        entries
    }
}

/// One entry of a version listing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct VersionEntry {
    pub(crate) key: String,
    /// Empty for a common prefix.
    pub(crate) id: String,
    pub(crate) is_marker: bool,
    pub(crate) is_latest: bool,
    pub(crate) size: u64,
    pub(crate) etag: String,
}

impl VersionEntry {
    /// A common prefix.
    pub(crate) fn common_prefix(prefix: &str) -> Self {
        Self {
            key: prefix.to_owned(),
            id: String::new(),
            is_marker: false,
            is_latest: false,
            size: 0,
            etag: String::new(),
        }
    }
}

fn common_prefix(key: &str, prefix: &str, delimiter: &str) -> Option<String> {
    if delimiter.is_empty() {
        return None;
    }
    let rest = &key[prefix.len()..];
    let end = rest.find(delimiter)? + delimiter.len();
    Some(format!("{prefix}{}", &rest[..end]))
}
