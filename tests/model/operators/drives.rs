//! Steps that move or damage fragments: drains, re-encodes, lifecycle transitions and faults of drives.

use std::fs;
use std::path::PathBuf;

use serde_json::{Value, json};

use crate::plan::Feature;
use crate::reference::Bucket;
use crate::requests::{items, on_bucket, text, with_md5};
use crate::run::Run;
use crate::support::drives::{damage, destroy};
use crate::support::xml::Element;

const TRANSITION: &str = "<LifecycleConfiguration><Rule><Filter><And><Prefix>a</Prefix>\
    <ObjectSizeGreaterThan>1</ObjectSizeGreaterThan></And></Filter><Status>Enabled</Status>\
    <Transition><Days>0</Days><StorageClass>GLACIER</StorageClass></Transition></Rule></LifecycleConfiguration>";

impl Run {
    pub(crate) fn drive_fault(&mut self) {
        if let Some(mut faults) = self.faults.take() {
            faults.change(self);
            self.faults = Some(faults);
        } else {
            damage(
                &self.server.cluster().process("n1").drive(1),
                &mut self.random,
            );
        }
        self.used_everywhere(Feature::DriveFaults);
    }

    /// Clears any drive faults. Used by steps that wait for background writes, which need all
    /// drives.
    pub(crate) fn repair_drives(&mut self) {
        if let Some(mut faults) = self.faults.take_if(|it| it.any()) {
            faults.heal(self);
            self.faults = Some(faults);
        }
    }

    /// A single server gets a new drive, and the old one is destroyed as soon as it is reported to be drained.
    pub(crate) fn drain(&mut self) {
        self.repair_drives();
        let list = self.report("drives");
        let online = items(&list["drives"])
            .filter(|it| it["state"] == "online" && it["region"] == "us-east-1");
        let mut drives: Vec<_> = online
            .map(|it| (PathBuf::from(text(&it["path"])), text(&it["id"])))
            .collect();
        drives.retain(|it| {
            self.faults
                .as_ref()
                .is_none_or(|faults| !faults.is_victim(&it.0))
        });
        drives.sort();
        let (folder, id) = self.random.pick(&drives);
        if !self.server.is_cluster() {
            let new = self.server.data().with_file_name(self.new_name("drive"));
            fs::create_dir(&new).unwrap();
            self.admin("POST", "drives", json!({"path": new, "shared_disk": true}));
        }
        self.admin("POST", &format!("drives/{id}/drain"), Value::Null);
        self.traffic(None, 20);
        self.await_report("drives", |it| {
            items(&it["drives"]).any(|it| it["id"] == **id && it["draining"]["drained"] == true)
        });
        if self.server.is_cluster() {
            self.admin("POST", &format!("drives/{id}/undrain"), Value::Null);
            self.poll(|run| {
                run.server
                    .is_ready()
                    .then_some(())
                    .ok_or_else(|| "a drive is not online".to_owned())
            });
        } else {
            // It is refused while the journal of PostgreSQL needs the drive.
            self.poll(|run| run.try_admin("DELETE", &format!("drives/{id}"), Value::Null));
            destroy(folder);
        }
        self.used_everywhere(Feature::Drains);
    }

    /// A layout that fits the drives and survives the plan's faults.
    fn other_layout(&self) -> &'static str {
        match self.plan.layout().1 {
            "1+0" => "copies:1",
            "copies:2" => "1+1",
            "2+1" | "2+2" => "copies:3",
            _ => "2+2",
        }
    }

    pub(crate) fn reencode(&mut self) {
        self.repair_drives();
        let (busy, buckets) = (self.some_bucket(), self.buckets_where(Bucket::is_writable));
        self.start_reencodes(self.other_layout(), &buckets);
        self.traffic(Some(&busy), 20);
        for bucket in &buckets {
            self.await_reencode(bucket);
        }
    }

    pub(crate) fn start_reencodes(&mut self, layout: &str, buckets: &[String]) {
        for policy in items(&self.report("policies")["policies"]) {
            let change = json!({"layout": layout, "small_below_bytes": 0, "force": true});
            self.admin(
                "PATCH",
                &format!("policies/{}", text(&policy["name"])),
                change,
            );
        }
        for bucket in buckets {
            self.admin("POST", &format!("buckets/{bucket}/reencode"), json!({}));
        }
    }

    /// Waits for a re-encode to finish, and returns the number of blobs that it moved.
    pub(crate) fn await_reencode(&mut self, bucket: &str) -> u64 {
        let report = self.await_report(&format!("buckets/{bucket}/reencode"), |it| {
            it["state"] == "done"
        });
        assert_eq!(report["failed"]["count"], 0, "{report}");
        self.used(bucket, Feature::Reencodes);
        report["moved"]["count"].as_u64().unwrap()
    }

    pub(crate) fn transition(&mut self) {
        if let Some(bucket) = self
            .some_bucket_where(Bucket::is_ordinary)
            .filter(|_| self.plan.lost_zone.is_none())
        {
            self.transition_in(&bucket);
        }
    }

    /// Moves the objects below `a` to another storage class.
    pub(crate) fn transition_in(&mut self, bucket: &str) {
        self.repair_drives();
        if self
            .try_admin("GET", "policies/glacier", Value::Null)
            .is_err()
        {
            let policy = json!({"name": "glacier", "layout": self.other_layout(), "small_below_bytes": 0, "force": true});
            self.admin("POST", "policies", policy);
        }
        self.expect(
            200,
            &with_md5(on_bucket("PUT", bucket).flag("lifecycle"), TRANSITION),
        );
        self.poll(|run| {
            let page = Element::parse(
                &run.expect(200, &on_bucket("GET", bucket).query("prefix", "a"))
                    .body,
            );
            let is_pending = |it: &&Element| {
                !["0", "1"].contains(&it.text_of("Size")) && it.text_of("StorageClass") != "GLACIER"
            };
            page.all("Contents")
                .find(is_pending)
                .map_or(Ok(()), |it| Err(format!("{it:?}")))
        });
        self.expect(204, &on_bucket("DELETE", bucket).flag("lifecycle"));
        self.used(bucket, Feature::Lifecycle);
    }
}
