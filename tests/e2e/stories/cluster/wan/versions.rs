//! Object versions as S3 lists and reads them.

use std::collections::BTreeSet;
use std::thread;

use super::attempt;
use crate::support::client::{Call, Client};
use crate::support::digest::md5_hex;
use crate::support::http::Response;
use crate::support::xml::Element;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Version {
    pub(super) bucket: String,
    pub(super) key: String,
    pub(super) id: String,
}

impl Version {
    pub(super) fn new(bucket: &str, key: &str, id: &str) -> Self {
        Self {
            bucket: bucket.to_owned(),
            key: key.to_owned(),
            id: id.to_owned(),
        }
    }

    /// Returns the version that a write's response names.
    pub(super) fn written(bucket: &str, key: &str, answer: &Response) -> Self {
        Self::new(
            bucket,
            key,
            answer
                .header("x-amz-version-id")
                .expect("the bucket is versioned"),
        )
    }

    pub(super) fn call(&self, method: &str) -> Call {
        Call::object(method, &self.bucket, &self.key).query("versionId", &self.id)
    }
}

/// All versions of a bucket, without delete markers.
pub(super) fn list(client: &Client, bucket: &str) -> Result<BTreeSet<Version>, String> {
    let first = Call::new("GET", &format!("/{bucket}")).flag("versions");
    let (mut call, mut all) = (first.clone(), BTreeSet::new());
    loop {
        let page = Element::parse(&attempt(client, &call, &[200])?.body);
        all.extend(
            page.all("Version")
                .map(|it| Version::new(bucket, it.text_of("Key"), it.text_of("VersionId"))),
        );
        if page.text_of("IsTruncated") != "true" {
            return Ok(all);
        }
        call = first
            .clone()
            .query("key-marker", page.text_of("NextKeyMarker"));
        call = call.query("version-id-marker", page.text_of("NextVersionIdMarker"));
    }
}

/// Reads each version, and returns those that fail with the status `refusal`. The others must match
/// their ETags.
pub(super) fn unreadable(
    client: &Client,
    versions: &BTreeSet<Version>,
    refusal: u16,
) -> Result<BTreeSet<Version>, String> {
    let read = |share: &[&Version]| {
        let mut refused = Vec::new();
        for &version in share {
            let answer = attempt(client, &version.call("GET"), &[200, refusal])?;
            match answer.status {
                200 => assert_eq!(md5_hex(&answer.body), answer.etag(), "{version:?}"),
                _ => refused.push(version.clone()),
            }
        }
        Ok(refused)
    };
    let versions: Vec<&Version> = versions.iter().collect();
    let refused: Result<Vec<_>, String> = thread::scope(|scope| {
        let shares = versions.chunks(versions.len() / READERS + 1);
        let readers: Vec<_> = shares
            .map(|share| scope.spawn(move || read(share)))
            .collect();
        readers.into_iter().map(|it| it.join().unwrap()).collect()
    });
    Ok(refused?.into_iter().flatten().collect())
}

const READERS: usize = 8;
