//! The PutObject step, and helpers that other writes share.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::retention::Lock;
use super::wishes::{RequestedAttributes, has_digest, is_key_header, shown_key, with_key};
use crate::features::kms::KMS_KEY;
use crate::outcome::{Refusals, Span};
use crate::plan::Feature;
use crate::reference::{Bucket, Checksum, Version, Versioning};
use crate::run::{ENCRYPTION, Run};
use crate::support::client::Call;
use crate::support::digest::{checksum, checksum_header, md5_base64, md5_hex};
use crate::support::http::Response;

/// A precondition of a write, and its expected outcome.
pub(crate) struct Condition {
    header: Option<(&'static str, String)>,
    /// The error that the condition causes if it fails.
    pub(super) refusal: Option<(u16, &'static str)>,
}

impl Condition {
    /// Adds the condition's error, if any, to `refusals`.
    pub(crate) fn add_to(&self, refusals: &mut Refusals) {
        if let Some(refusal) = self.refusal {
            refusals.add(refusal);
        }
    }

    /// Returns whether the write has a condition that holds.
    pub(crate) const fn holds(&self) -> bool {
        self.header.is_some() && self.refusal.is_none()
    }

    /// Adds the condition's header to `call`.
    pub(crate) fn on(&self, call: Call) -> Call {
        match &self.header {
            Some((name, value)) => call.header(name, value),
            None => call,
        }
    }
}

/// A PUT or DELETE that is not sent yet.
pub(crate) struct DrawnWrite {
    pub(crate) call: Call,
    check: Box<Check>,
}

type Check = dyn FnOnce(&mut Run, Response);

impl DrawnWrite {
    pub(super) fn new(call: Call, check: impl FnOnce(&mut Run, Response) + 'static) -> Self {
        Self {
            call,
            check: Box::new(check),
        }
    }

    /// Compares the response, and applies the write to the reference.
    pub(crate) fn check(self, run: &mut Run, response: Response) {
        (self.check)(run, response);
    }

    pub(super) fn send(self, run: &mut Run) {
        let response = run.call(&self.call);
        self.check(run, response);
    }
}

impl Run {
    /// Draws a condition for a write to `key`: none, one that holds or one that does not.
    pub(crate) fn some_condition(&mut self, bucket: &str, key: &str) -> Condition {
        let current = self.buckets[bucket].current(key).map(|v| v.etag.clone());
        let wrong = "0123456789abcdef0123456789abcdef".to_owned();
        let quoted = |etag: &str| format!("\"{etag}\"");
        let failed = Some((412, "PreconditionFailed"));
        let absent = Some((404, "NoSuchKey"));
        let (header, refusal) = match (self.random.below(16), current) {
            (0, Some(_)) => (Some(("if-none-match", "*".to_owned())), failed),
            (0, None) => (Some(("if-none-match", "*".to_owned())), None),
            (1, Some(etag)) => (Some(("if-match", quoted(&etag))), None),
            (1, None) => (Some(("if-match", quoted(&wrong))), absent),
            (2, Some(_)) => (Some(("if-match", quoted(&wrong))), failed),
            (3, Some(_)) => (Some(("if-match", "*".to_owned())), None),
            (3, None) => (Some(("if-match", "*".to_owned())), failed),
            (4, Some(etag)) => (Some(("if-none-match", quoted(&etag))), failed),
            (5, _) => (Some(("if-none-match", quoted(&wrong))), None),
            _ => (None, None),
        };
        if self.is_staging() {
            // A staged condition is evaluated at the commit, and may no longer hold by then.
            let header = header.filter(|_| refusal.is_none());
            self.bucket_mut(bucket)
                .group
                .as_mut()
                .unwrap()
                .condition
                .clone_from(&header);
            return Condition {
                header,
                refusal: None,
            };
        }
        Condition { header, refusal }
    }

    /// Checks the status and code of an error response.
    #[track_caller]
    pub(crate) fn refused(&self, response: &Response, (status, code): (u16, &str)) {
        let found = (response.status, response.code());
        assert_eq!(found, (status, code), "{}", response.shown());
    }

    pub(crate) fn put(&mut self) {
        let bucket = self.some_bucket();
        let key = self.some_key(&bucket);
        self.draw_put(bucket, key).send(self);
    }

    pub(crate) fn draw_put(&mut self, bucket: String, key: String) -> DrawnWrite {
        let (body, wish) = (self.some_body(), self.draw_attributes(&bucket));
        let algorithm = self.some_algorithm();
        let condition = self.some_condition(&bucket, &key);
        let call = wish.on(condition.on(Call::object("PUT", &bucket, &key)));
        // aws-chunked bodies have their own Content-Encoding. Combining the two is tested
        // elsewhere.
        let is_encoded = wish.headers.contains_key("content-encoding");
        let call = match is_encoded {
            true if self.random.percent(50) => {
                call.body(&body).header("content-md5", &md5_base64(&body))
            }
            true => call.body(&body),
            false => self.with_body(call, &body, algorithm.as_ref()),
        };
        let algorithm = algorithm.filter(|_| !is_encoded);
        let undigested = self.needs_digest(&bucket, &wish.lock) && !has_digest(&call);
        DrawnWrite::new(call, move |run, answer| {
            let Some(answer) = run.unless_excused(answer) else {
                return;
            };
            let mut refusals = run.refusals_of_object(&bucket, &key, &wish, body.len());
            condition.add_to(&mut refusals);
            refusals.add_if(undigested, (400, "InvalidRequest"));
            if refusals.done(&answer) {
                assert_eq!(answer.status, 200, "{}", answer.shown());
                run.put_was_done((&bucket, &key), &wish, body, algorithm, &answer);
            }
        })
    }

    /// Returns the errors that apply to writing `len` bytes with the attributes in `wish`.
    pub(crate) fn refusals_of_object(
        &self,
        bucket: &str,
        key: &str,
        wish: &RequestedAttributes,
        len: usize,
    ) -> Refusals {
        let mut refusals = self.refusals_of(bucket, wish);
        let held = &self.buckets[bucket];
        let is_full = match self.is_staging() {
            true => held.is_full_for_part(held.staged_bytes(Some(key)), len as u64),
            false => held.is_full_for(key, len as u64),
        };
        refusals.add_if(is_full, (403, "QuotaExceeded"));
        if self.is_staging() && held.is_full_for(key, len as u64) {
            // A staged upload that would not fit now is refused before its body is read.
            refusals.or((403, "QuotaExceeded"));
        }
        refusals
    }

    /// Checks the response to a successful PUT or form, and adds the object to the reference.
    pub(crate) fn put_was_done(
        &mut self,
        (bucket, key): (&str, &str),
        wish: &RequestedAttributes,
        body: Arc<Vec<u8>>,
        algorithm: Option<String>,
        answer: &Response,
    ) {
        let version = Version {
            headers: self.kept_headers(bucket, wish),
            tags: wish.tags.clone(),
            lock: wish.lock.clone(),
            ..written_version(body, wish.customer_key, algorithm.as_ref(), &answer.etag())
        };
        if let Some(checksum) = &version.checksum {
            let name = checksum_header(&checksum.algorithm);
            assert_eq!(answer.header(&name), Some(checksum.value.as_str()));
        }
        compare_encryption(&version, answer);
        self.publish(bucket, key, version, answer.header("x-amz-version-id"));
    }

    /// Adds the version that the last request wrote to the reference, with its own lock or else the
    /// bucket's default retention.
    pub(crate) fn publish(
        &mut self,
        bucket: &str,
        key: &str,
        mut version: Version,
        answered: Option<&str>,
    ) {
        if self.is_staging() {
            return self.stage(bucket, key, version, answered);
        }
        let span = self.span;
        (version.written, version.is_imported) = (span, false);
        let lock = self.buckets[bucket].object_lock;
        if let Some(default) = lock.and_then(|lock| lock.default)
            && version.lock.retention.is_none()
        {
            let id = answered.expect("a bucket with object lock has versions");
            let head = Call::object("HEAD", bucket, key).query("versionId", id);
            let answer = self.call(&with_key(head, version.customer_key));
            assert_eq!(answer.status, 200, "{}", answer.shown());
            version.lock.retention = Some(default.given(span, &answer));
        }
        let features = [
            (Feature::Versions, answered.is_some()),
            (Feature::Locks, !version.lock.is_empty()),
            (Feature::Quotas, self.buckets[bucket].has_quota()),
            (Feature::Multipart, version.parts.is_some()),
            (Feature::Kms, version.headers.contains_key(KMS_KEY)),
            (
                Feature::Encryption,
                version
                    .headers
                    .get(ENCRYPTION)
                    .is_some_and(|it| it == "AES256"),
            ),
        ];
        for (feature, _) in features.into_iter().filter(|it| it.1) {
            self.used(bucket, feature);
        }
        self.bucket_mut(bucket).publish(key, version, answered);
    }

    /// The bucket in the reference.
    pub(crate) fn bucket_mut(&mut self, bucket: &str) -> &mut Bucket {
        self.buckets.get_mut(bucket).expect("the bucket is there")
    }

    /// Picks the id of a version of `key`, a nonexistent id, or none.
    pub(crate) fn some_version(&mut self, bucket: &str, key: &str) -> Option<String> {
        if self.buckets[bucket].versioning == Versioning::Unversioned || self.random.percent(50) {
            return None;
        }
        let ids: Vec<String> = self.buckets[bucket]
            .keys
            .get(key)
            .map(|versions| versions.iter().map(|version| version.id.clone()).collect())
            .unwrap_or_default();
        if ids.is_empty() || self.random.percent(10) {
            Some("0123456789abcdef0123456789abcdef".to_owned())
        } else {
            Some(self.random.pick(&ids).clone())
        }
    }
}

/// Checks a response's SSE-C headers.
pub(crate) fn compare_encryption(version: &Version, answer: &Response) {
    let found: BTreeMap<String, String> = answer
        .headers
        .iter()
        .filter(|(name, _)| is_key_header(name))
        .cloned()
        .collect();
    let expected: BTreeMap<String, String> = shown_key(version.customer_key).into_iter().collect();
    assert_eq!(found, expected, "{}", answer.shown());
}

/// Returns a version that was written in one piece. Checks that `etag` is the MD5 of its bytes,
/// except with SSE-C, where it must not be.
pub(crate) fn written_version(
    body: Arc<Vec<u8>>,
    customer_key: Option<usize>,
    algorithm: Option<&String>,
    etag: &str,
) -> Version {
    let is_md5 = etag == md5_hex(&body);
    assert_eq!(is_md5, customer_key.is_none(), "ETag {etag}");
    assert_eq!(etag.len(), 32, "ETag {etag}");
    Version {
        id: String::new(),
        is_marker: false,
        etag: etag.to_owned(),
        checksum: algorithm.map(|algorithm| Checksum {
            algorithm: algorithm.clone(),
            value: checksum(algorithm, &body),
            kind: "FULL_OBJECT",
        }),
        body,
        parts: None,
        headers: BTreeMap::new(),
        tags: BTreeMap::new(),
        customer_key,
        lock: Lock::default(),
        written: Span::default(),
        is_imported: false,
        last_modified: None,
    }
}
