//! Operators' actions on the whole store. Only a rollback and the loss of a region may change what clients see.

mod crossings;
mod drives;
mod regions;
pub(crate) mod safe_points;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::plan::Feature;
use crate::reference::Bucket;
use crate::requests::{items, text};
use crate::run::Run;
use crate::support::lab::try_admin;
use crate::support::server::postgres;

impl Run {
    pub(crate) fn restart(&mut self) {
        if self.random.percent(50) {
            self.server.kill();
        } else {
            assert!(self.server.stop(), "it stops well");
        }
        if self.has_faulty_drives() {
            self.server.restart_degraded();
        } else {
            self.server.restart();
        }
        self.used_everywhere(Feature::Restarts);
    }

    /// Objects and history are deleted after a backup of the metadata, and must be back after its restore.
    pub(crate) fn roll_back(&mut self) {
        self.repair_drives();
        self.settle();
        // The second store would keep the later writes, and the reference has no conflicts between stores.
        if self.buckets.values().any(Bucket::has_mirror) {
            self.end_import();
        }
        if self
            .buckets
            .values()
            .flat_map(|it| &it.link)
            .any(|it| it.is_remote)
        {
            self.end_link();
        }
        let file = self.server.data().with_file_name(self.new_name("backup"));
        let backup = self.admin("POST", "metadata/backups", json!({"file": file}));
        let known = self.buckets.clone();
        self.traffic(None, 20);
        self.delete_history();
        self.server.kill();
        self.load_backup(file.to_str().unwrap());
        self.server.restart();
        self.buckets = known;
        self.replace_ended_sessions();
        // A worker that finds a restore point after the comparison has begun requires another one.
        let may_pass = |it: &str| it.starts_with("503") || it.contains("have not been compared");
        let confirmed = self.poll(|run| {
            for admin in run.admin_of_each_region() {
                run.poll(|_| try_admin(admin, &["metadata", "reconcile"]));
            }
            match run.try_admin("POST", "metadata/reconciled", Value::Null) {
                Err(error) if run.server.is_cluster() && may_pass(&error) => Err(error),
                outcome => Ok(outcome),
            }
        });
        confirmed.expect("the restore is confirmed");
        self.server.release_restore_points();
        self.admin(
            "DELETE",
            &format!("metadata/backups/{}", text(&backup["id"])),
            Value::Null,
        );
        self.used_everywhere(Feature::Rollbacks);
        for view in self.buckets_where(|it| !it.is_busy) {
            self.compare_listing(&view);
        }
    }

    fn load_backup(&self, file: &str) {
        let url = self
            .server
            .environment()
            .find(|it| it.0 == "HOLDFAST_METADATA_URL");
        let mut command = vec!["restore", file, "--old-access"];
        if let Some((_, url)) = &url {
            let database = url
                .split(['/', '?'])
                .nth(3)
                .expect("the URL names a database");
            assert!(
                postgres().run("dropdb", &["--force", database])
                    && postgres().run("createdb", &[database])
            );
            command.extend(["--into", url]);
        }
        self.server.metadata_offline(&command);
    }

    /// Rotates the KMS keys and the master key. The old master key is destroyed when the report calls it unused.
    pub(crate) fn rotate_keys(&mut self) {
        let old = text(&self.report("master-keys")["keys"][0]["id"]);
        self.add_kms_key_versions();
        let is_cluster = self.server.is_cluster();
        let key = STANDARD.encode(self.random.bytes(32));
        if is_cluster {
            self.server.set_variable("HOLDFAST_MASTER_KEYS", &key);
            self.restart();
        } else {
            self.admin("POST", "master-keys", Value::Null);
        }
        self.wake("rewrap");
        self.traffic(None, 10);
        let report = self.await_report("master-keys", |it| {
            items(&it["keys"]).any(|it| {
                it["id"] == *old && it["state"] == "opens" && it["blobs"] == 0 && it["secrets"] == 0
            })
        });
        if is_cluster {
            let newest = items(&report["keys"])
                .find(|it| it["state"] == "newest")
                .unwrap();
            let line = format!("{} {key} 0\n", text(&newest["id"]));
            for process in &self.server.cluster().processes {
                // Storage nodes have no such file.
                std::fs::write(process.config().with_file_name("data/master-keys"), &line).ok();
            }
        } else {
            self.poll(|run| run.try_admin("DELETE", &format!("master-keys/{old}"), Value::Null));
        }
        self.restart();
        self.used_everywhere(Feature::KeyRotations);
    }
}
