//! Two regions that replicate everything to each other until the west is lost. The loss shows
//! whether the reports were accurate.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::features::restores::Scope;
use crate::outcome::now_ms;
use crate::plan::Feature;
use crate::reference::{Bucket, Version};
use crate::requests::{items, text};
use crate::run::Run;
use crate::s3::wishes::with_key;
use crate::support::client::{Call, encode};
use crate::support::cluster::{Process, WEST};
use crate::support::http::Response;
use crate::support::server::postgres;

pub(super) const EAST: &str = "us-east-1";

/// A bucket or an alias, a key, and a version id.
pub(super) type Place = [String; 3];

impl Run {
    pub(crate) fn add_west(&mut self) {
        self.server.cluster().add_region();
        self.server.restart();
        self.admin(
            "PATCH",
            "policies/default",
            json!({"regions": [{"region": EAST}, {"region": WEST}]}),
        );
    }

    pub(crate) fn admin_of_each_region(&mut self) -> Vec<SocketAddr> {
        let west = self
            .has_west
            .then(|| self.server.cluster().process("g2").admin);
        [self.server.admin].into_iter().chain(west).collect()
    }

    pub(super) fn await_copies(&mut self) {
        self.await_report("replication", |it| {
            it["owed"] == json!([]) && it["unsearched"] == json!([])
        });
        self.used_everywhere(Feature::Regions);
    }

    /// Checks that every version is in both regions once there is no backlog.
    pub(crate) fn compare_regions(&mut self) {
        if !self.has_west {
            return;
        }
        self.await_copies();
        let views = self.buckets_where(Bucket::is_ordinary);
        let view = self.random.pick(&views).clone();
        for (place, _, response) in self.read_all("HEAD", &[view]) {
            assert!(
                is_durable_in(&response, EAST) && is_durable_in(&response, WEST),
                "{place:?}: {}",
                response.shown()
            );
        }
    }

    /// Loses the west. The lost versions must be exactly those that `x-holdfast-durable-in`,
    /// `region plan` and `replication lost` predict or report.
    pub(crate) fn lose_region(&mut self) {
        self.end_background_work();
        for bucket in self.buckets_where(Bucket::is_writable) {
            self.abort_unfinished_writes(&bucket);
        }
        let bucket = self.some_bucket();
        let copied = self.take_snapshot(&bucket);
        self.await_copies();
        let copied_ms = now_ms();
        self.begin_trail(&bucket);
        self.write_without_copies(&bucket);

        let views = self.buckets_where(|_| true);
        let heads = self.read_all("HEAD", &views).into_iter();
        let (durable, at_risk): (Vec<_>, Vec<_>) = heads.partition(|it| is_durable_in(&it.2, EAST));
        let mut at_risk: BTreeSet<Place> = at_risk.into_iter().map(|it| it.0).collect();
        let mut planned = BTreeSet::new();
        for bucket in self.buckets_where(Bucket::is_writable) {
            planned.extend(
                self.listed_places(&format!("regions/{WEST}/alone?bucket={bucket}"), &bucket),
            );
        }
        self.forget_west();
        let (trailed, point) = self.compare_safe_point();
        let mut lost = self.find_lost(copied_ms);
        for (place, ..) in durable {
            assert!(!lost.contains(&place), "{place:?} was reported as durable");
        }
        let mut listed = self.listed_places("replication/lost?limit=100", "");
        // Objects of snapshots, and those that a fork inherits, are reported in the bucket that holds their rows.
        for places in [&mut lost, &mut at_risk, &mut planned, &mut listed] {
            places.retain(|[view, _, id]| self.buckets[view].is_ordinary() && id != "in-history");
        }
        assert_eq!(lost, at_risk, "x-holdfast-durable-in");
        assert_eq!(lost, planned, "region plan");
        assert_eq!(lost, listed, "replication lost");
        self.compare_recovery(&trailed, &point, &lost);

        self.restore_snapshot(&copied, Scope::default());
        for [view, key, id] in self.find_lost(copied_ms) {
            match self.buckets.get(&view) {
                Some(held) if held.is_snapshot() => self.delete_snapshot(&view),
                Some(held) if held.is_fork() => self.delete_bucket(&view),
                Some(_) => assert!(self.purge_version(&view, &key, &id)),
                None => {}
            }
        }
        self.await_pruning();
    }

    /// Pauses the copies into the region of this admin listener.
    pub(super) fn pause_copies(&mut self, admin: SocketAddr) {
        self.poll(|run| {
            run.try_admin_at(admin, "POST", "workers/copy/pause", Value::Null)?;
            let report = run.try_admin_at(admin, "GET", "workers", Value::Null)?;
            items(&report["workers"])
                .any(|it| it["name"] == "copy" && it["state"] == "paused")
                .then_some(())
                .ok_or_else(|| report.to_string())
        });
    }

    fn write_without_copies(&mut self, bucket: &str) {
        self.pause_copies(self.server.admin);
        self.traffic(None, 40);
        self.traffic(Some(bucket), 20);
        let snapshot = self.take_snapshot(bucket);
        self.traffic(Some(bucket), 10);
        if self.plan.has(Feature::Forks) {
            self.create_fork(&snapshot);
        }
        for bucket in self.buckets_where(Bucket::is_writable) {
            self.abort_unfinished_writes(&bucket);
        }
    }

    fn forget_west(&mut self) {
        self.server.cluster().west().for_each(Process::kill);
        self.server.cluster().leave_west_stopped();
        self.connections.gateways.truncate(1);
        self.has_west = false;
        self.admin(
            "PATCH",
            "policies/default",
            json!({"regions": [{"region": EAST}]}),
        );
        self.keep_safe_point();
        // Backdate the heartbeats, to skip the minute for which the region must have been
        // unreachable.
        let sql = "UPDATE processes SET seen_ms = seen_ms - 60000 WHERE detail LIKE '%\"west\"%'";
        assert!(postgres().run(
            "psql",
            &[
                "-qd",
                &self.server.variable("HOLDFAST_METADATA_URL"),
                "-c",
                sql
            ]
        ));
        self.poll(|run| {
            crate::support::lab::try_admin(run.server.admin, &["region", "forget", WEST, "--yes"])
        });
        self.admin("POST", "workers/copy/resume", Value::Null);
    }

    /// Reads all versions and returns the lost ones. Only those written after `copied_ms` may be
    /// lost.
    fn find_lost(&mut self, copied_ms: u64) -> BTreeSet<Place> {
        let mut lost = BTreeSet::new();
        for (place, version, response) in self.read_all("GET", &self.buckets_where(|_| true)) {
            if response.status == 200 {
                self.compare_body("GET", &response, &version.body);
            } else {
                self.refused(&response, (410, "ObjectLost"));
                assert!(
                    version.written.answered_ms >= copied_ms,
                    "{place:?} was reported as copied"
                );
                lost.insert(place);
            }
        }
        lost
    }

    /// Reads each version that has bytes.
    pub(super) fn read_all(
        &mut self,
        method: &str,
        views: &[String],
    ) -> Vec<(Place, Version, Response)> {
        let mut all = Vec::new();
        for view in views {
            for (key, versions) in self.buckets[view].keys.clone() {
                for version in versions.into_iter().filter(|it| !it.body.is_empty()) {
                    let place = [view.clone(), key.clone(), version.id.clone()];
                    let response = self.read_version(method, &place, &version);
                    all.push((place, version, response));
                }
            }
        }
        all
    }

    pub(super) fn read_version(
        &mut self,
        method: &str,
        [view, key, id]: &Place,
        version: &Version,
    ) -> Response {
        let call = Call::object(method, view, key).query("versionId", id);
        self.call(&with_key(call, version.customer_key))
    }

    /// Fetches all pages of a version list. Entries without a bucket belong to `bucket`.
    fn listed_places(&mut self, first: &str, bucket: &str) -> BTreeSet<Place> {
        let (mut next, mut places) = (Some(first.to_owned()), BTreeSet::new());
        while let Some(path) = next {
            let page = self.report(&path);
            let place = |it: &Value| {
                [
                    it["bucket"].as_str().unwrap_or(bucket).to_owned(),
                    text(&it["key"]),
                    text(&it["version_id"]),
                ]
            };
            places.extend(items(&page["versions"]).map(place));
            next = page["next"]
                .as_str()
                .map(|it| format!("{first}&after={}", encode(it, false)));
        }
        places
    }
}

pub(super) fn durable_in(response: &Response) -> &str {
    response.header("x-holdfast-durable-in").unwrap_or_default()
}

fn is_durable_in(response: &Response, region: &str) -> bool {
    durable_in(response).split(',').any(|it| it == region)
}
