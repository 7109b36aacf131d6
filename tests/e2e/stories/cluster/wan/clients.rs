//! Concurrent clients in every region. Any request may fail during a fault, but no response may be
//! wrong.
//!
//! The clients compete for a few keys of an unversioned bucket, and record a [`History`]. They also
//! add versions to the bucket of each commit mode, and require every listing to include all
//! versions that were acknowledged before it began.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use super::bodies::Body;
use super::versions::{self, Version};
use super::{ASYNC, MODES, SEMI_SYNC, SYNC, attempt};
use crate::stories::cluster::history::{History, KeyOperation, Value};
use crate::support::client::{Call, Client};
use crate::support::digest::md5_hex;
use crate::support::lab::{Lab, Site, eventually};
use crate::support::random::Random;
use crate::support::xml::Element;

/// The unversioned bucket. It is copied asynchronously.
pub(super) const CONTENDED: &str = "contended";
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const READ: &str = "x-holdfast-read";
const SESSION: &str = "x-holdfast-session";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Operation {
    Put,
    /// HEAD, then a PUT on the condition that the key is unchanged.
    Swap,
    Delete,
    Get,
    List,
    AddVersion(&'static str),
    ListVersions,
    /// HEAD of the version that was acknowledged last, in whichever region, with its writer's token.
    SessionRead,
    /// HEAD of the newest version that was acknowledged at least [`BOUND`] ago.
    BoundedRead,
    LocalRead,
}

const WEAK_READS: [Operation; 3] = [
    Operation::SessionRead,
    Operation::BoundedRead,
    Operation::LocalRead,
];
const BOUND: Duration = Duration::from_secs(1);

/// The operations that each client of a region cycles through, and its longest pause in
/// milliseconds. Readers are separate clients, so that they continue while writes hang.
const SCRIPTS: [(&[Operation], u64); 7] = [
    (
        &[
            Operation::Put,
            Operation::Swap,
            Operation::Delete,
            Operation::Swap,
        ],
        400,
    ),
    (
        &[
            Operation::Get,
            Operation::List,
            Operation::Get,
            Operation::ListVersions,
        ],
        300,
    ),
    (&[Operation::AddVersion(ASYNC)], 1500),
    (
        &[
            Operation::AddVersion(SEMI_SYNC),
            Operation::AddVersion(SYNC),
        ],
        1500,
    ),
    (&[Operation::SessionRead], 600),
    (&[Operation::BoundedRead], 600),
    (&[Operation::LocalRead], 1000),
];

/// A version whose PUT returned 200.
#[derive(Debug, Clone)]
pub(super) struct Acknowledged {
    pub(super) version: Version,
    pub(super) body: Body,
    pub(super) at: SystemTime,
    token: String,
}

/// The clients of all regions and their recorded results.
#[derive(Default)]
pub(super) struct Clients {
    seed: u64,
    gateways: BTreeMap<Site, Client>,
    history: History,
    acknowledged: Mutex<Vec<Acknowledged>>,
    /// The start time of the latest successful operation of each kind in each region.
    succeeded: Mutex<BTreeMap<(Site, Operation), u64>>,
    last_errors: Mutex<BTreeMap<(Site, Operation), String>>,
    failures: AtomicU64,
    is_stopped: AtomicBool,
}

/// Sets a flag on drop, including during a panic.
pub(super) struct StopOnDrop<'a>(pub(super) &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl Clients {
    /// The buckets of the commit modes must exist.
    pub(super) fn new(lab: &Lab, seed: u64) -> Self {
        lab.admin(
            Site::East,
            &["bucket", "create", CONTENDED, "--policy", ASYNC],
        );
        let gateways = lab
            .regions
            .iter()
            .map(|&site| (site, lab.client(site)))
            .collect();
        Self {
            seed,
            gateways,
            ..Self::default()
        }
    }

    /// Runs the clients while `faults` runs.
    pub(super) fn during<T>(&self, faults: impl FnOnce() -> T) -> T {
        self.is_stopped.store(false, Ordering::SeqCst);
        let mut seeds = Random::new(self.seed);
        thread::scope(|scope| {
            let _stop = StopOnDrop(&self.is_stopped);
            for &site in self.gateways.keys() {
                for (script, pause_ms) in SCRIPTS {
                    let random = Random::new(seeds.next());
                    scope.spawn(move || self.work(site, script, pause_ms, random));
                }
            }
            faults()
        })
    }

    fn work(&self, site: Site, script: &[Operation], pause_ms: u64, mut random: Random) {
        let _stop = StopOnDrop(&self.is_stopped);
        for &operation in script
            .iter()
            .cycle()
            .take_while(|_| !self.is_stopped.load(Ordering::SeqCst))
        {
            let began = self.now();
            if let Err(error) = self.perform(&self.gateways[&site], operation, &mut random) {
                self.failures.fetch_add(1, Ordering::SeqCst);
                self.last_errors
                    .lock()
                    .unwrap()
                    .insert((site, operation), error);
                thread::sleep(Duration::from_millis(500));
            } else {
                self.succeeded
                    .lock()
                    .unwrap()
                    .insert((site, operation), began);
            }
            thread::sleep(Duration::from_millis(random.below(pause_ms)));
        }
    }

    /// The logical time of the history.
    pub(super) fn now(&self) -> u64 {
        self.history.now()
    }

    /// The kinds of writes and strong reads that began in a region after `since`, and succeeded.
    pub(super) fn served_by_leader_since(&self, site: Site, since: u64) -> Vec<Operation> {
        let mut served = self.succeeded_since(site, since);
        served.retain(|it| !WEAK_READS.contains(it));
        served
    }

    fn succeeded_since(&self, site: Site, since: u64) -> Vec<Operation> {
        let succeeded = self.succeeded.lock().unwrap();
        let later = succeeded
            .iter()
            .filter(|&(&(at, _), &began)| at == site && began > since);
        later.map(|(&(_, operation), _)| operation).collect()
    }

    /// Waits until each of the operations has begun and succeeded in each of the regions.
    pub(super) fn await_success(&self, sites: &[Site], operations: &[Operation]) {
        let now = self.now();
        for &site in sites {
            for &operation in operations {
                eventually(&format!("{operation:?} succeeds in {site:?}"), || {
                    assert!(
                        !self.is_stopped.load(Ordering::SeqCst),
                        "a client got a wrong answer"
                    );
                    match self.succeeded_since(site, now).contains(&operation) {
                        true => Ok(()),
                        false => Err(format!(
                            "{:?}",
                            self.last_errors.lock().unwrap().get(&(site, operation))
                        )),
                    }
                });
            }
        }
    }

    /// Waits until every kind of operation has succeeded in every region.
    pub(super) fn await_full_service(&self) {
        let sites: Vec<Site> = self.gateways.keys().copied().collect();
        self.await_success(&sites, &SCRIPTS.map(|(script, _)| script).concat());
    }

    pub(super) fn acknowledged(&self) -> Vec<Acknowledged> {
        self.acknowledged.lock().unwrap().clone()
    }

    /// Lists everything once more in the regions, and checks that the history is linearizable.
    pub(super) fn check(&self, sites: &[Site]) {
        for client in sites.iter().map(|site| &self.gateways[site]) {
            eventually("keys are listed", || self.list(client));
            for bucket in MODES {
                eventually("versions are listed", || self.list_versions(client, bucket));
            }
        }
        println!(
            "seed {}: {} events are linearizable, {} acknowledged versions are listed, {} requests got 503 or no answer",
            self.seed,
            self.history.check(),
            self.acknowledged().len(),
            self.failures.load(Ordering::SeqCst)
        );
    }

    fn perform(
        &self,
        client: &Client,
        operation: Operation,
        random: &mut Random,
    ) -> Result<(), String> {
        let key = *random.pick(&KEYS);
        // Below 64 KiB an object is stored as copies, above it is erasure-coded.
        let body = Body::new(random.between(100, 130_000));
        let put = |bucket| Call::object("PUT", bucket, key).body(&body.bytes());
        match operation {
            Operation::Put => self.write(client, key, &put(CONTENDED), &[], KeyOperation::Write),
            Operation::Delete => self.write(
                client,
                key,
                &Call::object("DELETE", CONTENDED, key),
                &[],
                KeyOperation::Write,
            ),
            Operation::Swap => {
                let seen = self.read(client, "HEAD", key)?;
                let call = match &seen {
                    Some(etag) => put(CONTENDED).header("if-match", &format!("\"{etag}\"")),
                    None => put(CONTENDED).header("if-none-match", "*"),
                };
                self.write(client, key, &call, &[404, 409, 412], |value| {
                    KeyOperation::Swap(seen, value)
                })
            }
            Operation::Get => self.read(client, "GET", key).map(drop),
            Operation::List => self.list(client),
            Operation::AddVersion(bucket) => {
                let answer = attempt(client, &put(bucket).header(SESSION, "new"), &[200])?;
                self.acknowledged.lock().unwrap().push(Acknowledged {
                    version: Version::written(bucket, key, &answer),
                    body,
                    at: SystemTime::now(),
                    token: answer.header(SESSION).expect("a token").to_owned(),
                });
                Ok(())
            }
            Operation::ListVersions => self.list_versions(client, random.pick::<&str>(&MODES)),
            Operation::SessionRead => {
                let last = self.acknowledged_before(SystemTime::now())?;
                let head = last.version.call("HEAD").header(READ, "session");
                attempt(client, &head.header(SESSION, &last.token), &[200]).map(drop)
            }
            Operation::BoundedRead => {
                let last = self.acknowledged_before(SystemTime::now() - BOUND)?;
                let mode = format!("bounded={}ms", BOUND.as_millis());
                attempt(
                    client,
                    &last.version.call("HEAD").header(READ, &mode),
                    &[200],
                )
                .map(drop)
            }
            Operation::LocalRead => {
                let head = Call::object("HEAD", CONTENDED, key).header(READ, "local");
                attempt(client, &head, &[200, 404]).map(drop)
            }
        }
    }

    fn acknowledged_before(&self, time: SystemTime) -> Result<Acknowledged, String> {
        let all = self.acknowledged.lock().unwrap();
        let last = all.iter().rfind(|it| it.at <= time).cloned();
        last.ok_or_else(|| "no version is acknowledged yet".to_owned())
    }

    /// Sends a write and records it. A write that gets one of the `refusals` is not recorded, so
    /// the check fails if its value is ever read.
    fn write(
        &self,
        client: &Client,
        key: &str,
        call: &Call,
        refusals: &[u16],
        act: impl FnOnce(Value) -> KeyOperation,
    ) -> Result<(), String> {
        let value = (call.method == "PUT").then(|| md5_hex(&call.body));
        let began = self.now();
        let answer = attempt(client, call, &[&[200, 204], refusals].concat());
        match &answer {
            Ok(answer) if refusals.contains(&answer.status) => {}
            Ok(_) => self.history.record_response(key, began, act(value)),
            Err(_) => self.history.unanswered(key, began, value),
        }
        answer.map(drop)
    }

    fn read(&self, client: &Client, method: &str, key: &str) -> Result<Value, String> {
        let began = self.now();
        let answer = attempt(client, &Call::object(method, CONTENDED, key), &[200, 404])?;
        let value = (answer.status == 200).then(|| answer.etag());
        self.history
            .record_response(key, began, KeyOperation::Read(value.clone()));
        if method == "GET" && value.is_some() {
            assert_eq!(
                md5_hex(&answer.body),
                answer.etag(),
                "{key} has wrong bytes"
            );
        }
        Ok(value)
    }

    fn list(&self, client: &Client) -> Result<(), String> {
        let began = self.now();
        let call = Call::new("GET", &format!("/{CONTENDED}")).query("list-type", "2");
        let page = Element::parse(&attempt(client, &call, &[200])?.body);
        for key in KEYS {
            let entry = page.all("Contents").find(|it| it.text_of("Key") == key);
            let etag = entry.map(|it| it.text_of("ETag").trim_matches('"').to_owned());
            self.history
                .record_response(key, began, KeyOperation::Read(etag));
        }
        Ok(())
    }

    fn list_versions(&self, client: &Client, bucket: &str) -> Result<(), String> {
        let mut missing = self.acknowledged();
        let listed = versions::list(client, bucket)?;
        missing.retain(|it| it.version.bucket == bucket && !listed.contains(&it.version));
        assert!(
            missing.is_empty(),
            "acknowledged, but not listed: {missing:?}"
        );
        Ok(())
    }
}
