//! The reference model of lifecycle rules: the final state of a bucket once all actions are due.
//!
//! The final state does not depend on the order in which the server processes versions. There is at
//! most one rule of each kind, and no action undoes another.

use std::collections::BTreeMap;

use super::retention::Lock;
use crate::reference::{Bucket, UploadState, Version, Versioning};
use crate::support::random::Random;
use crate::support::xml::escape;

/// The keys and versions to which a rule applies.
#[derive(Debug, Clone)]
enum Filter {
    Prefix(&'static str),
    Tag(String, &'static str),
    LargerThan(usize),
    SmallerThan(usize),
}

impl Filter {
    fn fits(&self, key: &str, version: &Version) -> bool {
        match self {
            Self::Prefix(prefix) => key.starts_with(prefix),
            Self::Tag(name, value) => version.tags.get(name).map(String::as_str) == Some(*value),
            Self::LargerThan(len) => version.body.len() > *len,
            Self::SmallerThan(len) => version.body.len() < *len,
        }
    }

    fn document(&self) -> String {
        match self {
            Self::Prefix(prefix) => format!("<Prefix>{}</Prefix>", escape(prefix)),
            Self::Tag(name, value) => {
                format!("<Tag><Key>{name}</Key><Value>{value}</Value></Tag>")
            }
            Self::LargerThan(len) => {
                format!("<ObjectSizeGreaterThan>{len}</ObjectSizeGreaterThan>")
            }
            Self::SmallerThan(len) => format!("<ObjectSizeLessThan>{len}</ObjectSizeLessThan>"),
        }
    }
}

/// When current versions expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum When {
    /// At a date in the past.
    Now,
    /// A day after they were written.
    InADay,
    /// Long after the test has ended.
    InYears,
    /// Only delete markers without other versions expire.
    LoneMarkers,
}

impl When {
    const fn document(self) -> &'static str {
        match self {
            Self::Now => "<Date>2020-01-01T00:00:00.000Z</Date>",
            Self::InADay => "<Days>1</Days>",
            Self::InYears => "<Days>100000000</Days>",
            Self::LoneMarkers => "<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>",
        }
    }
}

/// The rules of a bucket, at most one of each kind.
#[derive(Debug, Clone)]
pub(crate) struct Rules {
    expiration: Option<(Filter, When)>,
    /// Noncurrent versions expire after a day, except for this many newest ones.
    noncurrent: Option<(Filter, usize)>,
    /// Open uploads with this key prefix are aborted after a day.
    uploads: Option<&'static str>,
}

const PREFIXES: [&str; 5] = ["", "a", "b", "photos/", "emoji/"];

impl Rules {
    /// Draws at least one random rule.
    pub(crate) fn some(random: &mut Random) -> Self {
        loop {
            let rules = Self {
                expiration: random.percent(70).then(|| some_expiration(random)),
                noncurrent: random
                    .percent(60)
                    .then(|| (some_filter(random), random.below(4) as usize)),
                uploads: random.percent(40).then(|| *random.pick(&PREFIXES)),
            };
            if rules.expiration.is_some() || rules.noncurrent.is_some() || rules.uploads.is_some() {
                return rules;
            }
        }
    }

    /// Expires the objects below `prefix`, and all noncurrent versions.
    pub(crate) const fn expiring(prefix: &'static str) -> Self {
        Self {
            expiration: Some((Filter::Prefix(prefix), When::InADay)),
            noncurrent: Some((Filter::Prefix(""), 0)),
            uploads: None,
        }
    }

    /// Returns the rules as a lifecycle configuration document.
    pub(crate) fn document(&self) -> String {
        let rule = |id: &str, filter: &str, action: &str| {
            format!(
                "<Rule><ID>{id}</ID><Filter>{filter}</Filter><Status>Enabled</Status>{action}</Rule>"
            )
        };
        let mut rules = String::new();
        if let Some((filter, when)) = &self.expiration {
            let action = format!("<Expiration>{}</Expiration>", when.document());
            rules.push_str(&rule("current", &filter.document(), &action));
        }
        if let Some((filter, keep)) = &self.noncurrent {
            let newer = match keep {
                0 => String::new(),
                keep => format!("<NewerNoncurrentVersions>{keep}</NewerNoncurrentVersions>"),
            };
            let action = format!(
                "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays>{newer}\
                 </NoncurrentVersionExpiration>"
            );
            rules.push_str(&rule("old", &filter.document(), &action));
        }
        if let Some(prefix) = self.uploads {
            let filter = Filter::Prefix(prefix).document();
            let action = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1\
                          </DaysAfterInitiation></AbortIncompleteMultipartUpload>";
            rules.push_str(&rule("uploads", &filter, action));
        }
        format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>")
    }

    /// Returns the minimum number of days from its PUT until the current version of `key` expires,
    /// or `None` if it does not.
    pub(crate) fn least_days(&self, key: &str, version: &Version) -> Option<u64> {
        match &self.expiration {
            Some((filter, when)) if filter.fits(key, version) => match when {
                When::Now => Some(0),
                When::InADay => Some(1),
                When::InYears | When::LoneMarkers => None,
            },
            _ => None,
        }
    }

    /// Returns the final state of `bucket`. Delete markers that the rules add get ids that begin
    /// with [`UNKNOWN`].
    pub(crate) fn end_of(&self, bucket: &Bucket) -> Bucket {
        let mut end = bucket.clone();
        let mut keys = BTreeMap::new();
        for (key, versions) in &bucket.keys {
            let mut versions = versions.clone();
            while self.act(key, bucket, &mut versions) {
                end.deleted.insert(key.clone());
                end.may_differ.insert(key.clone());
            }
            if !versions.is_empty() {
                keys.insert(key.clone(), versions);
            }
        }
        end.keys = keys;
        for upload in end.uploads.values_mut() {
            let is_due = self.uploads.is_some_and(|it| upload.key.starts_with(it));
            if is_due && upload.state == UploadState::Open {
                upload.state = UploadState::Aborted;
            }
        }
        end
    }

    /// Applies one pending action to a key. Returns whether there was one.
    fn act(&self, key: &str, bucket: &Bucket, versions: &mut Vec<Version>) -> bool {
        let Some(current) = versions.last() else {
            return false;
        };
        let alone = versions.len() == 1;
        match (current.is_marker, bucket.versioning) {
            (true, _) if alone && self.expires_marker(key, current) => versions.clear(),
            (false, Versioning::Unversioned) if self.expires(key, current) => versions.clear(),
            (false, Versioning::Suspended) if self.expires(key, current) => {
                versions.retain(|version| version.id != "null");
                versions.push(Version::marker("null"));
            }
            (false, Versioning::Enabled) if self.expires(key, current) => {
                versions.push(Version::marker(&format!("{UNKNOWN}{key}")));
            }
            _ => return self.remove_old(key, versions),
        }
        true
    }

    fn remove_old(&self, key: &str, versions: &mut Vec<Version>) -> bool {
        let Some((filter, keep)) = &self.noncurrent else {
            return false;
        };
        let noncurrent = versions.len() - 1;
        let goes = |(age, version): (usize, &Version)| {
            noncurrent - age > *keep && filter.fits(key, version) && !is_kept(&version.lock)
        };
        match versions[..noncurrent].iter().enumerate().position(goes) {
            Some(at) => {
                versions.remove(at);
                true
            }
            None => false,
        }
    }

    fn expires(&self, key: &str, version: &Version) -> bool {
        self.least_days(key, version).is_some()
    }

    fn expires_marker(&self, key: &str, marker: &Version) -> bool {
        let lone = |(filter, when): &(Filter, When)| {
            *when == When::LoneMarkers && filter.fits(key, marker)
        };
        self.expires(key, marker) || self.expiration.as_ref().is_some_and(lone)
    }
}

/// The prefix of a placeholder id for a delete marker that the server creates.
pub(crate) const UNKNOWN: &str = "?";

/// Returns whether a lock outlasts the run. A lock that ends earlier only delays the final state.
fn is_kept(lock: &Lock) -> bool {
    lock.hold == Some(true) || lock.outlasts_a_run()
}

fn some_expiration(random: &mut Random) -> (Filter, When) {
    let times = [When::Now, When::InADay, When::InYears, When::LoneMarkers];
    match *random.pick(&times) {
        When::LoneMarkers => (
            Filter::Prefix(random.pick::<&str>(&PREFIXES)),
            When::LoneMarkers,
        ),
        when => (some_filter(random), when),
    }
}

fn some_filter(random: &mut Random) -> Filter {
    match random.below(6) {
        0 => Filter::Tag(format!("key {}", random.below(3)), "blue"),
        1 => Filter::LargerThan(random.below(3000) as usize),
        2 => Filter::SmallerThan(1 + random.below(3000) as usize),
        _ => Filter::Prefix(random.pick::<&str>(&PREFIXES)),
    }
}

#[test]
fn the_end_is_what_the_rules_leave() {
    let rules = Rules {
        expiration: Some((Filter::Prefix("a"), When::Now)),
        noncurrent: Some((Filter::Prefix(""), 1)),
        uploads: None,
    };
    let mut bucket = Bucket {
        versioning: Versioning::Enabled,
        ..Bucket::default()
    };
    for key in ["a", "b"] {
        for id in ["1", "2", "3"] {
            let version = Version {
                is_marker: false,
                ..Version::marker("")
            };
            bucket.publish(key, version, Some(&format!("{key}{id}")));
        }
    }
    let end = rules.end_of(&bucket);
    let ids = |key: &str| -> Vec<&str> { end.keys[key].iter().map(|it| it.id.as_str()).collect() };
    assert_eq!(ids("a"), ["a3", "?a"]);
    assert_eq!(ids("b"), ["b2", "b3"]);
}
