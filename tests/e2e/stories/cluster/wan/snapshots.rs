//! Snapshots that are replicated to the other region, in buckets without other replication. They
//! share the lab of [`super::loss`].

use std::collections::BTreeMap;

use super::bodies::{Body, Scan};
use super::{attempt, items, retry};
use crate::stories::snapshots::alias;
use crate::support::client::{Call, Client};
use crate::support::cluster::Role;
use crate::support::lab::{Lab, Site, eventually, wait_until};
use crate::support::xml::Element;

/// The name prefix of these buckets.
pub(super) const PREFIX: &str = "snapshots-of-";

type State = BTreeMap<&'static str, Body>;

/// A bucket that is written in one region. Its snapshots `v1` and `v2` are complete in the other; `v3` names no region.
pub(super) struct Replicated {
    bucket: String,
    pub(super) home: Site,
    other: Site,
    v1: State,
    v2: State,
}

impl Replicated {
    pub(super) fn create(lab: &mut Lab, home: Site, other: Site) -> Self {
        let mut it = Self {
            bucket: format!("{PREFIX}{}", home.name()),
            home,
            other,
            v1: State::new(),
            v2: State::new(),
        };
        lab.client(home).create_bucket(&it.bucket);
        let mut state = State::new();
        it.write(
            lab,
            &mut state,
            &["manifest", "video", "unchanged", "dropped"],
        );
        it.snapshot(lab, &it.bucket, "v1");
        it.await_complete(lab, &it.bucket, "v1");
        it.assert_on_drives(lab, &state);
        it.v1 = state.clone();

        // Stop the other region's worker, which is the one that fetches its copies.
        lab.each(other, &[Role::Worker], |worker| assert!(worker.stop()));
        let skipped = it.write(lab, &mut state, &["video"]);
        it.write(lab, &mut state, &["manifest", "video"]);
        retry(
            &lab.client(home),
            &Call::object("DELETE", &it.bucket, "dropped"),
            204,
        );
        state.remove("dropped");
        it.snapshot(lab, &it.bucket, "v2");
        it.v2 = state.clone();
        // From here on, the bytes that are still to be copied belong only to the snapshot's
        // history.
        let later = it.write(lab, &mut state, &["manifest", "video", "added"]);
        lab.admin(home, &["snapshot", "create", &it.bucket, "v3"]);
        it.assert_v2_stays_pending(lab);
        lab.restart(other, &[Role::Worker]);
        it.await_complete(lab, &it.bucket, "v2");
        let scan = it.assert_on_drives(lab, &it.v2);
        let is_copied = |body: &Body| scan.has(*body);
        assert!(
            !skipped.iter().chain(&later).any(is_copied),
            "only snapshots cross the link"
        );
        it
    }

    /// Writes the keys in one group, and returns their bodies.
    fn write(&self, lab: &Lab, state: &mut State, keys: &[&'static str]) -> Vec<Body> {
        let (client, post) = (
            lab.client(self.home),
            Call::new("POST", &format!("/{}", self.bucket)),
        );
        let opened =
            Element::parse(&retry(&client, &post.clone().flag("x-holdfast-group"), 200).body);
        let id = opened.text_of("GroupId");
        for &key in keys {
            let body = Body::new(if key == "video" { 600_000 } else { 20_000 });
            let put = Call::object("PUT", &self.bucket, key).header("x-holdfast-group", id);
            retry(&client, &put.body(&body.bytes()), 200);
            state.insert(key, body);
        }
        retry(&client, &post.query("x-holdfast-group-commit", id), 200);
        keys.iter().map(|key| state[key]).collect()
    }

    fn snapshot(&self, lab: &Lab, bucket: &str, name: &str) {
        lab.admin(
            self.home,
            &[
                "snapshot",
                "create",
                bucket,
                name,
                "--region",
                self.other.name(),
            ],
        );
    }

    fn is_complete(&self, lab: &Lab, bucket: &str, name: &str) -> bool {
        let call = Call::new("GET", &format!("/{bucket}")).flag("x-holdfast-snapshots");
        let page = Element::parse(&retry(&lab.client(self.home), &call, 200).body);
        let snapshot = page.all("Snapshot").find(|it| it.text_of("Name") == name);
        let region = snapshot.and_then(|it| it.child("Region")).unwrap();
        assert_eq!(region.text_of("Name"), self.other.name());
        region.text_of("IsComplete") == "true"
    }

    fn await_complete(&self, lab: &Lab, bucket: &str, name: &str) {
        wait_until(&format!("{name} of {bucket} is complete"), || {
            self.is_complete(lab, bucket, name)
        });
    }

    /// Checks that `v2` stays incomplete. Two later snapshots of an empty bucket complete first,
    /// which proves that the worker has tried `v2`.
    fn assert_v2_stays_pending(&self, lab: &Lab) {
        let empty = format!("{}-empty", self.bucket);
        lab.client(self.home).create_bucket(&empty);
        for name in ["first", "second"] {
            self.snapshot(lab, &empty, name);
            self.await_complete(lab, &empty, name);
        }
        assert!(!Scan::of(&lab.drives(self.other)).has(self.v2["video"]));
        assert!(
            !self.is_complete(lab, &self.bucket, "v2"),
            "it is complete without its bytes"
        );
    }

    fn assert_on_drives(&self, lab: &Lab, state: &State) -> Scan {
        let scan = Scan::of(&lab.drives(self.other));
        for (key, body) in state {
            assert!(
                scan.has(*body),
                "{key} of a complete snapshot is not in {:?}",
                self.other
            );
        }
        scan
    }

    /// Both complete snapshots can be read in either region alone, also after a failover of the database.
    pub(super) fn compare_in(&self, lab: &Lab, site: Site) {
        for (name, state) in [("v1", &self.v1), ("v2", &self.v2)] {
            compare(&lab.client(site), &alias(&self.bucket, name), state);
        }
    }

    /// Restores the bucket in the other region. The home region must have been forgotten.
    pub(super) fn restore_in_the_other_region(&self, lab: &Lab) {
        let (client, bucket) = (lab.client(self.other), &self.bucket);
        for name in [bucket, &alias(bucket, "v3")] {
            eventually("the newest video is reported as lost", || {
                attempt(&client, &Call::object("GET", name, "video"), &[410])
            });
        }
        let restore = [
            "snapshot",
            "restore",
            bucket,
            "--newest-in",
            self.other.name(),
            "--yes",
        ];
        let restored = lab.admin(self.other, &restore);
        assert_eq!(restored["point"], "v2", "{restored}");
        assert_eq!(restored["state"], "done", "{restored}");
        assert_eq!(items(&restored["skipped_keys"]).count(), 0, "{restored}");
        compare(&client, bucket, &self.v2);
        self.compare_in(lab, self.other);
    }
}

fn compare(client: &Client, bucket: &str, expected: &State) {
    let page = Element::parse(&retry(client, &Call::new("GET", &format!("/{bucket}")), 200).body);
    let keys: Vec<&str> = page.all("Contents").map(|it| it.text_of("Key")).collect();
    assert_eq!(keys, Vec::from_iter(expected.keys().copied()), "{bucket}");
    for (key, body) in expected {
        let found = retry(client, &Call::object("GET", bucket, key), 200).body;
        assert!(found == body.bytes(), "{bucket}/{key} has other bytes");
    }
}
