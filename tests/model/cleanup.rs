//! Verification, and the cleanup that ends every run: deleting all objects must free all space.

use std::net::SocketAddr;
use std::path::Path;

use serde_json::{Value, json};

use crate::outcome::now_ms;
use crate::reference::{Bucket, UploadState};
use crate::requests::{items, on_bucket, text, with_md5};
use crate::run::Run;
use crate::s3::deletes::with_bypass;
use crate::support::client::Call;
use crate::support::digest::iso8601;
use crate::support::drives::data_files;
use crate::support::xml::Element;

impl Run {
    /// Verifies the region of an admin listener. Nothing may be broken, but the orphan fragments that a rollback or a
    /// killed process leaves may wait for the next inventory.
    pub(crate) fn verify(&mut self, admin: SocketAddr, depth: &str) -> Value {
        self.poll(|run| {
            let view = run.verify_once(admin, depth);
            let mut broken = items(&view["report"]["broken"]["first"]);
            assert!(
                broken.all(|it| text(&it["what"]).starts_with("orphan fragment")),
                "{view}"
            );
            if view["broken"] == 0 {
                Ok(view)
            } else {
                Err(view.to_string())
            }
        })
    }

    fn verify_once(&mut self, admin: SocketAddr, depth: &str) -> Value {
        self.poll(|run| run.try_admin_at(admin, "POST", "verify", json!({"depth": depth})));
        let ended =
            self.poll(
                |run| match run.try_admin_at(admin, "GET", "verify", Value::Null)? {
                    view if view["state"] == "running" => Err(view.to_string()),
                    view => Ok(view),
                },
            );
        assert_eq!(ended["state"], "ended", "{ended}");
        ended
    }

    /// A write that a slow drive missed is repaired later, so full redundancy may take a while.
    pub(crate) fn verify_every_byte(&mut self) {
        for admin in self.admin_of_each_region() {
            self.poll(|run| {
                let view = run.verify(admin, "deep");
                let is_complete = view["degraded"] == 0 || run.plan.lost_zone.is_some();
                is_complete.then_some(()).ok_or(view.to_string())
            });
        }
    }

    pub(crate) fn delete_everything(&mut self) {
        self.delete_history();
        for bucket in self.buckets_where(|_| true) {
            self.compare_listing(&bucket);
            self.delete_bucket(&bucket);
        }
        self.delete_shared_bucket();
        let mut locked = 0;
        for bucket in self.other_buckets.clone() {
            locked += self.all_versions(&bucket, "").len();
        }
        for admin in self.admin_of_each_region() {
            self.poll(|run| {
                let left = run.verify(admin, "quick")["report"]["looked"].take();
                let is_freed = locked > 0
                    || run.plan.lost_zone.is_some()
                    || left["fragments"] == 0 && left["unplaced_fragments"] == 0;
                (left["versions"] == locked && is_freed)
                    .then_some(())
                    .ok_or(left.to_string())
            });
        }
        let drives = self.report("drives");
        for drive in items(&drives["drives"]).filter(|it| locked == 0 && it["state"] == "online") {
            let folder = Path::new(&text(&drive["path"])).join("fragments");
            self.poll(|_| {
                data_files(&folder)
                    .first()
                    .map_or(Ok(()), |it| Err(format!("{it:?} is left")))
            });
        }
    }

    /// Deletes all forks and snapshots. No bucket may then report any history.
    pub(crate) fn delete_history(&mut self) {
        while let Some(fork) = self.some_bucket_where(Bucket::is_fork) {
            self.delete_bucket(&fork);
        }
        for alias in self.buckets_where(Bucket::is_snapshot) {
            self.delete_snapshot(&alias);
        }
        self.await_pruning();
        for bucket in self.buckets_where(|_| true) {
            self.await_report(&format!("buckets/{bucket}/history"), |it| {
                it["kept"] == json!({"count": 0, "bytes": 0})
            });
        }
    }

    pub(crate) fn await_pruning(&mut self) {
        self.wake("history");
        self.await_report("history", |it| {
            items(&it["histories"]).all(|it| it["is_pruning"] == false)
        });
    }

    /// Deletes a bucket of the reference with its forks, snapshots and objects.
    pub(crate) fn delete_bucket(&mut self, bucket: &str) {
        for fork in self.buckets_where(|it| it.fork_of.as_deref() == Some(bucket)) {
            self.delete_bucket(&fork);
        }
        for alias in self.snapshots_of(bucket) {
            self.delete_snapshot(&alias);
        }
        if self.buckets[bucket].is_fork() {
            self.admin("DELETE", &format!("forks/{bucket}"), Value::Null);
            self.buckets.remove(bucket);
            return self.await_end_of_fork(bucket);
        }
        self.abort_unfinished_writes(bucket);
        self.buckets.remove(bucket);
        self.delete_other_bucket(bucket);
    }

    /// Deletes a bucket that is not in the reference. It stays if COMPLIANCE retention protects a
    /// version.
    pub(crate) fn delete_other_bucket(&mut self, bucket: &str) {
        self.other_buckets.insert(bucket.to_owned());
        if self.purge(bucket, "") {
            // The delete is refused until the worker has pruned the history.
            self.poll(|run| {
                let response = run.call(&on_bucket("DELETE", bucket));
                (response.status == 204)
                    .then_some(())
                    .ok_or(response.shown())
            });
            self.other_buckets.remove(bucket);
        }
    }

    pub(crate) fn abort_unfinished_writes(&mut self, bucket: &str) {
        self.abort_group(bucket);
        for (key, id) in self.buckets[bucket].open_uploads() {
            self.expect(
                204,
                &Call::object("DELETE", bucket, &key).query("uploadId", &id),
            );
            self.upload_mut(bucket, &id).state = UploadState::Aborted;
        }
    }

    /// Deletes the listed versions below `prefix`, and returns whether all are gone.
    pub(crate) fn purge(&mut self, bucket: &str, prefix: &str) -> bool {
        let mut versions = self.all_versions(bucket, prefix);
        versions.retain(|it| !self.purge_version(bucket, &it.key, &it.id));
        versions.is_empty()
    }

    /// Deletes a version, lifting its legal hold and waiting out a short retention. Returns false
    /// if COMPLIANCE retention outlasts the run.
    pub(crate) fn purge_version(&mut self, bucket: &str, key: &str, id: &str) -> bool {
        let call = |method| Call::object(method, bucket, key).query("versionId", id);
        let delete = with_bypass(call("DELETE"), true);
        let is_deleted = self.call(&delete).status == 204 || {
            self.expect(
                200,
                &with_md5(
                    call("PUT").flag("legal-hold"),
                    "<LegalHold><Status>OFF</Status></LegalHold>",
                ),
            );
            let retention = Element::parse(&self.call(&call("GET").flag("retention")).body);
            let is_kept = retention.get("Mode") == Some("COMPLIANCE")
                && *retention.text_of("RetainUntilDate") > *iso8601(now_ms() + 60_000);
            assert!(
                !is_kept || self.plan.has_lasting_compliance(),
                "{retention:?}"
            );
            !is_kept
                && self.poll(|run| {
                    let response = run.call(&delete);
                    (response.status == 204)
                        .then_some(true)
                        .ok_or(response.shown())
                })
        };
        if is_deleted && let Some(held) = self.buckets.get_mut(bucket) {
            held.delete_version(key, id);
        }
        is_deleted
    }
}
