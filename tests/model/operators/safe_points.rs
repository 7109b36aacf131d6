//! Checks the east's safe point after the loss of the west. It must be a state of the reference
//! that is no older than its reported time, and all its objects must be readable.
//! `replication restore` must restore nothing older, and must match its dry run.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::regions::{EAST, Place};
use crate::features::snapshots::alias;
use crate::outcome::now_ms;
use crate::reference::{Bucket, Version, Versioning};
use crate::requests::{items, text};
use crate::run::Run;
use crate::s3::wishes::with_key;
use crate::support::admin;
use crate::support::client::Call;

const NAME: &str = "safe-point";

pub(super) type State = BTreeMap<String, Version>;

/// The states of one bucket, each with a time at which it was current.
pub(crate) struct StateHistory {
    bucket: String,
    states: Vec<(u64, State)>,
    reported_ms: u64,
}

impl Run {
    fn safe_point(report: &Value, bucket: &str) -> Option<Value> {
        let mut points = report["safe_points"].as_array()?.iter();
        points
            .find(|it| it["bucket"] == bucket && it["region"] == EAST)
            .cloned()
    }

    /// Waits until the safe point is the bucket's current state.
    pub(super) fn await_current_point(&mut self, bucket: &str) {
        self.await_report("replication", |it| {
            Self::safe_point(it, bucket)
                .is_some_and(|it| it["as_of_ms"].is_u64() && it["changes"] == 0)
        });
    }

    pub(super) fn begin_trail(&mut self, bucket: &str) {
        self.await_current_point(bucket);
        self.trail = Some(StateHistory {
            bucket: bucket.to_owned(),
            states: Vec::new(),
            reported_ms: 0,
        });
        self.extend_trail();
    }

    pub(crate) fn extend_trail(&mut self) {
        if let Some(trail) = &mut self.trail {
            let visible = self.buckets[&trail.bucket].visible();
            trail.states.push((
                now_ms(),
                visible.map(|(key, it)| (key.clone(), it.clone())).collect(),
            ));
        }
    }

    /// Saves the safe point as a named snapshot while the west is down but not forgotten. It may
    /// have advanced since the report, but can't be older.
    pub(super) fn keep_safe_point(&mut self) {
        let report = self.report("replication");
        let trail = self.trail.as_mut().unwrap();
        trail.reported_ms = Self::safe_point(&report, &trail.bucket).unwrap()["as_of_ms"]
            .as_u64()
            .unwrap();
        let path = format!(
            "buckets/{}/safe-points/{EAST}/snapshots/{NAME}",
            trail.bucket
        );
        self.admin("POST", &path, Value::Null);
    }

    /// Checks the safe point. Returns the bucket, and the earliest state that matches it.
    pub(super) fn compare_safe_point(&mut self) -> (String, State) {
        self.extend_trail();
        let StateHistory {
            bucket,
            states,
            reported_ms,
        } = self.trail.take().unwrap();
        let (view, mut seen) = (alias(&bucket, NAME), BTreeMap::new());
        let mut versions = BTreeMap::<_, Vec<_>>::new();
        for (key, version) in states.iter().flat_map(|it| &it.1) {
            versions.entry(key).or_default().push(version);
        }
        for (key, mut versions) in versions {
            versions.dedup_by_key(|it| it.customer_key);
            let mut read = |it: &&Version| {
                self.call(&with_key(Call::object("GET", &view, key), it.customer_key))
            };
            let responses = Vec::from_iter(versions.iter().map(&mut read));
            match responses
                .into_iter()
                .find(|it| it.status == 200 || it.status == 404)
            {
                Some(response) if response.status == 200 => drop(seen.insert(key, response.body)),
                Some(_) => {}
                None => panic!("{key:?} of the safe point of {bucket} can't be read"),
            }
        }
        // A step may change several keys one after another.
        let is_between = |pair: &[(u64, State)]| {
            let has = |state: &State, key| {
                state.get(key).map(|it| &it.body[..]) == seen.get(key).map(|it| &it[..])
            };
            let mut keys = seen
                .keys()
                .copied()
                .chain(pair[0].1.keys())
                .chain(pair[1].1.keys());
            pair[1].0 >= reported_ms && keys.all(|key| has(&pair[0].1, key) || has(&pair[1].1, key))
        };
        let Some(pair) = states.windows(2).find(|it| is_between(it)) else {
            panic!(
                "the safe point of {bucket} is no state since {reported_ms}: {:?}",
                seen.keys()
            );
        };
        let mut point = State::new();
        for (key, version) in pair.iter().flat_map(|it| &it.1) {
            if seen.get(key).is_some_and(|it| it[..] == version.body[..]) {
                point.entry(key.clone()).or_insert_with(|| version.clone());
            }
        }
        self.delete_named_point(&bucket, NAME);
        (bucket, point)
    }

    fn delete_named_point(&mut self, bucket: &str, name: &str) {
        let path = format!("buckets/{bucket}/delete-snapshots");
        self.admin("POST", &path, json!({"names": [name]}));
    }

    /// Restores each ordinary bucket. The objects that come back are then purged, so the reference need not know them.
    pub(super) fn compare_recovery(
        &mut self,
        trailed: &str,
        point: &State,
        lost: &BTreeSet<Place>,
    ) {
        for bucket in self.buckets_where(Bucket::is_ordinary) {
            let (returned, failed) = self.restore_after_dry_run(&bucket);
            let listed = self.all_versions(&bucket, "");
            let newest = |key: &str| listed.iter().find(|it| it.key == key).unwrap();
            let held = &self.buckets[&bucket];
            for (key, old) in point.iter().filter(|_| bucket == trailed) {
                let place = held
                    .current(key)
                    .map(|it| [bucket.clone(), key.clone(), it.id.clone()]);
                match returned.get(key) {
                    Some(written_ms) => assert!(
                        newest(key).etag == old.etag || *written_ms >= old.written.sent_ms,
                        "{bucket}/{key} came back older than the safe point"
                    ),
                    // With versioning, a client may have deleted the surviving version.
                    None => assert!(
                        failed.contains(key)
                            || held.versioning != Versioning::Unversioned
                            || place.is_none_or(|it| !lost.contains(&it)),
                        "{bucket}/{key} is in the safe point, and did not come back"
                    ),
                }
            }
            for key in returned.keys() {
                assert!(self.purge_version(&bucket, key, &newest(key).id));
                self.bucket_mut(&bucket).may_differ.insert(key.clone());
            }
        }
        let report = self.report("replication");
        for point in report.get("loss_points").into_iter().flat_map(items) {
            self.delete_named_point(&text(&point["bucket"]), &text(&point["snapshot"]));
        }
    }

    /// Runs the restore after a dry run. Returns the restored keys with their objects' write times,
    /// and the keys that a quota rejected.
    fn restore_after_dry_run(&mut self, bucket: &str) -> (BTreeMap<String, u64>, BTreeSet<String>) {
        let mut words = vec!["replication", "restore", "--json", "--bucket", bucket];
        // The model expects each object with its own ACL, tags and encryption.
        words.push("--old-access");
        words.extend(self.random.percent(50).then_some("--undelete"));
        let [dry, real] = [&["--dry-run"][..], &[]].map(|more| {
            let output = admin::run(self.server.admin, &[&words[..], more].concat());
            serde_json::from_slice::<Value>(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
        });
        let [mut promised, returned] = [&dry, &real].map(|it| {
            let object = |it: &Value| (text(&it["key"]), it["written_ms"].as_u64().unwrap());
            BTreeMap::from_iter(items(&it["objects"]).map(object))
        });
        let is_refused = |key: &&String| {
            let place = format!("{bucket}/{key}: ");
            items(&real["failed"]).any(|it| text(it).starts_with(&place))
        };
        let failed = BTreeSet::from_iter(promised.keys().filter(is_refused).cloned());
        promised.retain(|key, _| !failed.contains(key));
        assert_eq!(
            promised, returned,
            "the dry run of {bucket}: {dry}, and then {real}"
        );
        match real["failed"] == json!([]) {
            true => assert_eq!(dry["restored"], real["restored"], "{dry}, and then {real}"),
            false => assert!(self.buckets[bucket].has_quota(), "{real}"),
        }
        (returned, failed)
    }
}
