//! A full copy of a bucket's visible objects, and its comparison with what clients read.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{alias, assert_error, on_bucket};
use crate::support::client::{Call, Client};
use crate::support::random::Random;
use crate::support::xml::Element;

/// The keys of random writes. They sort on both sides of the delimiter, and some are prefixes of others.
pub(super) const KEYS: [&str; 12] = [
    "a", "a-1", "a/1", "a/2", "a/b/1", "a/b/ü 2", "a0", "b/1", "b/2", "b/c/1", "c", "d/1",
];

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) bytes: Arc<[u8]>,
    pub(super) etag: String,
    /// The value of its only tag, `t`.
    pub(super) tag: Option<String>,
}

pub(super) type State = BTreeMap<String, Object>;

/// A bucket in the present or at a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct View {
    pub(super) bucket: String,
    pub(super) snapshot: Option<String>,
}

impl View {
    /// The bucket's name or the snapshot's alias.
    pub(super) fn name(&self) -> String {
        let snapshot = self.snapshot.as_ref();
        snapshot.map_or(self.bucket.clone(), |it| alias(&self.bucket, it))
    }
}

/// Reads a view, and fails the test at the first difference from `expected`.
pub(super) struct Comparison<'a> {
    pub(super) client: &'a Client,
    pub(super) view: &'a View,
    pub(super) expected: &'a State,
    pub(super) random: &'a mut Random,
}

/// A key with its size and ETag, or a common prefix.
type Entry = (String, Option<(usize, String)>);

impl Comparison<'_> {
    pub(super) fn everything(&mut self) {
        self.listings();
        for (key, object) in self.expected {
            self.object(key, object);
        }
        for key in KEYS.iter().filter(|key| !self.expected.contains_key(**key)) {
            let call = self.call("GET", key);
            assert_error(&self.client.expect(404, &call), 404, "NoSuchKey");
        }
    }

    pub(super) fn listings(&mut self) {
        self.listing("", "", 1000);
        let prefix = *self.random.pick(&["", "", "a", "a/", "b/", "x"]);
        let delimiter = *self.random.pick(&["/", "/", ""]);
        let page_len = self.random.between(1, 4) as usize;
        self.listing(prefix, delimiter, page_len);
    }

    /// Addresses a snapshot by its alias or by the header.
    fn call(&mut self, method: &str, key: &str) -> Call {
        match &self.view.snapshot {
            Some(name) if self.random.percent(30) => {
                Call::object(method, &self.view.bucket, key).header("x-holdfast-as-of", name)
            }
            _ => Call::object(method, &self.view.name(), key),
        }
    }

    fn object(&mut self, key: &str, object: &Object) {
        let place = format!("{}/{key}", self.view.name());
        let response = self.client.expect(200, &self.call("GET", key));
        assert_eq!(response.etag(), object.etag, "{place}");
        assert!(*response.body == *object.bytes, "{place} has other bytes");
        let tag = response.header("x-amz-tagging-count").map(|_| {
            let call = self.call("GET", key).flag("tagging");
            let tags = Element::parse(&self.client.expect(200, &call).body);
            let tag = tags.child("TagSet").and_then(|it| it.child("Tag"));
            tag.expect("it has a tag").text_of("Value").to_owned()
        });
        assert_eq!(tag, object.tag, "the tag of {place}");
        let len = object.bytes.len() as u64;
        if len > 0 && self.random.percent(30) {
            let first = self.random.below(len);
            let last = self.random.between(first, len - 1);
            let range = format!("bytes={first}-{last}");
            let call = self.call("GET", key).header("range", &range);
            let found = self.client.expect(206, &call).body;
            let expected = &object.bytes[first as usize..=last as usize];
            assert!(found == expected, "{range} of {place} has other bytes");
        }
    }

    fn listing(&mut self, prefix: &str, delimiter: &str, page_len: usize) {
        let is_v2 = self.random.percent(70);
        let mut first = on_bucket("GET", &self.view.name())
            .query("prefix", prefix)
            .query("delimiter", delimiter)
            .query("max-keys", &page_len.to_string());
        if is_v2 {
            first = first.query("list-type", "2");
        }
        let expected = entries(self.expected, prefix, delimiter);
        let (mut call, mut found) = (first.clone(), Vec::new());
        while found.len() <= expected.len() {
            let page = Element::parse(&self.client.expect(200, &call).body);
            let listed = page_entries(&page);
            assert!(listed.len() <= page_len, "{}: {listed:?}", call.shown());
            found.extend(listed);
            if page.text_of("IsTruncated") == "false" {
                break;
            }
            let token = || page.text_of("NextContinuationToken");
            let marker = || page.get("NextMarker").or(found.last().map(|it| &*it.0));
            call = match is_v2 {
                true => first.clone().query("continuation-token", token()),
                false => first.clone().query("marker", marker().unwrap()),
            };
        }
        assert_eq!(found, expected, "{}", first.shown());
    }
}

fn entries(state: &State, prefix: &str, delimiter: &str) -> Vec<Entry> {
    let entry = |(key, object): (&String, &Object)| {
        let rest = key.strip_prefix(prefix)?;
        let end = rest.find(delimiter).filter(|_| !delimiter.is_empty());
        Some(match end {
            Some(at) => (format!("{prefix}{}", &rest[..=at]), None),
            None => (key.clone(), Some((object.bytes.len(), object.etag.clone()))),
        })
    };
    let mut entries: Vec<Entry> = state.iter().filter_map(entry).collect();
    entries.dedup();
    entries
}

fn page_entries(page: &Element) -> Vec<Entry> {
    let objects = page.all("Contents").map(|it| {
        let size = it.text_of("Size").parse().unwrap();
        let etag = it.text_of("ETag").trim_matches('"').to_owned();
        (it.text_of("Key").to_owned(), Some((size, etag)))
    });
    let prefixes = page.all("CommonPrefixes");
    let prefixes = prefixes.map(|it| (it.text_of("Prefix").to_owned(), None));
    let mut entries: Vec<Entry> = objects.chain(prefixes).collect();
    entries.sort();
    entries
}

/// The ETag of each key below `prefix`, from one page.
pub(super) fn etags(client: &Client, bucket: &str, prefix: &str) -> BTreeMap<String, String> {
    let call = on_bucket("GET", bucket).query("prefix", prefix);
    let page = Element::parse(&client.expect(200, &call).body);
    assert_eq!(page.text_of("IsTruncated"), "false");
    let entries = page_entries(&page).into_iter();
    entries.map(|(key, it)| (key, it.unwrap().1)).collect()
}
