//! Snapshots, their diffs and the change feed. The reference keeps a full copy of each snapshot under its alias.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::plan::Feature;
use crate::reference::{Bucket, Version};
use crate::requests::{bucket_and_key, items, on_bucket, text};
use crate::run::Run;
use crate::s3::retention::Lock;
use crate::support::client::{Call, encode};
use crate::support::xml::Element;

/// Bounds the cost of a comparison.
const MAX_SNAPSHOTS: usize = 8;

pub(crate) fn alias(bucket: &str, snapshot: &str) -> String {
    format!("{bucket}--{snapshot}-s3alias")
}

/// The bucket and the snapshot of an alias.
pub(crate) fn split_alias(alias: &str) -> Option<(&str, &str)> {
    alias.strip_suffix("-s3alias")?.split_once("--")
}

/// Converts a read from an alias to one that names the snapshot in a header.
pub(crate) fn by_header(call: &Call) -> Option<Call> {
    let (alias, _) = bucket_and_key(call);
    let (bucket, snapshot) = split_alias(alias)?;
    let mut call = call.clone().header("x-holdfast-as-of", snapshot);
    call.path = call.path.replacen(alias, bucket, 1);
    Some(call)
}

/// Returns whether two states of a key are equal for clients, apart from dates and locks.
pub(crate) fn are_alike(a: Option<&Version>, b: Option<&Version>) -> bool {
    let [a, b] = [a, b].map(|it| it.map(|it| (&it.etag, &it.headers, &it.tags, it.customer_key)));
    a == b
}

impl Run {
    pub(crate) fn snapshot(&mut self) {
        let bucket = self.some_bucket();
        if self.buckets[&bucket].is_importing() {
            let response =
                self.call(&on_bucket("POST", &bucket).query("x-holdfast-snapshot", "refused"));
            return self.refused(&response, (409, "InvalidBucketState"));
        }
        self.take_snapshot(&bucket);
        self.trim_snapshots();
        self.compare_snapshot_names(&bucket);
    }

    /// Takes a snapshot and returns its alias.
    pub(crate) fn take_snapshot(&mut self, bucket: &str) -> String {
        let name = self.new_name("s");
        let created = self.expect(
            200,
            &on_bucket("POST", bucket).query("x-holdfast-snapshot", &name),
        );
        assert_eq!(
            Element::parse(&created.body).text_of("Alias"),
            alias(bucket, &name)
        );
        self.record_snapshot(bucket, &name)
    }

    pub(crate) fn record_snapshot(&mut self, bucket: &str, name: &str) -> String {
        self.used(bucket, Feature::Snapshots);
        let held = &self.buckets[bucket];
        let past = |it: &Version| Version {
            id: "null".to_owned(),
            lock: Lock::default(),
            ..it.clone()
        };
        let snapshot = Bucket {
            snapshot_of: Some(bucket.to_owned()),
            keys: held
                .visible()
                .map(|(key, it)| (key.clone(), vec![past(it)]))
                .collect(),
            features: held.features.clone(),
            ..Bucket::default()
        };
        self.buckets.insert(alias(bucket, name), snapshot);
        self.lift_history_limit(bucket);
        alias(bucket, name)
    }

    /// Keeps a byte quota from limiting the bucket's history. That limit acts seconds late, so the
    /// reference can't predict its refusals.
    pub(crate) fn lift_history_limit(&mut self, bucket: &str) {
        let forks = self.buckets_where(|it| it.fork_of.as_deref() == Some(bucket));
        let has_history = !forks.is_empty() || !self.snapshots_of(bucket).is_empty();
        if has_history && self.buckets[bucket].quota.bytes.is_some() {
            self.set_history_setting(bucket, "max_bytes", json!(1_u64 << 50));
        }
    }

    fn set_history_setting(&mut self, bucket: &str, name: &str, value: Value) {
        let path = format!("buckets/{bucket}/history");
        let mut settings = self.admin("GET", &path, Value::Null)["settings"].clone();
        settings[name] = value;
        self.admin("PUT", &path, settings);
    }

    pub(crate) fn snapshots_of(&self, bucket: &str) -> Vec<String> {
        self.buckets_where(|it| it.snapshot_of.as_deref() == Some(bucket))
    }

    /// Deletes snapshots in any order, so that pruning meets gaps between the remaining ones.
    pub(crate) fn trim_snapshots(&mut self) {
        while self.buckets_where(Bucket::is_snapshot).len() > MAX_SNAPSHOTS {
            let alias = self.some_bucket_where(Bucket::is_snapshot).unwrap();
            self.compare_listing(&alias);
            self.delete_snapshot(&alias);
        }
    }

    pub(crate) fn delete_snapshot(&mut self, alias: &str) {
        let (bucket, name) = split_alias(alias).unwrap();
        self.expect(
            204,
            &on_bucket("POST", bucket).query("x-holdfast-snapshot-delete", name),
        );
        self.buckets.remove(alias);
        let listed = self.call(&on_bucket("GET", alias));
        self.refused(&listed, (404, "NoSuchBucket"));
    }

    pub(crate) fn compare_snapshot_names(&mut self, bucket: &str) {
        let page = Element::parse(
            &self
                .expect(200, &on_bucket("GET", bucket).flag("x-holdfast-snapshots"))
                .body,
        );
        let mut listed: Vec<_> = page
            .all("Snapshot")
            .map(|it| alias(bucket, it.text_of("Name")))
            .collect();
        listed.sort();
        assert_eq!(listed, self.snapshots_of(bucket));
    }

    /// Checks the diff between a snapshot and another view of its bucket, which may be older.
    pub(crate) fn diff(&mut self) {
        let Some(from) = self.some_bucket_where(Bucket::is_snapshot) else {
            return;
        };
        let (bucket, _) = split_alias(&from).unwrap();
        let other = self
            .some_bucket_where(|it| it.snapshot_of.as_deref() == Some(bucket))
            .unwrap();
        let to_present = (self.random.percent(30) || other == from) && !self.is_busy(bucket);
        self.compare_diff(&from, if to_present { bucket } else { &other });
    }

    pub(crate) fn compare_diff(&mut self, from: &str, to: &str) {
        let (bucket, name) = split_alias(from).unwrap();
        let mut first = format!(
            "buckets/{bucket}/diff?from={name}&limit={}",
            self.random.pick(&[3, 20, 100])
        );
        if let Some((_, name)) = split_alias(to) {
            first += &format!("&to={name}");
        }
        let (mut next, mut found) = (Some(first.clone()), BTreeMap::new());
        while let Some(path) = next {
            let page = self.report(&path);
            for entry in items(&page["entries"]) {
                let etags = ["from", "to"].map(|it| entry[it]["etag"].as_str().map(str::to_owned));
                assert_eq!(
                    found.insert(text(&entry["key"]), etags),
                    None,
                    "{entry} is listed twice"
                );
            }
            next = page["next"]
                .as_str()
                .map(|it| format!("{first}&after={}", encode(it, false)));
        }
        let views = [from, to].map(|it| &self.buckets[it]);
        for key in views
            .iter()
            .flat_map(|it| it.keys.keys())
            .chain(found.keys())
        {
            let [old, new] = views.map(|it| it.current(key));
            let etags = [old, new].map(|it| it.map(|it| it.etag.clone()));
            match found.get(key) {
                // An equal object may be listed: the reference has no data keys and no ACLs.
                Some(listed) => assert!(
                    *listed == etags && old.or(new).is_some(),
                    "{key}: {listed:?}"
                ),
                None => assert!(are_alike(old, new), "the diff lacks {key}: {found:?}"),
            }
        }
    }

    /// The feed must name every key that some requests have changed, in the order of each key's changes.
    pub(crate) fn change_feed(&mut self) {
        let Some(bucket) = self.some_bucket_where(|it| it.is_writable() && !it.is_importing())
        else {
            return;
        };
        self.set_history_setting(&bucket, "feed_seconds", json!(3600));
        let before = self.buckets[&bucket].clone();
        self.traffic(Some(&bucket), 20);
        let after = &self.buckets[&bucket];
        let keys = before.keys.keys().chain(after.keys.keys());
        let mut missing: BTreeSet<String> = keys
            .filter(|key| !are_alike(before.current(key), after.current(key)))
            .cloned()
            .collect();
        let (mut cursor, mut sequences) = (String::new(), BTreeMap::new());
        self.poll(|run| {
            let call = on_bucket("GET", &bucket).query("x-holdfast-changes", &cursor);
            let page = Element::parse(&run.expect(200, &call).body);
            for change in page.all("Change") {
                let key = crate::s3::lists::decoded(
                    change.text_of("Key"),
                    page.get("EncodingType").is_some(),
                );
                let sequence: u64 = change.text_of("Sequence").parse().unwrap();
                missing.remove(&key);
                assert!(
                    sequences.insert(key, sequence) < Some(sequence),
                    "{change:?} is out of order"
                );
            }
            page.text_of("NextCursor").clone_into(&mut cursor);
            missing
                .first()
                .map_or(Ok(()), |key| Err(format!("the feed lacks {key:?}")))
        });
        self.set_history_setting(&bucket, "feed_seconds", Value::Null);
    }
}
