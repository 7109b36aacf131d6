//! The reference model: a full copy of each bucket, fork and snapshot.
//!
//! Each method sends its requests and makes the same change in the copies. Writes of objects are in [`super::writes`].

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::state::{Comparison, State, View};
use super::{Admin, alias, assert_error, create_snapshot, delete_snapshot, on_bucket, text};
use crate::support::client::{Call, Client};
use crate::support::lab::wait_until;
use crate::support::random::Random;
use crate::support::server::Server;
use crate::support::xml::Element;

/// These bound the cost of a comparison.
const MAX_SNAPSHOTS: usize = 8;
const MAX_FORKS: usize = 3;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    Unversioned,
    Versioned,
    /// Versioned, with a default retention in governance mode.
    Locked,
    /// A fork of this bucket.
    Fork(String),
}

#[derive(Clone)]
pub(super) struct Bucket {
    pub(super) kind: Kind,
    pub(super) present: State,
    pub(super) snapshots: BTreeMap<String, State>,
}

pub(super) struct Model {
    pub(super) client: Client,
    pub(super) admin: Admin,
    pub(super) random: Random,
    pub(super) buckets: BTreeMap<String, Bucket>,
    /// Printed if the test fails.
    pub(super) log: Vec<String>,
    names: u64,
}

impl Model {
    pub(super) fn new(server: &Server, seed: u64) -> Self {
        Self {
            client: server.client().persisting(),
            admin: Admin::new(server.admin),
            random: Random::new(seed),
            buckets: BTreeMap::new(),
            log: vec![format!("HOLDFAST_SNAPSHOT_SEED={seed}")],
            names: 0,
        }
    }

    pub(super) fn create_bucket(&mut self, name: &str, kind: Kind) {
        let create = on_bucket("PUT", name);
        let (create, setting) = match kind {
            Kind::Versioned => (create, Some(("versioning", VERSIONING))),
            Kind::Locked => (
                create.header("x-amz-bucket-object-lock-enabled", "true"),
                Some(("object-lock", DEFAULT_RETENTION)),
            ),
            Kind::Unversioned | Kind::Fork(_) => (create, None),
        };
        self.send(200, &create);
        if let Some((word, document)) = setting {
            self.configure(name, word, document);
        }
        self.add_bucket(name, kind, State::new());
    }

    fn add_bucket(&mut self, name: &str, kind: Kind, present: State) {
        let snapshots = BTreeMap::new();
        let bucket = Bucket {
            kind,
            present,
            snapshots,
        };
        self.buckets.insert(name.to_owned(), bucket);
    }

    pub(super) fn bucket(&mut self, name: &str) -> &mut Bucket {
        self.buckets.get_mut(name).expect("the bucket exists")
    }

    pub(super) fn bucket_names(&self) -> Vec<String> {
        self.buckets.keys().cloned().collect()
    }

    pub(super) fn views(&self) -> Vec<View> {
        let views = self.buckets.iter().flat_map(|(name, bucket)| {
            let snapshots = bucket.snapshots.keys().cloned().map(Some);
            snapshots.chain([None]).map(|snapshot| View {
                bucket: name.clone(),
                snapshot,
            })
        });
        views.collect()
    }

    pub(super) fn state(&self, view: &View) -> &State {
        let bucket = &self.buckets[&view.bucket];
        let snapshot = view.snapshot.as_ref();
        snapshot.map_or(&bucket.present, |name| &bucket.snapshots[name])
    }

    /// The bucket and the name of every snapshot.
    fn snapshots(&self) -> Vec<(String, String)> {
        let views = self.views().into_iter();
        let snapshots = views.filter_map(|it| Some((it.bucket, it.snapshot?)));
        snapshots.collect()
    }

    pub(super) fn new_name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}-{}", self.names)
    }

    /// Random steps, mostly writes.
    pub(super) fn steps(&mut self, count: u64) {
        for _ in 0..count {
            let (buckets, snapshots) = (self.bucket_names(), self.snapshots());
            let bucket = self.random.pick(&buckets).clone();
            let past = (!snapshots.is_empty()).then(|| self.random.pick(&snapshots).clone());
            match (self.random.below(100), past) {
                (0..7, _) => drop(self.snapshot(&bucket)),
                (7..10, Some((bucket, name))) => self.diff(&bucket, &name),
                (10..12, Some((bucket, name))) => self.random_restore(&bucket, &name),
                (12..14, Some((bucket, name))) if self.forks().len() < MAX_FORKS => {
                    self.fork(&bucket, &name);
                }
                (14..15, _) if self.is_leaf_fork(&bucket) => self.delete_fork(&bucket),
                _ => self.random_write(&bucket),
            }
            self.trim_snapshots();
        }
    }

    /// Deletes snapshots in any order, so that pruning meets gaps between the remaining ones.
    pub(super) fn trim_snapshots(&mut self) {
        while self.snapshots().len() > MAX_SNAPSHOTS {
            let snapshots = self.snapshots();
            let (bucket, name) = self.random.pick(&snapshots);
            self.delete_snapshot(bucket, name);
        }
    }

    /// Compares every object and some listings of every view.
    pub(super) fn compare(&mut self, when: &str) {
        self.log.push(format!("comparing {when}"));
        let mut random = Random::new(self.random.next());
        for view in &self.views() {
            self.comparison(view, &mut random).everything();
        }
        for (name, bucket) in &self.buckets {
            let call = on_bucket("GET", name).flag("x-holdfast-snapshots");
            let page = Element::parse(&self.client.expect(200, &call).body);
            let listed = page.all("Snapshot").map(|it| it.text_of("Name"));
            let expected = bucket.snapshots.keys().map(String::as_str);
            let listed: BTreeSet<&str> = listed.collect();
            assert_eq!(listed, expected.collect(), "the snapshots of {name}");
        }
    }

    fn comparison<'a>(&'a self, view: &'a View, random: &'a mut Random) -> Comparison<'a> {
        Comparison {
            client: &self.client,
            view,
            expected: self.state(view),
            random,
        }
    }

    fn compare_present(&mut self, bucket: &str) {
        let mut random = Random::new(self.random.next());
        let view = View {
            bucket: bucket.to_owned(),
            snapshot: None,
        };
        self.comparison(&view, &mut random).everything();
    }

    /// Takes a snapshot by an S3 request, and returns its name.
    pub(super) fn snapshot(&mut self, bucket: &str) -> String {
        let name = self.new_name("s");
        let created = Element::parse(&self.send(200, &create_snapshot(bucket, &name)).body);
        assert_eq!(created.text_of("Alias"), alias(bucket, &name));
        self.record_snapshot(bucket, &name);
        name
    }

    fn record_snapshot(&mut self, bucket: &str, name: &str) {
        let bucket = self.bucket(bucket);
        let state = bucket.present.clone();
        bucket.snapshots.insert(name.to_owned(), state);
    }

    pub(super) fn delete_snapshot(&mut self, bucket: &str, name: &str) {
        self.send(204, &delete_snapshot(bucket, name));
        self.bucket(bucket).snapshots.remove(name);
        let listed = self.client.send(&on_bucket("GET", &alias(bucket, name)));
        assert_error(&listed, 404, "NoSuchBucket");
    }

    pub(super) fn delete_snapshots_of(&mut self, bucket: &str) {
        for name in self.buckets[bucket].snapshots.clone().keys() {
            self.delete_snapshot(bucket, name);
        }
    }

    /// Checks the diff between a snapshot and another view of its bucket, which may be older.
    pub(super) fn diff(&mut self, bucket: &str, from: &str) {
        let mut views = self.views();
        views.retain(|it| it.bucket == bucket);
        let to = self.random.pick(&views);
        let mut first = Call::new("GET", &format!("/admin/v1/buckets/{bucket}/diff"));
        first = first.query("from", from).query("limit", "3");
        if let Some(name) = &to.snapshot {
            first = first.query("to", name);
        }
        self.log.push(first.target());
        let (mut call, mut found) = (Some(first.clone()), BTreeMap::new());
        while let Some(this) = call {
            let page: Value =
                serde_json::from_slice(&self.admin.0.expect(200, &this).body).unwrap();
            for entry in page["entries"].as_array().unwrap() {
                let etags = ["from", "to"].map(|it| entry[it]["etag"].as_str().map(str::to_owned));
                let repeated = found.insert(text(&entry["key"]), etags);
                assert_eq!(repeated, None, "{entry} is listed twice");
            }
            let next = page["next"].as_str();
            call = next.map(|next| first.clone().query("after", next));
        }
        let states = [&self.buckets[bucket].snapshots[from], self.state(to)];
        for key in states.iter().flat_map(|it| it.keys()).chain(found.keys()) {
            let [old, new] = states.map(|state| state.get(key));
            let etags = [old, new].map(|object| object.map(|it| it.etag.clone()));
            match found.get(key) {
                // An equal object may be listed: the model does not track its encryption and its class.
                Some(listed) => assert!(
                    *listed == etags && old.or(new).is_some(),
                    "{key}: {listed:?}"
                ),
                None => assert!(old == new, "the diff lacks {key}: {found:?}"),
            }
        }
    }

    fn random_restore(&mut self, bucket: &str, snapshot: &str) {
        let prefix = *self.random.pick(&["", "", "a", "b/"]);
        let keep_new = self.random.percent(25);
        let undo = self.restore(bucket, snapshot, prefix, keep_new);
        if self.random.percent(40) {
            self.restore(bucket, &undo, prefix, false);
        }
    }

    /// Restores a snapshot, and returns the snapshot that undoes it.
    pub(super) fn restore(
        &mut self,
        bucket: &str,
        snapshot: &str,
        prefix: &str,
        keep_new: bool,
    ) -> String {
        let path = format!("buckets/{bucket}/restore");
        let request = json!({"point": snapshot, "prefix": prefix, "keep_new": keep_new});
        let undo = text(&self.administer(202, "POST", &path, &request)["undo_snapshot"]);
        self.record_snapshot(bucket, &undo);
        let ended = self.admin.await_document(&path, |it| it["state"] == "done");
        assert_eq!(ended["skipped"], 0, "{ended}");

        let Bucket {
            present, snapshots, ..
        } = self.bucket(bucket);
        let mut old = snapshots[snapshot].clone();
        old.retain(|key, _| key.starts_with(prefix));
        let len_before = present.len();
        present.retain(|key, _| keep_new || !key.starts_with(prefix) || old.contains_key(key));
        assert_eq!(ended["deleted"], len_before - present.len(), "{ended}");
        present.extend(old);
        self.compare_present(bucket);
        undo
    }

    pub(super) fn forks(&self) -> Vec<String> {
        let mut names = self.bucket_names();
        names.retain(|it| matches!(self.buckets[it].kind, Kind::Fork(_)));
        names
    }

    pub(super) fn is_leaf_fork(&self, name: &str) -> bool {
        let is_child = |it: &Bucket| it.kind == Kind::Fork(name.to_owned());
        matches!(self.buckets[name].kind, Kind::Fork(_)) && !self.buckets.values().any(is_child)
    }

    /// Creates a fork, and returns its name.
    pub(super) fn fork(&mut self, base: &str, snapshot: &str) -> String {
        let name = self.new_name("fork");
        let request = json!({"name": name, "base": base, "point": snapshot});
        self.administer(201, "POST", "forks", &request);
        let state = self.buckets[base].snapshots[snapshot].clone();
        self.add_bucket(&name, Kind::Fork(base.to_owned()), state);
        name
    }

    pub(super) fn detach(&mut self, fork: &str) {
        self.administer(202, "POST", &format!("forks/{fork}/detach"), &Value::Null);
        // The worker copies the inherited objects meanwhile.
        (0..10).for_each(|_| self.random_write(fork));
        wait_until("the fork is detached", || {
            let shown = self
                .admin
                .try_send("GET", &format!("forks/{fork}"), &Value::Null)
                .unwrap();
            shown.status == 404 || shown.shown().contains("detached")
        });
        self.bucket(fork).kind = Kind::Unversioned;
    }

    pub(super) fn delete_fork(&mut self, fork: &str) {
        self.delete_snapshots_of(fork);
        self.administer(202, "DELETE", &format!("forks/{fork}"), &Value::Null);
        self.buckets.remove(fork);
    }

    #[track_caller]
    fn administer(&mut self, status: u16, method: &str, path: &str, body: &Value) -> Value {
        self.log.push(format!("{method} {path} {body}"));
        self.admin.expect(status, method, path, body)
    }
}

impl Drop for Model {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the model's steps:\n{}", self.log.join("\n"));
        }
    }
}

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const DEFAULT_RETENTION: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
    <DefaultRetention><Mode>GOVERNANCE</Mode><Years>1</Years></DefaultRetention></Rule></ObjectLockConfiguration>";
