//! Takes snapshots of several buckets during writes, until `kill -9`.
//!
//! One client makes numbered writes to each bucket in turn. A consistent snapshot is therefore the
//! state after one particular write, in all buckets. That write is no earlier than the last one
//! acknowledged before the request, and no later than the last one started before the response.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::thread;

use serde_json::json;

use super::snapshots::alias;
use crate::plan::Feature;
use crate::reference::Version;
use crate::requests::{admin_client, on_bucket, with_md5};
use crate::run::Run;
use crate::s3::objects::written_version;
use crate::s3::wishes::RequestedAttributes;
use crate::support::client::{Call, Client};
use crate::support::digest::md5_hex;
use crate::support::http::Response;
use crate::support::lab::wait_until;
use crate::support::random::Random;

use crate::support::xml::Element;

struct Load {
    client: Client,
    admin: Client,
    buckets: Vec<String>,
    /// The prefix of this round's keys and snapshot names.
    round: String,
    begun: AtomicU64,
    acknowledged: AtomicU64,
    /// The bucket and the id of the newest group.
    group: Mutex<Option<(String, String)>>,
    snapshots: AtomicU64,
    is_killed: AtomicBool,
}

/// A snapshot that was requested.
struct Requested {
    name: String,
    /// The last write that was acknowledged before the request.
    earliest: u64,
    /// The last write that the snapshot contained when it was first read. `None` if the kill came
    /// first.
    last_write: Option<u64>,
}

impl Run {
    /// Kills and restarts the server, and adds the snapshots to the reference.
    pub(crate) fn kill_under_load(&mut self) {
        self.repair_drives();
        let buckets = self.buckets_where(|it| {
            it.is_writable()
                && it.import.is_none()
                && it.link.is_none()
                && it.object_lock.is_none()
                && !it.has_quota()
        });
        if buckets.is_empty() {
            return;
        }
        let load = Load {
            client: self.client.clone(),
            admin: admin_client(self.server.admin),
            buckets,
            round: self.new_name("load"),
            begun: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
            group: Mutex::default(),
            snapshots: AtomicU64::new(0),
            is_killed: AtomicBool::new(false),
        };
        let wanted = self.random.between(3, 6);
        let requested = thread::scope(|scope| {
            let writer = scope.spawn(|| load.write_until_killed());
            let taker = scope.spawn(|| load.take_snapshots_until_killed());
            while load.snapshots.load(SeqCst) < wanted
                && !writer.is_finished()
                && !taker.is_finished()
            {
                thread::sleep(std::time::Duration::from_millis(self.random.between(1, 30)));
            }
            load.is_killed.store(true, SeqCst);
            self.server.kill();
            taker.join().unwrap()
        });
        self.server.restart();
        load.record(self, &requested);
        self.trim_snapshots();
    }
}

impl Load {
    fn write_until_killed(&self) {
        for number in 1.. {
            self.begun.store(number, SeqCst);
            if self.write(number).is_none() {
                return;
            }
            self.acknowledged.store(number, SeqCst);
        }
    }

    /// Returns the bucket and changes of write `number`. A key with `None` is deleted. Several
    /// changes form one group.
    fn changes(&self, number: u64) -> (&str, Vec<(String, Option<Version>)>) {
        let count = self.buckets.len() as u64;
        let put = |name: &str| {
            let bytes = Random::new(number).bytes(200);
            let etag = md5_hex(&bytes);
            (
                format!("{}/{name}", self.round),
                Some(written_version(bytes.into(), None, None, &etag)),
            )
        };
        let changes = match number / count % 2 {
            0 => vec![put("x"), put("y"), (put("z").0, None)],
            _ => vec![put("z")],
        };
        (&self.buckets[(number % count) as usize], changes)
    }

    fn write(&self, number: u64) -> Option<()> {
        let (bucket, changes) = self.changes(number);
        let mut group = None;
        if changes.len() > 1 {
            let opened = self.send(&on_bucket("POST", bucket).flag("x-holdfast-group"))?;
            let id = Element::parse(&opened.body).text_of("GroupId").to_owned();
            *self.group.lock().unwrap() = Some((bucket.to_owned(), id.clone()));
            group = Some(id);
        }
        for (key, object) in changes {
            let call = match object {
                Some(object) => with_md5(Call::object("PUT", bucket, &key), &*object.body),
                None => Call::object("DELETE", bucket, &key),
            };
            self.send(
                &group
                    .iter()
                    .fold(call, |call, id| call.header("x-holdfast-group", id)),
            )?;
        }
        if let Some(id) = group {
            self.send(&on_bucket("POST", bucket).query("x-holdfast-group-commit", &id))?;
        }
        Some(())
    }

    /// Sends a request until it succeeds. Returns `None` once the server is killed.
    fn send(&self, call: &Call) -> Option<Response> {
        loop {
            match self.client.try_send(call) {
                Ok(response) if response.status < 300 => return Some(response),
                _ if self.is_killed.load(SeqCst) => return None,
                // The inventory can abort a slow write on a busy machine.
                Ok(response) if response.shown().contains("write timed out") => {}
                other => panic!("{}: {:?}", call.shown(), other.map(|it| it.shown())),
            }
        }
    }

    fn take_snapshots_until_killed(&self) -> Vec<Requested> {
        let mut requested: Vec<Requested> = Vec::new();
        while !self.is_killed.load(SeqCst) {
            let earliest = self.acknowledged.load(SeqCst);
            if requested
                .last()
                .is_some_and(|it| it.earliest + 2 > earliest)
            {
                thread::sleep(std::time::Duration::from_millis(2));
                continue;
            }
            let name = format!("{}-{}", self.round, requested.len());
            let last_write = self.take_snapshot(&name, earliest);
            requested.push(Requested {
                name,
                earliest,
                last_write,
            });
            self.snapshots.fetch_add(1, SeqCst);
        }
        requested
    }

    fn request_snapshot(&self, name: &str) -> std::io::Result<Response> {
        let request = json!({"buckets": self.buckets, "name": name}).to_string();
        self.admin
            .try_send(&Call::new("POST", "/admin/v1/snapshots").body(request.as_bytes()))
    }

    /// This round's keys and ETags.
    fn list(&self, view: &str) -> Option<Vec<(String, String)>> {
        let list = on_bucket("GET", view).query("prefix", &format!("{}/", self.round));
        let page = Element::parse(&self.send(&list)?.body);
        let entry = |it: &Element| {
            (
                it.text_of("Key").to_owned(),
                it.text_of("ETag").trim_matches('"').to_owned(),
            )
        };
        Some(page.all("Contents").map(entry).collect())
    }

    fn take_snapshot(&self, name: &str, earliest: u64) -> Option<u64> {
        match self.request_snapshot(name) {
            Ok(response) if response.status == 201 => {}
            _ if self.is_killed.load(SeqCst) => return None,
            other => panic!("snapshot {name}: {:?}", other.map(|it| it.shown())),
        }
        let writes = earliest..=self.begun.load(SeqCst);
        let mut found = Vec::new();
        for bucket in &self.buckets {
            found.push(self.list(&alias(bucket, name))?);
        }
        Some(self.last_write_in(name, &found, writes))
    }

    /// This round's objects in a bucket after the writes up to `last`.
    fn state_after(&self, bucket: &str, last: u64) -> BTreeMap<String, Version> {
        let mut state = BTreeMap::new();
        let writes = (1..=last).map(|number| self.changes(number));
        for (key, object) in writes.filter(|it| it.0 == bucket).flat_map(|it| it.1) {
            match object {
                Some(object) => state.insert(key, object),
                None => state.remove(&key),
            };
        }
        state
    }

    /// Returns the number of the write after which the buckets had these keys and ETags. It must be
    /// in `writes`.
    fn last_write_in(
        &self,
        what: &str,
        found: &[Vec<(String, String)>],
        writes: RangeInclusive<u64>,
    ) -> u64 {
        let matches = |&last: &u64| {
            self.buckets.iter().zip(found).all(|(bucket, found)| {
                let expected = self.state_after(bucket, last).into_iter();
                expected
                    .map(|(key, it)| (key, it.etag))
                    .eq(found.iter().cloned())
            })
        };
        let last = writes.clone().find(matches);
        last.unwrap_or_else(|| {
            panic!("{what} is not the state after any write of {writes:?}: {found:?}")
        })
    }

    fn read_last_write(&self, snapshot: Option<&str>, earliest: u64) -> u64 {
        let read = |bucket: &String| {
            let name = snapshot.map_or(bucket.clone(), |it| alias(bucket, it));
            self.list(&name).expect("the server runs")
        };
        let found: Vec<_> = self.buckets.iter().map(read).collect();
        self.last_write_in(
            snapshot.unwrap_or("the present"),
            &found,
            earliest..=self.begun.load(SeqCst),
        )
    }

    /// A snapshot whose request was interrupted is either absent, or the worker completes it.
    fn finish(&self, snapshot: &Requested) -> u64 {
        let name = &snapshot.name;
        let repeated = self.request_snapshot(name).unwrap();
        assert!(matches!(repeated.status, 201 | 409), "{}", repeated.shown());
        for bucket in &self.buckets {
            let path = format!("/admin/v1/buckets/{bucket}/snapshots/{name}");
            wait_until(&path, || {
                self.admin.send(&Call::new("GET", &path)).status == 200
            });
        }
        self.read_last_write(Some(name), snapshot.earliest)
    }

    fn record(&self, run: &mut Run, requested: &[Requested]) {
        if let Some((bucket, id)) = &*self.group.lock().unwrap() {
            // The abort fails if the group was committed.
            self.client
                .send(&on_bucket("POST", bucket).query("x-holdfast-group-abort", id));
        }
        for snapshot in requested {
            let last = snapshot.last_write.unwrap_or_else(|| self.finish(snapshot));
            let again = self.read_last_write(Some(&snapshot.name), 0);
            assert_eq!(again, last, "snapshot {} has changed", snapshot.name);
            for name in &self.buckets {
                let (alias, headers) = (
                    run.record_snapshot(name, &snapshot.name),
                    run.kept_headers(name, &RequestedAttributes::default()),
                );
                for (key, version) in self.state_after(name, last) {
                    run.bucket_mut(&alias).publish(
                        &key,
                        Version {
                            headers: headers.clone(),
                            ..version
                        },
                        None,
                    );
                }
            }
        }
        let last = self.read_last_write(None, self.acknowledged.load(SeqCst));
        for name in &self.buckets {
            run.purge(name, &self.round);
            run.used(name, Feature::Restarts);
        }
        run.note(format!("killed after {last} writes of {}", self.round));
    }
}
