//! Steps that delete objects and versions, singly and in batches.

use std::collections::{BTreeMap, BTreeSet};

use super::objects::DrawnWrite;
use crate::outcome::{Certainty, Refusals};
use crate::reference::{Version, Versioning};
use crate::run::Run;
use crate::support::client::Call;
use crate::support::digest::md5_base64;
use crate::support::xml::{Element, escape};

impl Run {
    pub(crate) fn delete(&mut self) {
        let bucket = self.some_bucket();
        let key = self.some_key(&bucket);
        self.draw_delete(bucket, key).send(self);
    }

    pub(crate) fn draw_delete(&mut self, bucket: String, key: String) -> DrawnWrite {
        if let Some(id) = self.some_version(&bucket, &key) {
            return self.draw_version_delete(bucket, key, id);
        }
        let mut condition = self.some_condition(&bucket, &key);
        if condition.refusal.is_some() && self.buckets[&bucket].current(&key).is_none() {
            // For a delete, `If-Match: *` without an object is 404 too.
            condition.refusal = Some((404, "NoSuchKey"));
        }
        let call = condition.on(Call::object("DELETE", &bucket, &key));
        DrawnWrite::new(call, move |run, answer| {
            let mut refusals = Refusals::default();
            condition.add_to(&mut refusals);
            if !refusals.done(&answer) {
                return;
            }
            assert_eq!(answer.status, 204, "{}", answer.shown());
            let versioned = run.buckets[&bucket].versioning != Versioning::Unversioned;
            let marker = versioned.then_some("true");
            assert_eq!(answer.header("x-amz-delete-marker"), marker);
            let id = answer.header("x-amz-version-id").map(str::to_owned);
            run.bucket_mut(&bucket).delete(&key, id.as_deref());
        })
    }

    /// Deletes a version of the key that has the most, so that a long run's buckets stay small.
    pub(crate) fn delete_old_version(&mut self) {
        let is_long = |versions: &Vec<Version>| versions.len() > 3;
        if let Some(bucket) =
            self.some_bucket_where(|it| it.is_writable() && it.keys.values().any(is_long))
        {
            let (key, versions) = self.buckets[&bucket]
                .keys
                .iter()
                .max_by_key(|it| it.1.len())
                .unwrap();
            let (key, id) = (
                key.clone(),
                self.random.pick(&versions[..versions.len() - 1]).id.clone(),
            );
            self.draw_version_delete(bucket, key, id).send(self);
        }
    }

    fn draw_version_delete(&mut self, bucket: String, key: String, id: String) -> DrawnWrite {
        let bypass = self.random.percent(25);
        let call = Call::object("DELETE", &bucket, &key).query("versionId", &id);
        DrawnWrite::new(with_bypass(call, bypass), move |run, answer| {
            let (bucket, key, id) = (&*bucket, &*key, &*id);
            let mut refusals = Refusals::default();
            let locked = run.is_locked(bucket, key, id, bypass);
            refusals.add_as(locked, (403, "AccessDenied"));
            if !refusals.done(&answer) {
                return;
            }
            assert_eq!(answer.status, 204, "{}", answer.shown());
            let was_marker = run.bucket_mut(bucket).delete_version(key, id);
            let marker = (was_marker == Some(true)).then_some("true");
            assert_eq!(answer.header("x-amz-delete-marker"), marker);
            if was_marker.is_some() {
                assert_eq!(answer.header("x-amz-version-id"), Some(id));
            }
        })
    }

    /// Returns whether a version's lock forbade its deletion at the time of the last request.
    fn is_locked(&self, bucket: &str, key: &str, id: &str, bypass: bool) -> Certainty {
        let version = self.buckets[bucket].version(key, id);
        version.map_or(Certainty::No, |version| {
            version.lock.holds(bypass, self.span)
        })
    }

    pub(crate) fn delete_batch(&mut self) {
        let bucket = self.some_bucket();
        let (quiet, bypass) = (self.random.percent(30), self.random.percent(25));
        let mut chosen: BTreeMap<String, Option<String>> = BTreeMap::new();
        for _ in 0..self.random.between(1, 6) {
            let key = self.some_key(&bucket);
            // Keys that XML 1.0 can't carry can't be named in a request body.
            if key.contains(|c: char| c < ' ' && c != '\n' && c != '\r' || c == '\u{FFFF}') {
                continue;
            }
            let id = self.some_version(&bucket, &key);
            chosen.insert(key, id);
        }
        if chosen.is_empty() {
            return;
        }
        let mut xml = format!("<Delete><Quiet>{quiet}</Quiet>");
        for (key, id) in &chosen {
            xml.push_str(&format!("<Object><Key>{}</Key>", escape(key)));
            if let Some(id) = id {
                xml.push_str(&format!("<VersionId>{id}</VersionId>"));
            }
            xml.push_str("</Object>");
        }
        xml.push_str("</Delete>");
        let call = Call::new("POST", &format!("/{bucket}"))
            .flag("delete")
            .header("content-md5", &md5_base64(xml.as_bytes()))
            .body(xml.as_bytes());
        let answer = self.call(&with_bypass(call, bypass));
        assert_eq!(answer.status, 200, "{}", answer.shown());
        let result = Element::parse(&answer.body);
        let kept = self.refused_versions(&bucket, &result, bypass);
        chosen.retain(|key, id| {
            let id = id.clone().unwrap_or_default();
            let is_kept = kept.contains(&(key.clone(), id.clone()));
            let locked = self.is_locked(&bucket, key, &id, bypass);
            assert!(
                is_kept || locked != Certainty::Yes,
                "{key} {id}: {}",
                answer.shown()
            );
            !is_kept
        });
        let mut deleted: BTreeMap<&str, &Element> = BTreeMap::new();
        for one in result.all("Deleted") {
            deleted.insert(one.text_of("Key"), one);
        }
        assert_eq!(deleted.len(), if quiet { 0 } else { chosen.len() });
        for (key, id) in &chosen {
            let versioned = self.buckets[&bucket].versioning != Versioning::Unversioned;
            let shown = deleted.get(key.as_str());
            let held = self.buckets.get_mut(&bucket).expect("the bucket is there");
            if let Some(id) = id {
                let was_marker = held.delete_version(key, id);
                if let Some(shown) = shown {
                    assert_eq!(shown.get("VersionId"), Some(id.as_str()));
                    let marker = (was_marker == Some(true)).then_some("true");
                    assert_eq!(shown.get("DeleteMarker"), marker);
                }
            } else if let Some(shown) = shown {
                assert_eq!(shown.get("DeleteMarker"), versioned.then_some("true"));
                held.delete(key, shown.get("DeleteMarkerVersionId"));
            } else {
                self.delete_quietly(&bucket, key);
            }
        }
    }

    /// Returns the versions that a batch delete reports as not deleted, and checks that they are
    /// locked.
    fn refused_versions(
        &self,
        bucket: &str,
        result: &Element,
        bypass: bool,
    ) -> BTreeSet<(String, String)> {
        let mut kept = BTreeSet::new();
        for error in result.all("Error") {
            let (key, id) = (error.text_of("Key"), error.text_of("VersionId"));
            assert_eq!(error.text_of("Code"), "AccessDenied", "{result:?}");
            let locked = self.is_locked(bucket, key, id, bypass);
            assert_ne!(locked, Certainty::No, "{key} {id}: {result:?}");
            kept.insert((key.to_owned(), id.to_owned()));
        }
        kept
    }

    /// Applies a quiet batch delete to the reference. Its response omits the new delete marker's
    /// id, so that is looked up.
    fn delete_quietly(&mut self, bucket: &str, key: &str) {
        let answer = self.call(&Call::object("HEAD", bucket, key));
        assert_eq!(answer.status, 404, "{}", answer.shown());
        let id = answer.header("x-amz-version-id").map(str::to_owned);
        self.bucket_mut(bucket).delete(key, id.as_deref());
    }
}

/// Adds the header that bypasses GOVERNANCE retention, if `bypass` is set.
pub(crate) fn with_bypass(call: Call, bypass: bool) -> Call {
    match bypass {
        true => call.header("x-amz-bypass-governance-retention", "true"),
        false => call,
    }
}
