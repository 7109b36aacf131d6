//! Reads the buckets and their settings from the drive folders of a stopped MinIO (its *volume*). A
//! *set* is one of its erasure sets: the drives that share the shards of an object.

use std::collections::{BTreeMap, BTreeSet};

use rmpv::ValueRef;

use crate::drives::{Set, for_each_subfolder};
use crate::msgpack::{self, Fields};
use crate::{Error, Result, Volume, is_absent};

/// The subresource of each document, and its field in `.metadata.bin`.
const DOCUMENTS: [(&str, &str); 9] = [
    ("encryption", "EncryptionConfigXML"),
    ("lifecycle", "LifecycleConfigXML"),
    ("notification", "NotificationConfigXML"),
    ("object-lock", "ObjectLockConfigXML"),
    ("policy", "PolicyConfigJSON"),
    ("quota", "QuotaConfigJSON"),
    ("replication", "ReplicationConfigXML"),
    ("tagging", "TaggingConfigXML"),
    ("versioning", "VersioningConfigXML"),
];
const LOCK_ENABLED: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
const VERSIONING_ENABLED: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

/// A bucket's settings.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// Milliseconds since 1970; 0 if the bucket is only a folder.
    pub created_ms: u64,
    /// The bucket's configuration documents, by the name of their S3 subresource, such as
    /// `lifecycle`.
    pub documents: BTreeMap<&'static str, String>,
}

impl Bucket {
    pub(crate) fn parse(file: &[u8]) -> Option<Self> {
        let map = msgpack::read(&mut file.strip_prefix(&[1, 0, 1, 0])?)?;
        map.field("Name").bytes()?;
        let mut documents = BTreeMap::new();
        for (name, field) in DOCUMENTS {
            if let Some(bytes) = map.field(field).bytes().filter(|it| !it.is_empty()) {
                documents.insert(name, String::from_utf8(bytes.to_vec()).ok()?);
            }
        }
        if *map.field("LockEnabled") == ValueRef::Boolean(true) {
            documents
                .entry("object-lock")
                .or_insert_with(|| LOCK_ENABLED.to_owned());
        }
        if documents.contains_key("object-lock") {
            documents
                .entry("versioning")
                .or_insert_with(|| VERSIONING_ENABLED.to_owned());
        }
        let created_ms = match map.field("Created") {
            ValueRef::Ext(_, time) => time.split_first_chunk().map(|(seconds, rest)| {
                let seconds = i64::from_be_bytes(*seconds).clamp(0, u32::MAX.into());
                let nanos = rest.first_chunk().map_or(0, |it| u32::from_be_bytes(*it));
                seconds.cast_unsigned() * 1000 + u64::from(nanos / 1_000_000)
            }),
            _ => None,
        };
        Some(Self {
            created_ms: created_ms.unwrap_or(0),
            documents,
        })
    }

    /// Its hard quota, if it has one.
    pub fn quota_bytes(&self) -> Option<u64> {
        let quota: serde_json::Value = serde_json::from_str(self.documents.get("quota")?).ok()?;
        let sizes = ["size", "quota"].map(|it| quota[it].as_u64());
        sizes.into_iter().flatten().find(|it| *it > 0)
    }
}

/// Returns whether `name` is a valid bucket name. MinIO ignores folders with other names.
pub(crate) fn is_bucket_name(name: &str) -> bool {
    let is_alphanumeric = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    (3..=63).contains(&name.len())
        && name
            .chars()
            .all(|it| is_alphanumeric(it) || ".-".contains(it))
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
}

/// Fails unless the bucket exists. It exists if half the drives of some set have its folder. It
/// also counts as existing if a majority may have the folder, when missing and unreadable drives
/// are included.
pub(crate) fn check_exists(sets: &[Set], bucket: &str) -> Result<()> {
    let set_has_bucket = |set: &Set| {
        let (mut present, mut unknown) = (0, set.missing());
        for drive in &set.drives {
            match std::fs::metadata(drive.root.join(bucket)) {
                Ok(found) => present += usize::from(found.is_dir()),
                Err(error) => unknown += usize::from(!is_absent(&error) || drive.is_healing),
            }
        }
        present * 2 >= set.width || set.is_majority(present + unknown)
    };
    match is_bucket_name(bucket) && sets.iter().any(set_has_bucket) {
        true => Ok(()),
        false => Err(Error::NoSuchBucket(bucket.to_owned())),
    }
}

impl Volume {
    /// The names of its buckets, in order.
    pub fn buckets(&self) -> Result<Vec<String>> {
        let (sets, mut names) = (self.mounted_sets()?, BTreeSet::new());
        for drive in sets.iter().flat_map(|it| &it.drives) {
            for_each_subfolder(&drive.root, |name| names.extend([name.to_owned()]))
                .map_err(|error| Error::io("list", &drive.root, &error))?;
        }
        names.retain(|it| check_exists(&sets, it).is_ok());
        Ok(names.into_iter().collect())
    }

    /// A bucket's settings.
    pub fn bucket(&self, name: &str) -> Result<Bucket> {
        check_exists(&self.mounted_sets()?, name)?;
        Ok(self.recorded_bucket(name)?.unwrap_or_default())
    }

    /// A bucket's settings, even if its folder is gone. `None` if MinIO has recorded none.
    pub fn recorded_bucket(&self, name: &str) -> Result<Option<Bucket>> {
        let Some(file) = self.system_file(&format!("buckets/{name}/.metadata.bin"))? else {
            return Ok(None);
        };
        Bucket::parse(&file).map(Some).ok_or_else(|| {
            Error::Volume(format!(
                "MinIO's settings of bucket {name} have an unknown format"
            ))
        })
    }
}
