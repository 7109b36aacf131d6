//! Steps that compare every page of a random listing with the reference, for all three listing
//! operations.

use super::wishes::with_key;
use crate::draws::KEYS;
use crate::reference::{Entry, VersionEntry};
use crate::run::Run;
use crate::support::client::Call;
use crate::support::xml::Element;

const PREFIXES: [&str; 10] = [
    "",
    "",
    "",
    "a",
    "a/",
    "b",
    "photos/",
    "photos/2026/0",
    "emoji/",
    "no such prefix",
];
const DELIMITERS: [&str; 5] = ["", "", "/", "/", "26/"];

/// The parameters of a listing.
#[derive(Debug, Clone)]
struct ListParameters {
    bucket: String,
    prefix: &'static str,
    delimiter: &'static str,
    page_len: u64,
    after: &'static str,
    encoded: bool,
}

impl ListParameters {
    fn call(&self) -> Call {
        let mut call = Call::new("GET", &format!("/{}", self.bucket))
            .query("max-keys", &self.page_len.to_string());
        if !self.prefix.is_empty() {
            call = call.query("prefix", self.prefix);
        }
        if !self.delimiter.is_empty() {
            call = call.query("delimiter", self.delimiter);
        }
        if self.encoded {
            call = call.query("encoding-type", "url");
        }
        call
    }
}

impl Run {
    pub(crate) fn list(&mut self) {
        let bucket = self.some_view();
        let page_len = if self.random.percent(60) {
            self.random.between(1, 6)
        } else {
            1000
        };
        let delimiter = *self.random.pick(&DELIMITERS);
        let after = if self.random.percent(40) {
            // Query parameters may hold any character but U+0000.
            self.random.pick(&KEYS).split('\u{0}').next().unwrap_or("")
        } else {
            ""
        };
        let prefix = *self.random.pick(&PREFIXES);
        let asked = ListParameters {
            bucket,
            prefix,
            delimiter,
            page_len,
            after,
            encoded: self.random.percent(50),
        };
        match self.random.below(10) {
            0..3 => self.list_first(&asked),
            3..7 => self.list_second(&asked),
            7..9 => self.list_versions(&asked),
            _ => self.list_nothing(&asked),
        }
    }

    /// ListObjects.
    fn list_first(&mut self, asked: &ListParameters) {
        let mut rest =
            self.buckets[&asked.bucket].listing(asked.prefix, asked.delimiter, asked.after);
        let mut marker = asked.after.to_owned();
        loop {
            let mut call = asked.call();
            if !marker.is_empty() {
                call = call.query("marker", &marker);
            }
            let page = self.page(&call);
            let encoded = page.get("EncodingType") == Some("url");
            let last = take_page(&mut rest, &page, asked.page_len);
            if page.text_of("IsTruncated") == "false" {
                return;
            }
            marker = match page.get("NextMarker") {
                Some(next) => decoded(next, encoded),
                None => last,
            };
        }
    }

    /// ListObjectsV2.
    fn list_second(&mut self, asked: &ListParameters) {
        let mut rest =
            self.buckets[&asked.bucket].listing(asked.prefix, asked.delimiter, asked.after);
        let mut token = String::new();
        loop {
            let mut call = asked.call().query("list-type", "2");
            if !asked.after.is_empty() {
                call = call.query("start-after", asked.after);
            }
            if !token.is_empty() {
                call = call.query("continuation-token", &token);
            }
            let page = self.page(&call);
            let count = page.all("Contents").count() + page.all("CommonPrefixes").count();
            assert_eq!(page.text_of("KeyCount"), count.to_string());
            take_page(&mut rest, &page, asked.page_len);
            if page.text_of("IsTruncated") == "false" {
                return;
            }
            page.text_of("NextContinuationToken").clone_into(&mut token);
        }
    }

    fn list_versions(&mut self, asked: &ListParameters) {
        let mut rest = self.buckets[&asked.bucket].version_listing(asked.prefix, asked.delimiter);
        let (mut key, mut id) = (String::new(), None::<String>);
        loop {
            let mut call = asked.call().flag("versions");
            if !key.is_empty() {
                call = call.query("key-marker", &key);
            }
            if let Some(id) = &id {
                call = call.query("version-id-marker", id);
            }
            let page = self.page(&call);
            let encoded = page.get("EncodingType") == Some("url");
            let mut found = version_entries(&page, encoded);
            let expected = cut_page(&mut rest, asked.page_len, &page);
            // Versions and common prefixes come in separate lists.
            let mut expected_sorted = expected;
            expected_sorted.sort_by_key(|entry| entry.id.is_empty());
            found.sort_by_key(|entry| entry.id.is_empty());
            assert_eq!(found, expected_sorted);
            if page.text_of("IsTruncated") == "false" {
                return;
            }
            key = decoded(page.text_of("NextKeyMarker"), encoded);
            id = page.get("NextVersionIdMarker").map(str::to_owned);
            id = id.filter(|id| !id.is_empty());
        }
    }

    /// Checks that `max-keys=0` returns an empty page.
    fn list_nothing(&mut self, asked: &ListParameters) {
        let asked = ListParameters {
            page_len: 0,
            ..asked.clone()
        };
        let page = self.page(&asked.call().query("list-type", "2"));
        assert_eq!(page.text_of("IsTruncated"), "false");
        assert_eq!(page.all("Contents").count(), 0);
    }

    fn page(&mut self, call: &Call) -> Element {
        let answer = self.call(call);
        assert_eq!(answer.status, 200, "{}", answer.shown());
        Element::parse(&answer.body)
    }

    /// Compares all buckets in full: every version of every key, and every listing.
    pub(crate) fn compare_everything(&mut self) {
        self.compare_all_totals();
        for bucket in self.buckets_where(|it| !it.is_snapshot()) {
            self.compare_configurations(&bucket);
            self.compare_snapshot_names(&bucket);
        }
        for view in self.buckets_where(|it| !it.is_busy) {
            self.compare_view(&view);
        }
    }

    pub(crate) fn compare_bucket(&mut self) {
        self.compare_all_totals();
        let view = self.some_view();
        self.compare_view(&view);
        for key in KEYS {
            if self.buckets[&view].current(key).is_none() {
                let response = self.call(&Call::object("GET", &view, key));
                self.refused(&response, (404, "NoSuchKey"));
            }
        }
    }

    /// Compares every version and listing of a bucket or a snapshot.
    pub(crate) fn compare_view(&mut self, view: &str) {
        let keys: Vec<String> = self.buckets[view].keys.keys().cloned().collect();
        for key in keys {
            self.compare_versions(view, &key);
        }
        for (delimiter, page_len) in [("", 20), ("/", 7)] {
            let asked = ListParameters {
                bucket: view.to_owned(),
                prefix: "",
                delimiter,
                page_len,
                after: "",
                encoded: true,
            };
            self.list_first(&asked);
            self.list_second(&asked);
            self.list_versions(&asked);
        }
    }

    #[track_caller]
    pub(crate) fn compare_listing(&mut self, view: &str) {
        self.compare_listing_below(view, "");
    }

    #[track_caller]
    pub(crate) fn compare_listing_below(&mut self, view: &str, prefix: &str) {
        let (found, expected) = (
            self.all_versions(view, prefix),
            self.buckets[view].version_listing(prefix, ""),
        );
        for at in 0..found.len().max(expected.len()) {
            assert_eq!(found.get(at), expected.get(at), "in {view}");
        }
    }

    pub(crate) fn compare_current(&mut self, method: &str, bucket: &str, key: &str) {
        if let Some(version) = self.buckets[bucket].current(key).cloned() {
            let response = self.expect(
                200,
                &with_key(Call::object(method, bucket, key), version.customer_key),
            );
            self.compare_body(method, &response, &version.body);
            self.compare_headers(bucket, key, &version, &response);
        }
    }

    /// Checks that refused writes changed neither the versions of their keys nor the current
    /// objects.
    pub(crate) fn compare_refused(&mut self) {
        for (bucket, key) in std::mem::take(&mut self.refused) {
            if self.buckets.get(&bucket).is_none_or(|it| it.is_busy) {
                continue;
            }
            self.compare_current("HEAD", &bucket, &key);
            self.compare_listing_below(&bucket, key.split('\0').next().unwrap());
        }
    }
}

/// Removes and returns the next `page_len` entries of `rest`, and checks the page's `IsTruncated`.
fn cut_page<T>(rest: &mut Vec<T>, page_len: u64, page: &Element) -> Vec<T> {
    let count = rest.len().min(page_len as usize);
    let expected: Vec<T> = rest.drain(..count).collect();
    let truncated = if rest.is_empty() { "false" } else { "true" };
    assert_eq!(page.text_of("IsTruncated"), truncated);
    expected
}

/// Compares a page and returns its last entry's name.
fn take_page(rest: &mut Vec<Entry>, page: &Element, page_len: u64) -> String {
    let encoded = page.get("EncodingType") == Some("url");
    let expected = cut_page(rest, page_len, page);
    let found_keys: Vec<Entry> = page
        .all("Contents")
        .map(|one| Entry::Key {
            key: decoded(one.text_of("Key"), encoded),
            size: one.text_of("Size").parse().expect("a size"),
            etag: one.text_of("ETag").trim_matches('"').to_owned(),
        })
        .collect();
    let found_prefixes: Vec<Entry> = page
        .all("CommonPrefixes")
        .map(|one| Entry::CommonPrefix(decoded(one.text_of("Prefix"), encoded)))
        .collect();
    let is_key = |entry: &&Entry| matches!(entry, Entry::Key { .. });
    let expected_keys: Vec<Entry> = expected.iter().filter(is_key).cloned().collect();
    let expected_prefixes: Vec<Entry> = expected.iter().filter(|e| !is_key(e)).cloned().collect();
    assert_eq!(found_keys, expected_keys);
    assert_eq!(found_prefixes, expected_prefixes);
    match expected.last() {
        Some(Entry::Key { key, .. }) => key.clone(),
        Some(Entry::CommonPrefix(prefix)) => prefix.clone(),
        None => String::new(),
    }
}

/// Parses the entries of a page of a version listing.
pub(crate) fn version_entries(page: &Element, encoded: bool) -> Vec<VersionEntry> {
    page.children
        .iter()
        .filter_map(|one| match one.name.as_str() {
            "CommonPrefixes" => {
                let prefix = decoded(one.text_of("Prefix"), encoded);
                Some(VersionEntry::common_prefix(&prefix))
            }
            "Version" | "DeleteMarker" => Some(VersionEntry {
                key: decoded(one.text_of("Key"), encoded),
                id: one.text_of("VersionId").to_owned(),
                is_marker: one.name == "DeleteMarker",
                is_latest: one.text_of("IsLatest") == "true",
                size: one.get("Size").map_or(0, |s| s.parse().expect("a size")),
                etag: one.get("ETag").unwrap_or("").trim_matches('"').to_owned(),
            }),
            _ => None,
        })
        .collect()
}

/// Returns a name from a listing, URL-decoded if `encoded` is set.
pub(crate) fn decoded(text: &str, encoded: bool) -> String {
    if !encoded {
        return text.to_owned();
    }
    let mut bytes = Vec::new();
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        match byte {
            b'+' => bytes.push(b' '),
            b'%' => {
                let mut digit = || rest.next().map(char::from).and_then(|c| c.to_digit(16));
                let (high, low) = (digit(), digit());
                let value = high.zip(low).expect("two digits follow a percent sign");
                bytes.push((value.0 * 16 + value.1) as u8);
            }
            other => bytes.push(other),
        }
    }
    String::from_utf8(bytes).expect("keys are UTF-8")
}
