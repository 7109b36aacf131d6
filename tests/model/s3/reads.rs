//! Steps that read an object, and compare its status, headers and bytes.

use std::collections::BTreeMap;

use super::objects::compare_encryption;
use super::wishes::with_key;
use crate::features::kms::KMS_KEY;
use crate::reference::{Version, Versioning};
use crate::run::{ENCRYPTION, Run};
use crate::support::client::Call;
use crate::support::digest::checksum_header;
use crate::support::http::Response;

impl Run {
    pub(crate) fn get(&mut self) {
        let bucket = self.some_view();
        let key = self.some_key(&bucket);
        let id = self.some_version(&bucket, &key);
        let method = if self.random.percent(25) {
            "HEAD"
        } else {
            "GET"
        };
        let mut call = Call::object(method, &bucket, &key);
        if let Some(id) = &id {
            call = call.query("versionId", id);
        }
        let held = &self.buckets[&bucket];
        let found = match &id {
            Some(id) => held.version(&key, id),
            None => held.newest(&key),
        };
        match found.cloned() {
            Some(version) if !version.is_marker && self.random.percent(6) => {
                self.read_with_wrong_key(&version, call);
            }
            Some(version) if !version.is_marker => {
                let call = with_key(call, version.customer_key);
                self.read(&bucket, &key, &version, call);
            }
            found => {
                let answer = self.call(&call);
                let (status, code) = match (&found, &id) {
                    (Some(_), Some(_)) => (405, "MethodNotAllowed"),
                    (None, Some(_)) => (404, "NoSuchVersion"),
                    (_, None) => (404, "NoSuchKey"),
                };
                if method == "HEAD" {
                    assert_eq!(answer.status, status, "{}", answer.shown());
                } else {
                    self.refused(&answer, (status, code));
                }
                let marker = found.is_some().then_some("true");
                assert_eq!(answer.header("x-amz-delete-marker"), marker);
            }
        }
    }

    /// Checks that a read fails with a missing, wrong or unneeded customer key.
    fn read_with_wrong_key(&mut self, version: &Version, call: Call) {
        let (key, refusal) = self.wrong_key(version.customer_key);
        let call = with_key(call, key);
        let answer = self.call(&call);
        match call.method.as_str() {
            "HEAD" => assert_eq!(answer.status, refusal.0, "{}", answer.shown()),
            _ => self.refused(&answer, refusal),
        }
    }

    /// Reads an existing object in a randomly chosen way.
    fn read(&mut self, bucket: &str, key: &str, version: &Version, call: Call) {
        match self.random.below(10) {
            0..3 => self.read_range(bucket, key, version, call),
            3 => self.read_condition(version, call),
            4 => self.read_part(bucket, key, version, call),
            _ => {
                let call = call.header("x-amz-checksum-mode", "ENABLED");
                let answer = self.call(&call);
                assert_eq!(answer.status, 200, "{}", answer.shown());
                self.compare_body(&call.method, &answer, &version.body);
                self.compare_headers(bucket, key, version, &answer);
                if let Some(checksum) = &version.checksum {
                    let name = checksum_header(&checksum.algorithm);
                    assert_eq!(answer.header(&name), Some(checksum.value.as_str()));
                    assert_eq!(answer.header("x-amz-checksum-type"), Some(checksum.kind));
                }
            }
        }
    }

    fn read_range(&mut self, bucket: &str, key: &str, version: &Version, call: Call) {
        let size = version.body.len() as u64;
        let (range, expected) = self.some_range(size);
        let mut call = call.header("range", &range);
        match self.random.below(8) {
            0 => call = call.header("if-range", &format!("\"{}\"", version.etag)),
            1 => {
                let call = call.header("if-range", "\"0123456789abcdef0123456789abcdef\"");
                let answer = self.call(&call);
                assert_eq!(answer.status, 200, "{}", answer.shown());
                return self.compare_body(&call.method, &answer, &version.body);
            }
            _ => {}
        }
        let answer = self.call(&call);
        if size == 0 && range.starts_with("bytes=-") && range != "bytes=-0" {
            // A suffix range of an empty object returns the whole object.
            assert_eq!(answer.status, 200, "{range} of {size}: {}", answer.shown());
            return self.compare_body(&call.method, &answer, &[]);
        }
        let Some((first, last)) = expected else {
            assert_eq!(answer.status, 416, "{range} of {size}: {}", answer.shown());
            if call.method == "GET" {
                assert_eq!(answer.code(), "InvalidRange");
            }
            return;
        };
        assert_eq!(answer.status, 206, "{range} of {size}: {}", answer.shown());
        let shown = format!("bytes {first}-{last}/{size}");
        assert_eq!(answer.header("content-range"), Some(shown.as_str()));
        let body = &version.body[first as usize..=last as usize];
        self.compare_body(&call.method, &answer, body);
        self.compare_headers(bucket, key, version, &answer);
    }

    /// Returns a random Range header with its expected first and last byte, or `None` if it is
    /// unsatisfiable.
    fn some_range(&mut self, size: u64) -> (String, Option<(u64, u64)>) {
        let first = self.random.below(size + 1);
        let last = self.random.between(first, size + 3);
        let satisfiable = first < size;
        match self.random.below(6) {
            0 => {
                let expected = satisfiable.then(|| (first, size - 1));
                (format!("bytes={first}-"), expected)
            }
            1 => {
                let suffix = self.random.below(size + 5);
                let expected =
                    (suffix > 0 && size > 0).then(|| (size.saturating_sub(suffix), size - 1));
                (format!("bytes=-{suffix}"), expected)
            }
            2 => (format!("bytes={}-{}", size, size + 10), None),
            _ => {
                let expected = satisfiable.then(|| (first, last.min(size - 1)));
                (format!("bytes={first}-{last}"), expected)
            }
        }
    }

    fn read_condition(&mut self, version: &Version, call: Call) {
        let quoted = format!("\"{}\"", version.etag);
        let wrong = "\"0123456789abcdef0123456789abcdef\"";
        let (past, future) = (
            "Thu, 01 Jan 2004 00:00:00 GMT",
            "Fri, 01 Jan 2100 00:00:00 GMT",
        );
        // As AWS documents, If-Match overrides If-Unmodified-Since, and If-None-Match overrides
        // If-Modified-Since.
        let (conditions, status): (&[(&str, &str)], u16) = match self.random.below(9) {
            0 => (&[("if-match", &quoted)], 200),
            1 => (&[("if-match", wrong)], 412),
            2 => (&[("if-none-match", &quoted)], 304),
            3 => (&[("if-none-match", wrong)], 200),
            4 => (&[("if-modified-since", past)], 200),
            5 => (&[("if-unmodified-since", past)], 412),
            6 => (&[("if-match", &quoted), ("if-unmodified-since", past)], 200),
            7 => (
                &[("if-none-match", &quoted), ("if-modified-since", past)],
                304,
            ),
            _ => (&[("if-unmodified-since", future)], 200),
        };
        let mut call = call;
        for (name, value) in conditions {
            call = call.header(name, value);
        }
        let answer = self.call(&call);
        assert_eq!(answer.status, status, "{}", answer.shown());
        match status {
            200 => self.compare_body(&call.method, &answer, &version.body),
            304 => assert_eq!(answer.etag(), version.etag),
            _ if call.method == "GET" => assert_eq!(answer.code(), "PreconditionFailed"),
            _ => {}
        }
    }

    fn read_part(&mut self, bucket: &str, key: &str, version: &Version, call: Call) {
        let size = version.body.len() as u64;
        let parts: Vec<u64> = match &version.parts {
            Some(parts) if parts.keys().copied().eq(1..=parts.len() as u32) => {
                parts.values().copied().collect()
            }
            Some(_) => return,
            None => vec![size],
        };
        let number = self.random.between(1, parts.len() as u64 + 1);
        let call = call.query("partNumber", &number.to_string());
        let answer = self.call(&call);
        if number > parts.len() as u64 {
            assert_eq!(answer.status, 416, "{}", answer.shown());
            if call.method == "GET" {
                assert_eq!(answer.code(), "InvalidPartNumber");
            }
            return;
        }
        let first: u64 = parts[..number as usize - 1].iter().sum();
        let len = parts[number as usize - 1];
        if len == 0 {
            assert_eq!(answer.status, 200, "{}", answer.shown());
            return self.compare_body(&call.method, &answer, &[]);
        }
        let last = first + len - 1;
        assert_eq!(answer.status, 206, "{}", answer.shown());
        let shown = format!("bytes {first}-{last}/{size}");
        assert_eq!(answer.header("content-range"), Some(shown.as_str()));
        let body = &version.body[first as usize..=last as usize];
        self.compare_body(&call.method, &answer, body);
        self.compare_headers(bucket, key, version, &answer);
        if version.parts.is_some() {
            let count = parts.len().to_string();
            assert_eq!(answer.header("x-amz-mp-parts-count"), Some(count.as_str()));
        }
    }

    /// Compares a response's body.
    pub(crate) fn compare_body(&self, method: &str, answer: &Response, expected: &[u8]) {
        let length = expected.len().to_string();
        assert_eq!(answer.header("content-length"), Some(length.as_str()));
        if method != "HEAD" {
            assert!(
                answer.body == expected,
                "{}",
                difference(&answer.body, expected)
            );
        }
    }

    /// Compares all headers that describe the object.
    pub(crate) fn compare_headers(
        &mut self,
        bucket: &str,
        key: &str,
        version: &Version,
        answer: &Response,
    ) {
        assert_eq!(answer.etag(), version.etag);
        let mut expected = version.headers.clone();
        expected
            .entry("content-type".to_owned())
            .or_insert_with(|| "binary/octet-stream".to_owned());
        let given = |name: &str| name.starts_with("x-amz-meta-") || ECHOED.contains(&name);
        let found: BTreeMap<String, String> = answer
            .headers
            .iter()
            .filter(|(name, _)| given(name))
            .cloned()
            .collect();
        assert_eq!(found, expected);
        compare_encryption(version, answer);
        version.lock.compare(answer);
        let count = version.tags.len().to_string();
        let tagged = (!version.tags.is_empty()).then_some(count.as_str());
        assert_eq!(answer.header("x-amz-tagging-count"), tagged);
        let held = self.bucket_mut(bucket);
        if held.versioning != Versioning::Unversioned {
            assert_eq!(answer.header("x-amz-version-id"), Some(version.id.as_str()));
        }
        let modified = answer.header("last-modified").map(str::to_owned);
        assert!(modified.is_some(), "{}", answer.shown());
        let seen = held.version_mut(key, &version.id);
        let seen = seen.expect("the version is there");
        if seen.last_modified.is_some() {
            assert_eq!(seen.last_modified, modified, "Last-Modified stays");
        }
        seen.last_modified = modified;
    }

    /// Reads and compares every version of a random key.
    pub(crate) fn compare_key(&mut self) {
        let bucket = self.some_view();
        let key = self.some_key(&bucket);
        self.compare_versions(&bucket, &key);
    }

    /// Reads and compares every version of `key`.
    pub(crate) fn compare_versions(&mut self, bucket: &str, key: &str) {
        let versions = self.buckets[bucket].keys.get(key).cloned();
        let versioned = self.buckets[bucket].versioning != Versioning::Unversioned;
        for version in versions.unwrap_or_default() {
            if version.is_marker {
                continue;
            }
            let mut call = Call::object("GET", bucket, key);
            if versioned {
                call = call.query("versionId", &version.id);
            }
            if !version.tags.is_empty() {
                self.compare_tags(call.clone(), &version);
            }
            let answer = self.call(&with_key(call, version.customer_key));
            assert_eq!(answer.status, 200, "{}", answer.shown());
            self.compare_body("GET", &answer, &version.body);
            self.compare_headers(bucket, key, &version, &answer);
        }
    }
}

/// Headers other than user metadata that reads return unchanged.
const ECHOED: [&str; 8] = [
    KMS_KEY,
    ENCRYPTION,
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
];

fn difference(found: &[u8], expected: &[u8]) -> String {
    let at = found.iter().zip(expected).position(|(a, b)| a != b);
    format!(
        "{} bytes instead of {}, first difference at {at:?}",
        found.len(),
        expected.len()
    )
}
