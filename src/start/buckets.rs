//! `serve --bucket`: buckets that exist after every start.
//!
//! An existing bucket is left as it is. A deleted one is created again, empty, for as long as it is listed:
//! the same command line always gives an application the buckets that it needs.

use std::collections::BTreeMap;

use anyhow::bail;
use holdfast_admin_api::DEFAULT_POLICY;
use holdfast_metadata::command::CreateBucket;
use holdfast_metadata::identity::{BucketAccessChange, NewBucketAccess};
use holdfast_metadata::{Metadata, MetadataError};
use holdfast_s3::name::BucketName;

use super::Settings;

/// A bucket that `--bucket` or the configuration names, and that now exists.
pub(crate) struct ListedBucket {
    pub(super) name: String,
    pub(super) is_new: bool,
}

/// Validates and deduplicates the bucket names. If any `flags` are given, they replace the
/// configuration `file`'s list.
pub(crate) fn names(flags: &[String], file: &[String]) -> anyhow::Result<Vec<String>> {
    let listed = if flags.is_empty() { file } else { flags };
    let mut names: Vec<String> = Vec::new();
    for name in listed.iter().map(|name| name.trim()) {
        if name.is_empty() || names.iter().any(|earlier| earlier == name) {
            continue;
        }
        if BucketName::parse(name).is_err() {
            bail!(
                "`{name}` is not a valid bucket name: use 3 to 63 lower-case letters, digits, dots and \
                 hyphens, starting and ending with a letter or digit. IP addresses and the prefixes and \
                 suffixes that S3 reserves are not allowed"
            );
        }
        names.push(name.to_owned());
    }
    Ok(names)
}

/// Creates the missing buckets as S3's `CreateBucket` would for the root key. A failure is only logged: a store
/// that is full or short of drives must still start and serve reads.
pub(crate) async fn create_missing(metadata: &Metadata, settings: &Settings) -> Vec<ListedBucket> {
    let mut buckets = Vec::new();
    for name in &settings.buckets {
        match create_if_missing(metadata, name, settings).await {
            Ok(is_new) => buckets.push(ListedBucket {
                name: name.clone(),
                is_new,
            }),
            Err(error) => {
                tracing::error!("can't create bucket {name}; the next start tries again: {error}");
            }
        }
    }
    buckets
}

async fn create_if_missing(
    metadata: &Metadata,
    name: &str,
    settings: &Settings,
) -> Result<bool, MetadataError> {
    match metadata.bucket(name).await {
        Err(MetadataError::NoSuchBucket) => {}
        found => return found.map(|_| false),
    }
    let ownership = settings.s3.new_bucket_ownership;
    let private = NewBucketAccess::default();
    let access = NewBucketAccess {
        ownership,
        block: private
            .block
            .filter(|_| ownership == private.ownership && !settings.s3.minio_compat),
        ..private
    };
    let create = CreateBucket {
        name: name.to_owned(),
        policy: DEFAULT_POLICY.to_owned(),
        location: None,
        object_lock: false,
        settings: BTreeMap::new(),
        access,
    };
    let bucket = metadata.make_bucket(create).await?;
    if let Some(policy) = settings.bucket_policies.get(name) {
        let change = BucketAccessChange::Policy(Some(policy.clone()));
        if let Err(error) = metadata.change_bucket_access(bucket.id, change).await {
            tracing::error!(
                "bucket {name} stays private; publish it with `mc anonymous set`: {error}"
            );
        }
    }
    Ok(true)
}
