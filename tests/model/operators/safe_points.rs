//! After the loss of the west, the east's safe point is a state of the reference that is no older than its reported
//! time, and all its objects can be read.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::regions::EAST;
use crate::features::snapshots::alias;
use crate::outcome::now_ms;
use crate::reference::Version;
use crate::requests::{items, text};
use crate::run::Run;
use crate::s3::wishes::with_key;
use crate::support::client::Call;

const NAME: &str = "safe-point";

type State = BTreeMap<String, Version>;

/// The states of one bucket, each with a time at which it was current.
pub(crate) struct Trail {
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

    /// Waits until the point is the bucket's present state.
    pub(super) fn await_current_point(&mut self, bucket: &str) {
        self.await_report("replication", |it| {
            Self::safe_point(it, bucket)
                .is_some_and(|it| it["as_of_ms"].is_u64() && it["changes"] == 0)
        });
    }

    pub(super) fn begin_trail(&mut self, bucket: &str) {
        self.await_current_point(bucket);
        self.trail = Some(Trail {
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

    /// Names the point while the west is only down. It may have advanced since the report, but can't be older.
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

    pub(super) fn compare_safe_point(&mut self) {
        self.extend_trail();
        let Trail {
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
        assert!(
            states.windows(2).any(is_between),
            "the safe point of {bucket} is no state since {reported_ms}: {:?}",
            seen.keys()
        );

        let report = self.report("replication");
        let of_losses = report.get("loss_points").into_iter().flat_map(items);
        let mut kept =
            Vec::from_iter(of_losses.map(|it| (text(&it["bucket"]), text(&it["snapshot"]))));
        kept.push((bucket, NAME.to_owned()));
        for (bucket, name) in kept {
            self.admin(
                "POST",
                &format!("buckets/{bucket}/delete-snapshots"),
                json!({"names": [name]}),
            );
        }
    }
}
