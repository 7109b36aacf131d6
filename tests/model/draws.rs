//! The random buckets, keys, bodies and headers of requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::reference::Bucket;
use crate::run::{ENCRYPTION, Run};
use crate::support::client::{Call, Payload};
use crate::support::digest::{ALGORITHMS, checksum, checksum_header, md5_base64};
use crate::support::random::Random;

/// Few keys, so that they are overwritten often. They include the awkward characters and edge
/// cases.
pub(crate) const KEYS: [&str; 30] = [
    "a",
    "a/b",
    "a/b/c",
    "a/b/d",
    "a//",
    "a/",
    "ab",
    "b/1",
    "b/2",
    "b/3",
    "b0",
    "/leading",
    "../up",
    "./here/./there/",
    "photos/2026/01/x.jpg",
    "photos/2026/02/y.jpg",
    "photos/2026/02/z.jpg",
    "with space+plus",
    "percent%41%2F",
    "query?versionId=null&x=1#hash",
    "xml<&>\"'",
    "ünï/cödé",
    "emoji/🦀",
    "emoji/🦀🦀",
    "control\u{1}character",
    "nul\u{0}byte",
    "line\nbreak",
    "carriage\rreturn",
    "not-a-character\u{FFFF}",
    "zz",
];

/// Picks the name with the highest salted hash, so that the choice is stable when shrinking removes
/// other names.
pub(crate) fn pick_name<'a>(
    random: &mut Random,
    names: impl IntoIterator<Item = &'a String>,
) -> Option<String> {
    let salt = random.next();
    let hash = |name: &&String| {
        name.bytes().fold(salt, |hash, byte| {
            Random::new(hash ^ u64::from(byte)).next()
        })
    };
    names.into_iter().max_by_key(hash).cloned()
}

impl Run {
    /// The names of the buckets and snapshots that satisfy `holds`.
    pub(crate) fn buckets_where(&self, holds: impl Fn(&Bucket) -> bool) -> Vec<String> {
        let found = self.buckets.iter().filter(|it| holds(it.1));
        found.map(|it| it.0.clone()).collect()
    }

    pub(crate) fn some_bucket_where(&mut self, holds: impl Fn(&Bucket) -> bool) -> Option<String> {
        let found = self.buckets.iter().filter(|it| holds(it.1));
        pick_name(&mut self.random, found.map(|it| it.0))
    }

    /// A bucket that clients may write to.
    pub(crate) fn some_bucket(&mut self) -> String {
        let any = self.some_bucket_where(Bucket::is_writable);
        self.focus
            .clone()
            .or(any)
            .expect("at most one bucket is busy")
    }

    /// A bucket or the alias of a snapshot.
    pub(crate) fn some_view(&mut self) -> String {
        let (bucket, snapshot) = (
            self.some_bucket(),
            self.some_bucket_where(Bucket::is_snapshot),
        );
        let is_past = self.random.percent(30);
        snapshot.filter(|_| is_past).unwrap_or(bucket)
    }

    /// Returns a random key, usually one that has been written.
    pub(crate) fn some_key(&mut self, bucket: &str) -> String {
        let (any, is_known) = (*self.random.pick(&KEYS), self.random.percent(60));
        let known = pick_name(&mut self.random, self.buckets[bucket].keys.keys());
        known.filter(|_| is_known).unwrap_or_else(|| any.to_owned())
    }

    /// Decides whether a body may be large. A long run gets no more large bodies than a short one,
    /// because they would take most of its time.
    pub(crate) fn affords_large_body(&mut self) -> bool {
        self.random.below(self.plan.steps) < 200
    }

    /// Returns a random body with a size near a storage threshold: inline, copies or stripes.
    pub(crate) fn some_body(&mut self) -> Arc<Vec<u8>> {
        let is_large = self.affords_large_body();
        let len = match self.random.below(20) {
            0 => 0,
            8.. if !is_large => self.random.between(300, 3000),
            1..8 => self.random.between(1, 300),
            8..12 => self.random.between(300, 65_536),
            12 => self.random.between(65_535, 65_537),
            13..16 => self.random.between(65_537, 524_288),
            16 => self.random.between(524_287, 524_289),
            17 | 18 => self.random.between(524_289, 1_600_000),
            _ => self.random.between(1_048_575, 1_048_577),
        };
        Arc::new(self.random.bytes(len as usize))
    }

    /// Returns random headers to store with an object.
    pub(crate) fn some_headers(&mut self) -> BTreeMap<String, String> {
        let mut headers = BTreeMap::new();
        let all = [
            ("content-type", "text/plain; charset=utf-8"),
            ("content-type", "application/x-holdfast"),
            ("cache-control", "max-age=3600"),
            ("content-disposition", "attachment; filename=\"a b\""),
            ("content-language", "de"),
            ("content-encoding", "gzip"),
            ("expires", "Thu, 01 Dec 2033 16:00:00 GMT"),
            (ENCRYPTION, "AES256"),
            (ENCRYPTION, "AES256"),
            ("x-amz-meta-colour", "blue"),
            ("x-amz-meta-colour", "green and  more"),
            ("x-amz-meta-a-b.c_d", "1"),
        ];
        for _ in 0..self.random.below(4) {
            let (name, value) = self.random.pick(&all);
            headers.insert((*name).to_owned(), (*value).to_owned());
        }
        headers
    }

    /// A checksum algorithm, or none.
    pub(crate) fn some_algorithm(&mut self) -> Option<String> {
        self.random
            .percent(50)
            .then(|| (*self.random.pick(&ALGORITHMS)).to_owned())
    }

    /// Adds `body` to `call` in one of the ways that clients send bodies, with its checksum.
    pub(crate) fn with_body(
        &mut self,
        call: Call,
        body: &[u8],
        algorithm: Option<&String>,
    ) -> Call {
        let call = call.body(body);
        let checksum = algorithm.map(|a| (checksum_header(a), checksum(a, body)));
        let chunk_len = self.random.between(8_192, 100_000) as usize;
        let call = match (self.random.below(5), checksum) {
            (0, Some(trailer)) => call.payload(Payload::SignedChunks {
                chunk_len,
                trailer: Some(trailer),
            }),
            (1, Some(trailer)) => call.payload(Payload::UnsignedChunks { chunk_len, trailer }),
            (form, checksum) => {
                let call = match checksum {
                    Some((name, value)) => call.header(&name, &value),
                    None => call,
                };
                match form {
                    2 => call.payload(Payload::Unsigned),
                    3 => call.payload(Payload::SignedChunks {
                        chunk_len,
                        trailer: None,
                    }),
                    _ => call,
                }
            }
        };
        if self.random.percent(20) {
            call.header("content-md5", &md5_base64(body))
        } else {
            call
        }
    }
}
