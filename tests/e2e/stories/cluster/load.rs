//! Concurrent clients that run a mixed workload and verify every byte that they read. Like SDKs,
//! they make three attempts with backoff. Their operations are recorded in a [`History`].
//!
//! Every body is unique, so an ETag identifies the expected bytes of a read.
//!
//! After each fault, stories wait until each kind of operation has succeeded. To cut that wait to a
//! third, half of the operations are of a kind that is still awaited. While a story only waits for
//! time to pass, the clients slow down. In a soak test they keep their speed, and all operations
//! are chosen by weight.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use super::history::{History, KeyOperation, Value};
use crate::support::client::{Call, Client, Payload};
use crate::support::digest::{md5_hex, multipart_etag};
use crate::support::http::Response;
use crate::support::random::Random;
use crate::support::xml::Element;

const BUCKET: &str = "load";
const VERSIONED: &str = "load-versioned";
const CLIENTS: u64 = 4;
const KEYS: u64 = 12;
/// Number of source objects for copies.
const SOURCES: u64 = 3;
/// As in AWS's SDKs.
const ATTEMPTS: u32 = 3;
const PART: usize = 5 << 20;
const DEADLINE: Duration = Duration::from_secs(90);
/// How long clients keep their speed after a story has waited for them. The next fault usually follows at once.
const BUSY_FOR: Duration = Duration::from_secs(1);
/// The longest pause after an operation once the clients have slowed down.
const QUIET_REST_MS: u64 = 600;

/// The kinds of client operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Put,
    PutLarge,
    PutParts,
    PutVersion,
    Copy,
    Delete,
    DeleteMany,
    Get,
    GetRange,
    Head,
    List,
}

const KINDS: [(Kind, u64); 11] = [
    (Kind::Put, 24),
    (Kind::PutLarge, 8),
    (Kind::PutParts, 4),
    (Kind::PutVersion, 8),
    (Kind::Copy, 6),
    (Kind::Delete, 8),
    (Kind::DeleteMany, 4),
    (Kind::Get, 24),
    (Kind::GetRange, 6),
    (Kind::Head, 6),
    (Kind::List, 6),
];

/// A retryable failure of one attempt.
#[derive(Debug)]
struct Failed(String);

impl From<io::Error> for Failed {
    fn from(error: io::Error) -> Self {
        Self(error.to_string())
    }
}

/// The workload's clients and their recorded history.
pub(super) struct Load {
    client: Client,
    seed: u64,
    /// The longest pause after an operation, in milliseconds.
    rest_ms: u64,
    history: History,
    /// The counter that makes each body unique.
    number: AtomicU64,
    /// The number and length of each body, by ETag.
    bodies: Mutex<BTreeMap<String, (u64, u64)>>,
    /// For each kind, the successful operations: their count and the start time of the last one.
    done: Mutex<BTreeMap<Kind, (u64, u64)>>,
    /// The awaited kinds that no client has begun yet.
    awaited: Mutex<Vec<Kind>>,
    /// When the story last waited for the clients.
    last_awaited: Mutex<Instant>,
    /// Versions that were acknowledged: key, id and ETag.
    versions: Mutex<Vec<(String, String, String)>>,
    /// Number of retries.
    again: AtomicU64,
    /// The operations that failed all three attempts.
    failed: Mutex<Vec<String>>,
    /// Whether the cluster is currently allowed to reject writes.
    may_refuse_writes: AtomicBool,
    began: Instant,
}

fn is_soak() -> bool {
    std::env::var_os("HOLDFAST_CLUSTER_SEEDS").is_some()
}

/// Stops the clients on drop, including during a panic.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl Load {
    /// Creates the buckets and the source objects for copies.
    pub(super) fn new(client: Client, seed: u64) -> Self {
        client.create_bucket(BUCKET);
        client.create_bucket(VERSIONED);
        let xml = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let call = Call::new("PUT", &format!("/{VERSIONED}")).flag("versioning");
        client.expect(200, &call.body(xml.as_bytes()));
        for source in 0..SOURCES {
            client.put(VERSIONED, &source_key(source), &source_body(source));
        }
        Self {
            client,
            seed,
            rest_ms: 0,
            history: History::default(),
            number: AtomicU64::new(SOURCES),
            bodies: Mutex::new(
                (0..SOURCES)
                    .map(|number| (md5_hex(&source_body(number)), (number, source_len(number))))
                    .collect(),
            ),
            done: Mutex::default(),
            awaited: Mutex::default(),
            last_awaited: Mutex::new(Instant::now()),
            versions: Mutex::default(),
            again: AtomicU64::new(0),
            failed: Mutex::default(),
            may_refuse_writes: AtomicBool::new(false),
            began: Instant::now(),
        }
    }

    /// Makes the clients pause after each operation, for a long story.
    pub(super) fn at_ease(self) -> Self {
        Self {
            rest_ms: 100,
            ..self
        }
    }

    /// Runs the clients while `faults` runs.
    pub(super) fn during<T>(&self, faults: impl FnOnce(&Self) -> T) -> T {
        let over = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = Stop(&over);
            for client in 0..CLIENTS {
                let over = &over;
                scope.spawn(move || {
                    let mut random = Random::new(self.seed * 1000 + client);
                    while !over.load(Ordering::SeqCst) {
                        self.step(&mut random);
                        thread::sleep(Duration::from_millis(
                            random.below(self.longest_rest_ms() + 1),
                        ));
                    }
                });
            }
            faults(self)
        })
    }

    /// Accepts failed writes while `outage` runs. Reads must still succeed, and the history must still be consistent.
    pub(super) fn allowing_failed_writes(&self, outage: impl FnOnce()) {
        self.may_refuse_writes.store(true, Ordering::SeqCst);
        outage();
        self.may_refuse_writes.store(false, Ordering::SeqCst);
    }

    fn longest_rest_ms(&self) -> u64 {
        let is_quiet = self.last_awaited.lock().unwrap().elapsed() > BUSY_FOR;
        match is_quiet && !is_soak() {
            true => QUIET_REST_MS,
            false => self.rest_ms,
        }
    }

    /// Waits until a new operation of each kind has succeeded.
    pub(super) fn await_each_kind(&self, when: &str) {
        let (now, began) = (self.history.now(), Instant::now());
        if !is_soak() {
            *self.awaited.lock().unwrap() = KINDS.map(|(kind, _)| kind).into();
        }
        loop {
            *self.last_awaited.lock().unwrap() = Instant::now();
            let done = self.done.lock().unwrap().clone();
            let is_done = |kind| done.get(&kind).is_some_and(|(_, began)| *began > now);
            let missing: Vec<Kind> = KINDS.map(|(kind, _)| kind).into_iter().collect();
            let missing: Vec<Kind> = missing.into_iter().filter(|&it| !is_done(it)).collect();
            if missing.is_empty() {
                return;
            }
            let failed = self.failed.lock().unwrap();
            let is_late = began.elapsed() > DEADLINE;
            assert!(
                failed.is_empty() && !is_late,
                "{when}: not done: {missing:?}; {failed:#?}"
            );
            drop(failed);
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Declares that requests without a response can no longer take effect, because their processes
    /// have exited or are responsive again.
    pub(super) fn settle(&self) {
        self.history.settle();
    }

    /// Reads everything through each gateway, and fails the test unless the whole history is
    /// consistent.
    pub(super) fn check(&self) {
        let failed = self.failed.lock().unwrap();
        assert!(failed.is_empty(), "failed {ATTEMPTS} times: {failed:#?}");
        self.settle();
        for _each_gateway in 0..2 {
            for key in 0..KEYS {
                self.get(&key_name(key)).unwrap();
            }
            self.list().unwrap();
        }
        for (key, version, etag) in &*self.versions.lock().unwrap() {
            let call = Call::object("GET", VERSIONED, key).query("versionId", version);
            let answer = self.client.expect(200, &call);
            assert_eq!(answer.etag(), *etag, "{key} {version}");
            assert!(answer.body == self.body_with(etag), "{key} {version}");
        }
        let events = self.history.check();
        println!("seed {}: {self}, {events} events explained", self.seed);
    }

    fn next_kind(&self, random: &mut Random) -> Kind {
        let mut at = random.below(KINDS.iter().map(|(_, weight)| weight).sum());
        let chosen = KINDS.iter().find(|(_, weight)| {
            let is_it = at < *weight;
            at = at.saturating_sub(*weight);
            is_it
        });
        let mut awaited = self.awaited.lock().unwrap();
        let kind = match !awaited.is_empty() && random.percent(50) {
            true => *random.pick(&awaited),
            false => chosen.expect("the weights add up").0,
        };
        awaited.retain(|it| *it != kind);
        kind
    }

    /// Runs one operation, with retries like an SDK's.
    fn step(&self, random: &mut Random) {
        let kind = self.next_kind(random);
        let key = key_name(random.below(KEYS));
        let mut failures = Vec::new();
        for attempt in 0..ATTEMPTS {
            let began = self.history.now();
            match self.attempt(kind, &key, random) {
                Ok(()) => {
                    let mut done = self.done.lock().unwrap();
                    let (count, latest) = done.entry(kind).or_default();
                    (*count, *latest) = (*count + 1, began.max(*latest));
                    return;
                }
                Err(Failed(why)) => failures.push(format!("{:.1?}: {why}", self.began.elapsed())),
            }
            let is_read = matches!(kind, Kind::Get | Kind::GetRange | Kind::Head | Kind::List);
            if !is_read && self.may_refuse_writes.load(Ordering::SeqCst) {
                return;
            }
            self.again.fetch_add(1, Ordering::SeqCst);
            // Back off for a random fraction of 1 s, 2 s and 4 s.
            thread::sleep(Duration::from_millis(random.below(1000 << attempt)));
        }
        let failed = format!("{kind:?} {key}: {failures:#?}");
        self.failed.lock().unwrap().push(failed);
    }

    fn attempt(&self, kind: Kind, key: &str, random: &mut Random) -> Result<(), Failed> {
        match kind {
            Kind::Put => self.put(key, random.between(100, 200_000)),
            Kind::PutLarge => self.put(key, random.between(200_000, 2_000_000)),
            Kind::PutParts => self.put_parts(key),
            Kind::PutVersion => self.put_version(key, random.between(100, 100_000)),
            Kind::Copy => self.copy(key, random.below(SOURCES)),
            Kind::Delete => {
                let call = Call::object("DELETE", BUCKET, key);
                self.write(key, None, || self.send(&call, &[204]).map(drop))
            }
            Kind::DeleteMany => self.delete_many(&[key, &key_name(random.below(KEYS))]),
            Kind::Get => self.get(key),
            Kind::GetRange => self.get_range(key, random),
            Kind::Head => self.head(key),
            Kind::List => self.list(),
        }
    }

    /// Sends a request once. A 5xx status or a missing response is a retryable failure. Any other
    /// status outside `expected` fails the test.
    fn send(&self, call: &Call, expected: &[u16]) -> Result<Response, Failed> {
        let answer = self.client.try_send(call)?;
        if answer.status >= 500 {
            return Err(Failed(answer.shown()));
        }
        let is_expected = expected.contains(&answer.status);
        assert!(is_expected, "{}: {}", call.shown(), answer.shown());
        Ok(answer)
    }

    /// Returns a new, unique body and its ETag.
    fn new_body(&self, len: u64) -> (Vec<u8>, String) {
        let number = self.number.fetch_add(1, Ordering::SeqCst);
        let body = body(number, len);
        let etag = etag_of(&body);
        let mut bodies = self.bodies.lock().unwrap();
        bodies.insert(etag.clone(), (number, len));
        (body, etag)
    }

    /// The body with this ETag.
    fn body_with(&self, etag: &str) -> Vec<u8> {
        let found = self.bodies.lock().unwrap().get(etag).copied();
        let (number, len) = found.unwrap_or_else(|| panic!("nobody wrote {etag}"));
        body(number, len)
    }

    /// Runs `send` and records the outcome of this write of `value` in the history.
    fn write(
        &self,
        key: &str,
        value: Value,
        send: impl FnOnce() -> Result<(), Failed>,
    ) -> Result<(), Failed> {
        let began = self.history.now();
        let sent = send();
        match &sent {
            Ok(()) => self
                .history
                .record_response(key, began, KeyOperation::Write(value)),
            Err(_) => self.history.unanswered(key, began, value),
        }
        sent
    }

    fn put(&self, key: &str, len: u64) -> Result<(), Failed> {
        let (body, etag) = self.new_body(len);
        let call = Call::object("PUT", BUCKET, key).payload(Payload::Unsigned);
        let call = call.body(&body);
        self.write(key, Some(etag), || self.send(&call, &[200]).map(drop))
    }

    fn put_version(&self, key: &str, len: u64) -> Result<(), Failed> {
        let (body, etag) = self.new_body(len);
        let answer = self.send(&Call::object("PUT", VERSIONED, key).body(&body), &[200])?;
        let version = answer.header("x-amz-version-id").expect("it has an id");
        let version = (key.to_owned(), version.to_owned(), etag);
        self.versions.lock().unwrap().push(version);
        Ok(())
    }

    fn put_parts(&self, key: &str) -> Result<(), Failed> {
        let (body, etag) = self.new_body(PART as u64 + 70_000);
        let parts: Vec<&[u8]> = body.chunks(PART).collect();
        let begun = self.send(&Call::object("POST", BUCKET, key).flag("uploads"), &[200])?;
        let id = Element::parse(&begun.body).text_of("UploadId").to_owned();
        let mut xml = String::from("<CompleteMultipartUpload>");
        for (number, part) in (1..).zip(parts) {
            let call = Call::object("PUT", BUCKET, key)
                .query("uploadId", &id)
                .query("partNumber", &number.to_string())
                .payload(Payload::Unsigned);
            let answer = self.send(&call.body(part), &[200])?;
            xml.push_str(&format!(
                "<Part><PartNumber>{number}</PartNumber><ETag>{}</ETag></Part>",
                answer.etag()
            ));
        }
        xml.push_str("</CompleteMultipartUpload>");
        let call = Call::object("POST", BUCKET, key).query("uploadId", &id);
        let call = call.body(xml.as_bytes());
        self.write(key, Some(etag), || {
            // The request can still fail after status 200 was sent, with an error in the body.
            let answer = self.send(&call, &[200])?;
            match answer.code() {
                "" => Ok(()),
                _ => Err(Failed(answer.shown())),
            }
        })
    }

    fn copy(&self, key: &str, source: u64) -> Result<(), Failed> {
        let from = format!("/{VERSIONED}/{}", source_key(source));
        let call = Call::object("PUT", BUCKET, key).header("x-amz-copy-source", &from);
        self.write(key, Some(md5_hex(&source_body(source))), || {
            let answer = self.send(&call, &[200])?;
            match answer.code() {
                "" => Ok(()),
                _ => Err(Failed(answer.shown())),
            }
        })
    }

    fn delete_many(&self, keys: &[&str]) -> Result<(), Failed> {
        let mut xml = String::from("<Delete>");
        for key in keys {
            xml.push_str(&format!("<Object><Key>{key}</Key></Object>"));
        }
        xml.push_str("</Delete>");
        let call = Call::new("POST", &format!("/{BUCKET}")).flag("delete");
        let call = call.header(
            "content-md5",
            &crate::support::digest::md5_base64(xml.as_bytes()),
        );
        let began = self.history.now();
        let sent = self.send(&call.body(xml.as_bytes()), &[200]);
        let sent = sent.and_then(|answer| match answer.code() {
            "" => Ok(()),
            _ => Err(Failed(answer.shown())),
        });
        for key in keys {
            match &sent {
                Ok(()) => self
                    .history
                    .record_response(key, began, KeyOperation::Write(None)),
                Err(_) => self.history.unanswered(key, began, None),
            }
        }
        sent
    }

    /// Records the value that a read returned. Returns whether the key exists.
    fn record_read(&self, key: &str, began: u64, answer: &Response) -> bool {
        let is_there = answer.status != 404;
        let value = is_there.then(|| answer.etag());
        self.history
            .record_response(key, began, KeyOperation::Read(value));
        is_there
    }

    fn get(&self, key: &str) -> Result<(), Failed> {
        let began = self.history.now();
        let answer = self.send(&Call::object("GET", BUCKET, key), &[200, 404])?;
        if self.record_read(key, began, &answer) {
            assert!(
                answer.body == self.body_with(&answer.etag()),
                "{key} is torn"
            );
        }
        Ok(())
    }

    fn get_range(&self, key: &str, random: &mut Random) -> Result<(), Failed> {
        let began = self.history.now();
        // Every body has at least 100 bytes, so the range is satisfiable.
        let (first, len) = (random.below(100), random.between(1, 500_000));
        let range = format!("bytes={first}-{}", first + len - 1);
        let call = Call::object("GET", BUCKET, key).header("range", &range);
        let answer = self.send(&call, &[206, 404])?;
        if self.record_read(key, began, &answer) {
            let whole = self.body_with(&answer.etag());
            let end = whole.len().min((first + len) as usize);
            let is_right = answer.body == whole[first as usize..end];
            assert!(is_right, "{key}: {range} is torn");
        }
        Ok(())
    }

    fn head(&self, key: &str) -> Result<(), Failed> {
        let began = self.history.now();
        let answer = self.send(&Call::object("HEAD", BUCKET, key), &[200, 404])?;
        self.record_read(key, began, &answer);
        Ok(())
    }

    /// Lists the bucket, and records the listing as a read of each key.
    fn list(&self) -> Result<(), Failed> {
        let began = self.history.now();
        let call = Call::new("GET", &format!("/{BUCKET}")).query("list-type", "2");
        let answer = self.send(&call, &[200])?;
        let listed = Element::parse(&answer.body);
        let mut listed: BTreeMap<String, String> = listed
            .all("Contents")
            .map(|it| {
                let etag = it.text_of("ETag").trim_matches('"');
                (it.text_of("Key").to_owned(), etag.to_owned())
            })
            .collect();
        for key in (0..KEYS).map(key_name) {
            let value = listed.remove(&key);
            self.history
                .record_response(&key, began, KeyOperation::Read(value));
        }
        assert!(listed.is_empty(), "nobody wrote {listed:?}");
        Ok(())
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let done = self.done.lock().unwrap();
        for (kind, (count, _)) in &*done {
            write!(f, "{count} {kind:?}, ")?;
        }
        write!(f, "{} tried again", self.again.load(Ordering::SeqCst))
    }
}

fn key_name(number: u64) -> String {
    format!("key/{number:02}")
}

fn source_key(number: u64) -> String {
    format!("source/{number}")
}

fn source_body(number: u64) -> Vec<u8> {
    body(number, source_len(number))
}

const fn source_len(number: u64) -> u64 {
    30_000 + number * 400_000
}

fn body(number: u64, len: u64) -> Vec<u8> {
    Random::new(number).bytes(len as usize)
}

fn etag_of(body: &[u8]) -> String {
    match body.len() > PART {
        true => multipart_etag(&body.chunks(PART).map(md5_hex).collect::<Vec<_>>()),
        false => md5_hex(body),
    }
}
