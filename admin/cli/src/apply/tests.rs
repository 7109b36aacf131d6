//! Tests `apply` against a fake cluster that executes the requests on in-memory lists.

use holdfast_admin_api::buckets::{BucketChange, BucketView};
use holdfast_admin_api::regions::BucketRegions;
use holdfast_admin_api::storage::drives::{AddDrive, DriveView, SetDriveClass};
use holdfast_admin_api::storage::nodes::{AddNode, NodeView};
use holdfast_admin_api::storage::policies::{PolicyChange, PolicyView};
use holdfast_types::{DriveState, FailureDomain};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::file::ClusterFile;
use super::plan::{Change, Cluster, Plan, PlanOptions, notes, plan, preview};

const FILE: &str = r#"
[[node]]
name = "n1"
zone = "a"
[[node]]
name = "n2"
address = "10.0.0.2"
zone = "b"
drives = ["/d/1"]

[[policy]]
name = "default"
layout = "copies:2"
protect = "zone"
[[policy]]
name = "video"
layout = "3+1"
small_objects_below = "16KiB"

[[bucket]]
name = "films"
policy = "video"
quota = { bytes = "1GiB" }
[[bucket]]
name = "notes"
"#;

const PLAIN: PlanOptions = PlanOptions {
    override_manual: false,
    prune: false,
    force: false,
};
const YES: PlanOptions = PlanOptions {
    override_manual: true,
    ..PLAIN
};
const PRUNE: PlanOptions = PlanOptions {
    prune: true,
    ..PLAIN
};

/// A fake cluster with machines `n1`, `n2` and `n3` in zones `a`, `b` and `c`, each with the
/// folders `/d/1` and `/d/2`.
struct FakeCluster(Cluster);

/// The changes that a run made, and its final plan.
struct RunResult {
    done: Vec<String>,
    last: Plan,
}

impl FakeCluster {
    /// Returns the state after the first start of a store.
    fn new() -> Self {
        let policies = vec![policy("default", "4+2")];
        Self(Cluster {
            policies,
            ..Cluster::default()
        })
    }

    fn run(&mut self, file: &str, options: PlanOptions) -> RunResult {
        self.run_until(file, options, usize::MAX)
    }

    /// Simulates a run that is interrupted after `cut` changes, before it updates the applied
    /// record.
    fn run_until(&mut self, file: &str, options: PlanOptions, cut: usize) -> RunResult {
        let file = ClusterFile::parse(file).unwrap();
        let mut done: Vec<String> = Vec::new();
        self.0.zones_are_fresh = false;
        loop {
            let last = plan(&file, &self.0, options);
            let next = last.changes.iter().find(|it| !done.contains(&summary(it)));
            let Some(next) = next.filter(|_| done.len() < cut) else {
                if done.len() < cut {
                    self.note(&file);
                }
                return RunResult { done, last };
            };
            self.make(next);
            self.0.zones_are_fresh |= next.request.path == "/admin/v1/nodes";
            done.push(summary(next));
        }
    }

    fn note(&mut self, file: &ClusterFile) {
        for (name, value) in notes(file, &self.0) {
            match value {
                Some(value) => self.0.applied.insert(name, value),
                None => self.0.applied.remove(&name),
            };
        }
    }

    fn make(&mut self, change: &Change) {
        let path = change.request.path.strip_prefix("/admin/v1/").unwrap();
        let path: Vec<&str> = path.split('/').collect();
        let cluster = &mut self.0;
        match (change.request.method.as_str(), path.as_slice()) {
            ("POST", ["nodes"]) => self.join(&body(change)),
            ("POST", ["nodes", node, "drain"]) => {
                let own = cluster.drives.iter_mut().filter(|it| it.node == *node);
                own.for_each(|it| it.state = DriveState::Draining);
            }
            ("DELETE", ["nodes", node]) => {
                let own = |it: &DriveView| it.node == *node;
                assert!(
                    cluster
                        .drives
                        .iter()
                        .filter(|it| own(it))
                        .all(|it| it.state == DriveState::Draining),
                    "it was not emptied"
                );
                cluster.drives.retain(|it| !own(it));
                cluster.nodes.retain(|it| it.name != *node);
            }
            ("POST", ["drives"]) => self.add_drive(&body(change)),
            ("PUT", ["drives", id, "class"]) => {
                self.drive(id).class = body::<SetDriveClass>(change).class;
            }
            ("POST", ["drives", id, "drain"]) => self.drive(id).state = DriveState::Draining,
            ("POST", ["drives", id, "undrain"]) => self.drive(id).state = DriveState::Online,
            ("DELETE", ["drives", id]) => {
                assert_eq!(self.drive(id).state, DriveState::Draining);
                self.0.drives.retain(|it| it.id != *id);
            }
            ("POST", ["policies"]) => {
                let asked: PolicyChange = body(change);
                let mut made = policy(asked.name.as_ref().unwrap(), "4+2");
                set_policy(&mut made, asked);
                cluster.policies.push(made);
            }
            ("PATCH", ["policies", name]) => {
                let found = cluster.policies.iter_mut().find(|it| it.name == *name);
                let found = found.unwrap();
                found.generation += 1;
                set_policy(found, body(change));
            }
            ("DELETE", ["policies", name]) => {
                assert!(cluster.buckets.iter().all(|it| it.policy != *name));
                cluster.policies.retain(|it| it.name != *name);
            }
            ("POST", ["buckets"]) => {
                let asked: BucketChange = body(change);
                let (name, policy) = (asked.name.unwrap(), asked.policy.unwrap());
                assert!(cluster.policies.iter().any(|it| it.name == policy));
                cluster.buckets.push(bucket(&name, &policy));
            }
            ("PUT", ["buckets", name, "policy"]) => {
                self.bucket(name).policy = body::<BucketChange>(change).policy.unwrap();
            }
            ("PUT", ["buckets", name, "quota"]) => self.bucket(name).quota = body(change),
            ("PUT", ["buckets", name, "regions"]) => {
                self.bucket(name).regions = body::<BucketRegions>(change).regions;
            }
            other => panic!("{other:?}"),
        }
    }

    fn join(&mut self, asked: &AddNode) {
        let address = asked.address.as_ref().unwrap_or(&asked.name);
        let zone = match asked.name.as_str() {
            "n1" => "a",
            "n2" => "b",
            _ => "c",
        };
        let is_new = |path: &&str| {
            !self
                .0
                .drives
                .iter()
                .any(|it| it.node == asked.name && it.path == **path)
        };
        let folders = ["/d/1", "/d/2"].into_iter().filter(is_new);
        let node = json!({
            "name": asked.name, "zone": zone, "address": address, "online": true, "reason": "",
            "version": "0.1.0", "drives": 0, "drives_online": 0, "drives_draining": 0, "drives_empty": 0,
            "new_folders": folders.collect::<Vec<_>>(),
        });
        self.0.nodes.retain(|it| it.name != asked.name);
        self.0.nodes.push(serde_json::from_value(node).unwrap());
    }

    fn add_drive(&mut self, asked: &AddDrive) {
        let name = asked.node.as_ref().unwrap();
        let node = self.node(name);
        let zone = node.zone.clone();
        node.new_folders.retain(|it| *it != asked.path);
        let drive = json!({
            "id": format!("{name}-{}", asked.path.replace('/', "")), "region": "us-east-1",
            "zone": zone, "node": name, "path": asked.path, "state": "online", "reason": "",
            "capacity_bytes": 1, "free_bytes": 1, "class": asked.class.clone().unwrap_or_default(),
        });
        self.0.drives.push(serde_json::from_value(drive).unwrap());
    }

    fn node(&mut self, name: &str) -> &mut NodeView {
        self.0.nodes.iter_mut().find(|it| it.name == name).unwrap()
    }

    fn drive(&mut self, id: &str) -> &mut DriveView {
        self.0.drives.iter_mut().find(|it| it.id == id).unwrap()
    }

    fn bucket(&mut self, name: &str) -> &mut BucketView {
        self.0
            .buckets
            .iter_mut()
            .find(|it| it.name == name)
            .unwrap()
    }

    /// Returns the cluster's state without the applied record and the policy generations.
    fn state(&self) -> Value {
        let mut policies = self.0.policies.clone();
        policies.iter_mut().for_each(|it| it.generation = 0);
        json!([self.0.nodes, self.0.drives, policies, self.0.buckets])
    }
}

/// Returns a change's description and its settings before and after, on one line.
fn summary(change: &Change) -> String {
    let settings = change.differences.iter().map(|it| {
        format!(
            "; {} {} -> {}",
            it.setting,
            it.before.concat(),
            it.after.concat()
        )
    });
    change.description.clone() + &settings.collect::<String>()
}

fn body<T: DeserializeOwned>(change: &Change) -> T {
    serde_json::from_slice(&change.request.body).unwrap()
}

fn policy(name: &str, layout: &str) -> PolicyView {
    PolicyView {
        name: name.to_owned(),
        layout: layout.to_owned(),
        copies_up_to_bytes: 65536,
        small_layout: "copies:3".to_owned(),
        protect: FailureDomain::Drive,
        drive_class: holdfast_types::DriveClass::DEFAULT,
        generation: 1,
        quorum: None,
        rules: Vec::new(),
        regions: Vec::new(),
        commit: "async".to_owned(),
        filters: Vec::new(),
        objective_seconds: None,
        on_demand: Vec::new(),
    }
}

fn set_policy(policy: &mut PolicyView, asked: PolicyChange) {
    policy.layout = asked.layout.unwrap_or(policy.layout.clone());
    policy.protect = asked.protect.unwrap_or(policy.protect);
    policy.drive_class = asked.drive_class.unwrap_or(policy.drive_class.clone());
    if let Some(below) = asked.small_below_bytes {
        policy.copies_up_to_bytes = below - 1;
    }
}

fn bucket(name: &str, policy: &str) -> BucketView {
    let bucket = json!({
        "name": name, "created_ms": 1, "versioning": "unversioned", "policy": policy,
        "objects": {"count": 0, "bytes": 0}, "quota": {}, "counted": null,
        "rate_limit": {}, "rate_refused": 0, "public": false,
    });
    serde_json::from_value(bucket).unwrap()
}

/// Returns the differences that were left unchanged, each as `ITEM: REASON`.
fn left(ran: &RunResult) -> Vec<String> {
    let left = ran.last.left.iter();
    left.map(|it| format!("{}: {}", it.what, it.reason))
        .collect()
}

#[test]
fn a_new_cluster_becomes_what_the_file_says_and_a_second_run_changes_nothing() {
    let mut lab = FakeCluster::new();
    let first = lab.run(FILE, PLAIN);
    assert_eq!(
        first.done,
        [
            "add node n1 in zone a; drives none -> all its folders",
            "add node n2 at 10.0.0.2:9100 in zone b",
            "add drive /d/1 on node n1",
            "add drive /d/2 on node n1",
            "add drive /d/1 on node n2",
            "change policy default; layout 4+2 -> copies:2; protect drive -> zone",
            "create policy video: layout 3+1",
            "create bucket films with policy video",
            "create bucket notes with policy default",
            "set the quota of bucket films; quota no limit -> 1GiB",
        ]
    );
    assert!(first.last.changes.is_empty() && first.last.problems.is_empty());
    let second = lab.run(FILE, PLAIN);
    assert!(second.done.is_empty(), "{:?}", second.done);
    assert!(left(&second).is_empty());
    let file = ClusterFile::parse(FILE).unwrap();
    assert!(
        notes(&file, &lab.0).is_empty(),
        "nor is anything noted again"
    );
}

#[test]
fn a_dry_run_lists_the_changes_of_the_real_run() {
    // A dry run knows the folders of a new node only if the file lists them.
    let first = FILE.replace(
        "zone = \"a\"",
        "zone = \"a\"\ndrives = [\"/d/1\", \"/d/2\"]",
    );
    let moved = first
        .replace("10.0.0.2", "10.0.0.3")
        .replace("[\"/d/1\"]", "[\"/d/2\"]");
    let shrunk = "[[node]]\nname = 'n2'\n[[policy]]\nname = 'default'\nlayout = 'copies:2'\n\
                  [[bucket]]\nname = 'films'\npolicy = 'default'";
    let mut lab = FakeCluster::new();
    for (file, expected) in [(first.as_str(), 10), (&moved, 4), (shrunk, 4)] {
        let planned = preview(&ClusterFile::parse(file).unwrap(), lab.0.clone(), PRUNE);
        let planned = Vec::from_iter(planned.changes.iter().map(summary));
        let mut done = lab.run(file, PRUNE).done;
        assert_eq!(done.len(), expected, "{done:?}");
        // The fake run plans again after each change, and the real one after each stage.
        done.sort_by_key(|it| planned.iter().position(|planned| planned == it));
        assert_eq!(planned, done);
    }
}

#[test]
fn a_run_that_was_cut_anywhere_is_finished_by_the_next() {
    let mut uninterrupted = FakeCluster::new();
    let changes = uninterrupted.run(FILE, PLAIN).done.len();
    for cut in 0..changes {
        let mut lab = FakeCluster::new();
        lab.run_until(FILE, PLAIN, cut);
        let next = lab.run(FILE, PLAIN);
        assert_eq!(
            next.done.len(),
            changes - cut,
            "cut after {cut}: {:?}",
            left(&next)
        );
        assert_eq!(lab.state(), uninterrupted.state(), "cut after {cut}");
    }
}

#[test]
fn what_was_done_by_hand_stays_unless_it_is_overruled() {
    let mut lab = FakeCluster::new();
    lab.run(FILE, PLAIN);
    let before = lab.state();
    lab.drive("n1-d1").state = DriveState::Draining;
    lab.0.nodes.retain(|it| it.name != "n2");
    lab.0.drives.retain(|it| it.node != "n2");
    lab.0.buckets.retain(|it| it.name != "notes");
    lab.bucket("films").policy = "default".to_owned();
    lab.bucket("films").quota.bytes = Some(5);
    lab.0.policies.retain(|it| it.name != "video");
    lab.0.policies[0].protect = FailureDomain::Node;
    let by_hand = lab.state();

    let ran = lab.run(FILE, PLAIN);
    assert!(ran.done.is_empty(), "{:?}", ran.done);
    assert_eq!(lab.state(), by_hand);
    assert_eq!(
        left(&ran),
        [
            "drive /d/1 of node n1: it is being drained",
            "node n2: it was removed by hand",
            "policy default: protect was set by hand to node, but the file says zone",
            "policy video: it was deleted by hand",
            "bucket films: policy was set by hand to default, but the file says video",
            "bucket films: quota was set by hand to 5 bytes, but the file says 1GiB",
            "bucket notes: it was deleted by hand",
        ]
        .map(|it| format!("{it} (override with --yes)"))
    );
    lab.run(FILE, YES);
    assert_eq!(lab.state(), before);
    assert!(left(&lab.run(FILE, PLAIN)).is_empty());
}

#[test]
fn a_drive_that_was_removed_by_hand_comes_back_once_somebody_has_emptied_its_folder() {
    let mut lab = FakeCluster::new();
    lab.run(FILE, PLAIN);
    lab.0.drives.retain(|it| it.id != "n2-d1");
    let ran = lab.run(FILE, PLAIN);
    assert_eq!(
        left(&ran),
        ["drive /d/1 of node n2: it was removed by hand (override with --yes)"]
    );
    lab.node("n2").new_folders.push("/d/1".to_owned());
    assert_eq!(lab.run(FILE, PLAIN).done, ["add drive /d/1 on node n2"]);
}

#[test]
fn a_node_without_a_region_in_the_file_stays_in_the_region_of_its_drives() {
    let mut lab = FakeCluster::new();
    lab.run(FILE, PLAIN);
    // The same store, seen from another region.
    lab.0.drives.clear();
    let east = json!({"name": "east", "is_first": true, "drives": 3, "policies": [], "state": "online",
        "nodes": {"n1": ["/d/1", "/d/2"], "n2": ["/d/1"]}});
    let regions = json!({"here": "west", "regions": [east]});
    lab.0.regions = Some(serde_json::from_value(regions).unwrap());
    let ran = lab.run(FILE, PRUNE);
    assert!(ran.done.is_empty(), "{:?}", ran.done);
    assert!(left(&ran).is_empty() && ran.last.problems.is_empty());
}

#[test]
fn a_change_of_the_file_is_made_without_asking() {
    let mut lab = FakeCluster::new();
    lab.run(FILE, PLAIN);
    let file = FILE
        .replace("10.0.0.2", "10.0.0.3")
        .replace("\"1GiB\"", "\"2GiB\"")
        .replace("layout = \"3+1\"", "layout = \"4+1\"\nprotect = \"node\"")
        .replace("name = \"notes\"", "name = \"notes\"\npolicy = \"video\"");
    let ran = lab.run(&file, PLAIN);
    assert_eq!(
        ran.done,
        [
            "change the address of node n2 from 10.0.0.2:9100 to 10.0.0.3:9100",
            "change policy video; layout 3+1 -> 4+1; protect drive -> node",
            "set the quota of bucket films; quota 1GiB -> 2GiB",
            "set the policy of bucket notes; policy default -> video",
        ]
    );
    assert!(left(&ran).is_empty());
}

#[test]
fn a_policy_that_somebody_made_before_is_theirs() {
    let mut lab = FakeCluster::new();
    lab.0.policies.push(policy("video", "8+3"));
    let file = "[[policy]]\nname = \"video\"\nlayout = \"4+2\"";
    let ran = lab.run(file, PLAIN);
    assert!(ran.done.is_empty());
    assert!(left(&ran)[0].starts_with("policy video: layout was set by hand to 8+3"));
}

#[test]
fn the_folder_of_a_missing_drive_is_no_new_drive() {
    for drives in ["", "drives = [\"/d/1\", \"/d/2\"]"] {
        let file = format!("[[node]]\nname = \"n1\"\n{drives}");
        let mut lab = FakeCluster::new();
        lab.run(&file, PLAIN);
        lab.drive("n1-d2").state = DriveState::Missing;
        lab.node("n1").new_folders.push("/d/2".to_owned());
        for options in [PLAIN, YES] {
            let ran = lab.run(&file, options);
            assert!(ran.done.is_empty(), "{:?}", ran.done);
            let problem = &ran.last.problems[0];
            assert_eq!(problem.what, "drive /d/2 of node n1");
            assert!(problem.reason.contains("is its disk mounted?"));
        }
    }
}

#[test]
fn what_is_nowhere_is_said_and_not_asked_for() {
    let mut lab = FakeCluster::new();
    let file = "[[node]]\nname = \"n1\"\ndrives = [\"/d/1\", \"/d/9\"]\n\
                [[bucket]]\nname = \"films\"\npolicy = \"vidoe\"";
    let ran = lab.run(file, PLAIN);
    assert_eq!(ran.done, ["add node n1", "add drive /d/1 on node n1"]);
    let problems: Vec<&str> = ran.last.problems.iter().map(|it| &*it.what).collect();
    assert_eq!(problems, ["drive /d/9 of node n1", "bucket films"]);
}

#[test]
fn a_node_in_another_zone_than_the_file_says_gets_no_drives() {
    let mut lab = FakeCluster::new();
    let file = "[[node]]\nname = \"n1\"\nzone = \"c\"";
    let ran = lab.run(file, PLAIN);
    assert_eq!(ran.done.len(), 1);
    assert!(lab.0.drives.is_empty());
    let problem = &ran.last.problems[0];
    assert!(
        problem
            .reason
            .starts_with("the node reports zone a, but the file says c")
    );
    // The node's zone was changed. The store learns the new zone when it queries the node again.
    lab.node("n1").zone = "b".to_owned();
    let ran = lab.run("[[node]]\nname = \"n1\"\nzone = \"a\"", PLAIN);
    assert_eq!(ran.done.len(), 3, "{:?}", ran.done);
    assert!(ran.last.problems.is_empty());
}

#[test]
fn what_the_file_does_not_name_stays_unless_it_is_pruned() {
    let mut lab = FakeCluster::new();
    let three = format!("{FILE}\n[[node]]\nname = \"n3\"\n");
    lab.run(&three, PLAIN);
    lab.0.policies.push(policy("by-hand", "4+2"));
    lab.0.buckets.push(bucket("old", "by-hand"));
    lab.0.policies.push(policy("unused", "4+2"));
    let before = lab.state();
    assert!(lab.run(FILE, PLAIN).done.is_empty());
    assert_eq!(lab.state(), before);

    let ran = lab.run(FILE, PRUNE);
    assert_eq!(
        ran.done,
        ["drain node n3", "remove node n3 once it is empty",]
    );
    assert_eq!(
        left(&ran),
        [
            "policy by-hand: bucket old uses it",
            "policy unused: it was created by hand (override with --yes)",
        ]
    );
    // A pruned item that returns to the file is treated as new.
    assert_eq!(lab.run(&three, PLAIN).done.len(), 3);

    let all = PlanOptions {
        override_manual: true,
        ..PRUNE
    };
    let only_n1 = "[[node]]\nname = \"n1\"\ndrives = [\"/d/1\"]";
    lab.run(only_n1, all);
    assert_eq!(lab.0.nodes.len(), 1);
    assert_eq!(lab.0.drives.len(), 1);
    assert_eq!(lab.0.buckets.len(), 3, "a bucket is never deleted");
    assert_eq!(lab.0.policies.len(), 4, "the file is not about policies");
}

#[test]
fn a_bucket_is_confined_as_the_file_says() {
    let file = |regions: &str| format!("[[bucket]]\nname = \"patients\"\n{regions}");
    let mut lab = FakeCluster::new();
    let confined = file(r#"regions = ["west", "east", "west"]"#);
    assert_eq!(
        lab.run(&confined, PLAIN).done[1..],
        ["set the regions of bucket patients; regions any region -> east, west"]
    );
    assert!(lab.run(&confined, PLAIN).done.is_empty());
    assert!(lab.run(&file(""), YES).done.is_empty());

    // A confinement that was set by hand is not lifted without `--yes`.
    lab.bucket("patients").regions.pop();
    let anywhere = file("regions = []");
    assert_eq!(lab.run(&anywhere, PLAIN).last.left.len(), 1);
    assert_eq!(lab.bucket("patients").regions, ["east"]);
    lab.run(&anywhere, YES);
    assert!(lab.bucket("patients").regions.is_empty());
    assert!(ClusterFile::parse(&file(r#"regions = ["West!"]"#)).is_err());
}

#[test]
fn drives_and_policies_get_their_classes_and_keep_those_set_by_hand() {
    let file = |class: &str| {
        format!(
            "[[node]]\nname = 'n1'\ndrives = ['/d/1', '/d/2']\ndrive_class = '{class}'\n\
             drive_classes = {{ '/d/1/' = 'nvme' }}\n\
             [[policy]]\nname = 'default'\nlayout = '4+2'\ndrive_class = '{class}'"
        )
    };
    let mut lab = FakeCluster::new();
    assert_eq!(
        lab.run(&file("hdd"), PLAIN).done[1..],
        [
            "add drive /d/1 on node n1 in class nvme",
            "add drive /d/2 on node n1 in class hdd",
            "change policy default; drive_class default -> hdd"
        ]
    );
    assert_eq!(
        lab.run(&file("smr"), PLAIN).done,
        [
            "change the class of drive /d/2 of node n1 from hdd to smr",
            "change policy default; drive_class hdd -> smr"
        ]
    );
    lab.drive("n1-d1").class = "ssd".parse().unwrap();
    let ran = lab.run(&file("smr"), PLAIN);
    assert!(ran.done.is_empty() && left(&ran)[0].contains("set by hand to ssd"));
    assert_eq!(lab.run(&file("smr"), YES).done.len(), 1);

    let unlisted = ClusterFile::parse(&file("hdd").replace("'/d/1/'", "'/d/3'"));
    assert!(unlisted.unwrap_err().to_string().contains("names `/d/3`"));
}
