//! Lifecycle steps. A bucket gets rules and is only read while they run. Nothing may expire early,
//! versions that the rules keep must always exist, and the others may or may not. Other steps and
//! restarts continue meanwhile. The run then waits until the bucket reaches its final state, and
//! deletes the rules.

use super::expiry::{Rules, UNKNOWN};
use super::lists::version_entries;
use crate::plan::Feature;

use super::wishes::with_key;
use crate::reference::{Bucket, VersionEntry};
use crate::run::{DAY_S, Run};
use crate::support::client::Call;
use crate::support::xml::Element;

/// The minimum number of steps for which the rules run.
const STEPS_AT_WORK: u64 = 150;

/// A bucket whose lifecycle rules are running.
pub(crate) struct Expiring {
    bucket: String,
    rules: Rules,
    /// The bucket's expected final state.
    end: Bucket,
    /// The step at which the rules were put.
    since_step: u64,
}

impl Run {
    pub(crate) fn is_busy(&self, bucket: &str) -> bool {
        self.buckets[bucket].is_busy
    }

    /// Puts rules on a bucket.
    pub(crate) fn lifecycle(&mut self) {
        let rules = Rules::some(&mut self.random);
        self.settle();
        if let Some(bucket) = self.some_bucket_where(Bucket::is_ordinary) {
            self.start_expiry(bucket, rules);
        }
    }

    pub(crate) fn start_expiry(&mut self, bucket: String, rules: Rules) {
        self.abort_group(&bucket);
        self.used(&bucket, Feature::Lifecycle);
        let document = rules.document();
        self.note(format!("lifecycle rules: {document}"));
        let call = |method| Call::new(method, &format!("/{bucket}")).flag("lifecycle");
        let answer = self.call(&call("PUT").body(document.as_bytes()));
        assert_eq!(answer.status, 200, "{}", answer.shown());
        let answer = self.call(&call("GET"));
        assert_eq!(answer.status, 200, "{}", answer.shown());
        assert_eq!(
            Element::parse(&answer.body),
            Element::parse(document.as_bytes())
        );
        let end = rules.end_of(&self.buckets[&bucket]);
        self.bucket_mut(&bucket).is_busy = true;
        self.expiring = Some(Expiring {
            end,
            bucket,
            rules,
            since_step: self.step,
        });
        self.read_expiring();
    }

    /// Reads a random object of the bucket whose rules are running.
    pub(crate) fn read_expiring(&mut self) {
        let Some(expiring) = self.expiring.take() else {
            return;
        };
        let key = self.some_key(&expiring.bucket);
        if let Some(version) = self.buckets[&expiring.bucket].current(&key).cloned() {
            let call = Call::object("GET", &expiring.bucket, &key);
            let answer = self.call(&with_key(call, version.customer_key));
            let days = expiring.rules.least_days(&key, &version);
            let may_be_gone = days.is_some_and(|days| {
                self.span.answered_ms >= version.written.sent_ms + days * DAY_S * 1000
            });
            if answer.status == 404 {
                assert!(may_be_gone, "{key} went early: {}", answer.shown());
                assert_eq!(answer.code(), "NoSuchKey");
            } else {
                assert_eq!(answer.status, 200, "{key}: {}", answer.shown());
                self.compare_body("GET", &answer, &version.body);
                let bucket = expiring.bucket.clone();
                self.compare_headers(&bucket, &key, &version, &answer);
            }
        }
        self.expiring = Some(expiring);
    }

    /// Finishes the running rules once they have run for enough steps.
    pub(crate) fn settle_in_time(&mut self) {
        let since = self.expiring.as_ref().map(|expiring| expiring.since_step);
        if since.is_some_and(|since| self.step >= since + STEPS_AT_WORK) {
            self.settle();
        }
    }

    /// Waits until the running rules, if any, have reached the final state, and deletes them.
    pub(crate) fn settle(&mut self) {
        let Some(Expiring { bucket, end, .. }) = self.expiring.take() else {
            return;
        };
        self.note(format!("{bucket} is to become what its rules leave"));
        if end.link.is_some() {
            // Lifecycle waits until a version is replicated, which needs healthy drives.
            self.repair_drives();
        }
        let listed = self.poll(|run| {
            let listed = run.all_versions(&bucket, "");
            assert_nothing_is_lost(&end, &listed);
            let uploads = run.listed_uploads(&bucket);
            if is_end(&end, &listed) && uploads == end.open_uploads() {
                return Ok(listed);
            }
            if end.link.is_some() {
                run.accept_customer_key_differences(&bucket);
            }
            let expected = end.version_listing("", "");
            let extra: Vec<_> = listed.iter().filter(|it| !expected.contains(it)).collect();
            Err(format!(
                "{bucket} still has {extra:?} {uploads:?}, and should have {expected:?}"
            ))
        });
        let mut end = end;
        end.name_markers(&listed, UNKNOWN);
        self.buckets.insert(bucket.clone(), end);
        let call = |method| Call::new(method, &format!("/{bucket}")).flag("lifecycle");
        let answer = self.call(&call("DELETE"));
        assert_eq!(answer.status, 204, "{}", answer.shown());
        let answer = self.call(&call("GET"));
        self.refused(&answer, (404, "NoSuchLifecycleConfiguration"));
    }

    pub(crate) fn all_versions(&mut self, bucket: &str, prefix: &str) -> Vec<VersionEntry> {
        let mut entries = Vec::new();
        let (mut key, mut id) = (String::new(), String::new());
        loop {
            let mut call = Call::new("GET", &format!("/{bucket}"))
                .flag("versions")
                .query("prefix", prefix);
            if !key.is_empty() {
                call = call.query("key-marker", &key);
                call = call.query("version-id-marker", &id);
            }
            let answer = self.call(&call.query("encoding-type", "url"));
            assert_eq!(answer.status, 200, "{}", answer.shown());
            let page = Element::parse(&answer.body);
            entries.extend(version_entries(&page, true));
            if page.text_of("IsTruncated") == "false" {
                return entries;
            }
            key = super::lists::decoded(page.text_of("NextKeyMarker"), true);
            page.text_of("NextVersionIdMarker").clone_into(&mut id);
        }
    }
}

/// Checks that the versions of the final state are listed, as they must be at all times.
fn assert_nothing_is_lost(end: &Bucket, listed: &[VersionEntry]) {
    for stays in end.version_listing("", "") {
        let is_there = |found: &VersionEntry| {
            (&found.key, &found.id, &found.etag) == (&stays.key, &stays.id, &stays.etag)
        };
        // A delete marker may not have been created yet.
        let may_come = stays.is_marker;
        assert!(
            may_come || listed.iter().any(is_there),
            "{stays:?} is lost: {listed:#?}"
        );
    }
}

/// Returns whether a listing shows the final state, ignoring the ids of new delete markers.
fn is_end(end: &Bucket, listed: &[VersionEntry]) -> bool {
    let expected = end.version_listing("", "");
    expected.len() == listed.len()
        && expected.iter().zip(listed).all(|(expected, found)| {
            let id = match expected.id.starts_with(UNKNOWN) {
                true => found.id.clone(),
                false => expected.id.clone(),
            };
            *found
                == VersionEntry {
                    id,
                    ..expected.clone()
                }
        })
}
