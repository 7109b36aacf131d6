//! Data that is copied between two regions: through a spool, before its upload is complete, or for
//! a pin.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use super::regions::{EAST, Place, durable_in};
use crate::reference::{Bucket, Version};
use crate::requests::{items, on_bucket};
use crate::run::Run;
use crate::support::client::Call;
use crate::support::cluster::{Role, WEST};
use crate::support::drives::data_files;
use crate::support::http::Response;
use crate::support::xml::Element;

const PIN: &str = "x-holdfast-pin";
const RELEASE: &str = "x-holdfast-pin-delete";

impl Run {
    /// Damaged, shortened and deleted spool files change no response and no report of durability.
    pub(crate) fn break_spools(&mut self) {
        self.without_copies(|run| {
            let uncopied = run.poll(|run| {
                run.traffic(None, 10);
                let mut found = run.durability(&run.buckets_where(Bucket::is_ordinary));
                found.retain(|it| !it.2.contains(','));
                (found.len() >= 3)
                    .then_some(found)
                    .ok_or_else(|| "too few versions are uncopied".to_owned())
            });
            let files = run.poll(|run| {
                run.read_in_each_region(&uncopied);
                let files = run.spool_files();
                (!files.is_empty())
                    .then_some(files)
                    .ok_or_else(|| "nothing is spooled".to_owned())
            });
            for file in files {
                let len = fs::metadata(&file).map_or(0, |it| it.len() as usize);
                // The node may have removed it.
                match run.random.below(3) {
                    0 => drop(fs::remove_file(file)),
                    1 => drop(fs::write(file, vec![0; len / 2])),
                    _ => drop(fs::write(file, run.random.bytes(len))),
                }
            }
            run.read_in_each_region(&uncopied);
        });
    }

    /// The parts of an open upload do not count as backlog, and don't delay the safe point.
    pub(crate) fn hold_parts(&mut self) {
        self.without_copies(|run| {
            let bucket = run.poll(|run| {
                let bucket = run.some_bucket_where(Bucket::is_ordinary).unwrap();
                (run.add_part(&bucket) > 0)
                    .then_some(bucket)
                    .ok_or_else(|| "no part was stored".to_owned())
            });
            run.focus = Some(bucket.clone());
            (0..3).for_each(|_| run.delete());
            run.focus = None;
            run.await_current_point(&bucket);
            let report = run.report("replication");
            assert_eq!(report["owed"], json!([]), "{report}");
        });
    }

    /// The west reads the objects of a ready pin from its own drives. Neither the pin nor its release changes where a
    /// version is durable.
    pub(crate) fn pin(&mut self) {
        let bucket = self.some_bucket_where(Bucket::is_ordinary).unwrap();
        let prefix = *self.random.pick(&["", "", "a"]);
        let call = |method, word| {
            let call = on_bucket(method, &bucket).flag(word);
            call.query("prefix", prefix).query("region", WEST)
        };
        if !self.has_west {
            let refusal = self.as_root(&call("POST", PIN));
            self.refused(&refusal, (400, "InvalidRequest"));
            assert_eq!(self.as_root(&call("POST", RELEASE)).status, 400);
            return assert_eq!(self.pin_state(&call("GET", PIN)), None);
        }
        self.end_background_work();
        self.await_copies();
        let budget = json!({"region": WEST, "reads": 0, "budget_bytes": 1 << 30});
        let only_pins = json!({"regions": [], "on_demand": [budget]});
        self.admin("PATCH", "policies/default", only_pins);
        self.traffic(Some(&bucket), 30);
        let versions = self.durability(std::slice::from_ref(&bucket));

        assert_eq!(self.as_root(&call("POST", PIN)).status, 200);
        self.poll(|run| match run.pin_state(&call("GET", PIN)) {
            Some(state) if state == "ready" => Ok(()),
            state => Err(format!("the pin is {state:?}")),
        });
        let visible = self.buckets[&bucket].visible();
        let pinned = visible.filter(|(key, it)| key.starts_with(prefix) && !it.body.is_empty());
        for (key, version) in Vec::from_iter(pinned.map(|it| (it.0.clone(), it.1.clone()))) {
            let place = [bucket.clone(), key, version.id.clone()];
            let response = self.read_through("g2", &place, &version);
            let source = response.header("x-holdfast-served-from");
            assert_eq!(source, Some(WEST), "{place:?} is pinned");
        }
        self.read_in_each_region(&versions);

        assert_eq!(self.as_root(&call("POST", RELEASE)).status, 204);
        self.await_report("replication", |it| {
            items(&it["on_demand"]).all(|it| it["bytes"] == 0)
        });
        self.read_in_each_region(&versions);
        let both = json!({"regions": [{"region": EAST}, {"region": WEST}], "on_demand": []});
        self.admin("PATCH", "policies/default", both);
    }

    fn as_root(&mut self, call: &Call) -> Response {
        self.call_as(&self.client.clone(), call)
    }

    fn pin_state(&mut self, list: &Call) -> Option<String> {
        let response = self.as_root(list);
        assert_eq!(response.status, 200, "{}", response.shown());
        let pins = Element::parse(&response.body);
        pins.all("Pin").map(|it| it.text_of("State").into()).last()
    }

    /// Runs `work` with replication paused, starting without a backlog. Does nothing once the west
    /// is lost.
    fn without_copies(&mut self, work: impl FnOnce(&mut Self)) {
        if !self.has_west {
            return;
        }
        self.end_background_work();
        self.await_copies();
        let admins = self.admin_of_each_region();
        admins.iter().for_each(|it| self.pause_copies(*it));
        work(self);
        for admin in admins {
            self.poll(|run| run.try_admin_at(admin, "POST", "workers/copy/resume", Value::Null));
        }
    }

    /// Each version that has bytes, with the regions in which it is durable.
    fn durability(&mut self, views: &[String]) -> Vec<(Place, Version, String)> {
        let heads = self.read_all("HEAD", views).into_iter();
        Vec::from_iter(heads.map(|it| (it.0, it.1, durable_in(&it.2).to_owned())))
    }

    fn read_in_each_region(&mut self, versions: &[(Place, Version, String)]) {
        for (place, version, regions) in versions {
            for gateway in ["g1", "g2"] {
                let response = self.read_through(gateway, place, version);
                assert_eq!(durable_in(&response), regions, "{place:?}");
            }
        }
    }

    fn read_through(&mut self, gateway: &str, place: &Place, version: &Version) -> Response {
        let only = vec![self.server.cluster().process(gateway).listen];
        let all = std::mem::replace(&mut self.connections.gateways, only);
        let response = self.read_version("GET", place, version);
        self.connections.gateways = all;
        assert_eq!(response.status, 200, "{place:?}: {}", response.shown());
        self.compare_body("GET", &response, &version.body);
        response
    }

    fn spool_files(&mut self) -> Vec<PathBuf> {
        let drives = self
            .server
            .cluster()
            .all(Role::Node)
            .flat_map(|it| it.drives());
        let files = drives.flat_map(|it| data_files(&it.join("staging")));
        Vec::from_iter(files.filter(|it| it.to_string_lossy().contains("/spool-")))
    }
}
