//! Imports. The source is a bucket of the second store, which random steps have filled.
//! Clients move to the new bucket at once, and use it while its objects arrive.

use serde_json::{Value, json};

use super::kms::KMS_KEY;
use super::links::LINK;
use crate::plan::Feature;
use crate::reference::{Bucket, Versioning};
use crate::requests::items;
use crate::run::{ENCRYPTION, Run};
use crate::s3::retention::Mode;
use crate::support::client::Call;

#[derive(Debug, Clone)]
pub(crate) struct Import {
    source: String,
    pub(crate) has_mirror: bool,
    pub(crate) is_finished: bool,
}

impl Run {
    pub(crate) fn import(&mut self) {
        match self.some_bucket_where(|it| it.import.is_some()) {
            None => self.start_import(),
            Some(bucket) if self.buckets[&bucket].is_importing() && self.random.percent(50) => {
                self.finish_import(&bucket)
            }
            Some(_) => self.end_import(),
        }
    }

    fn start_import(&mut self) {
        self.repair_drives();
        let (source, name) = (self.new_name("source"), self.new_name("import"));
        let has_lock = self.random.percent(30) && self.plan.has(Feature::Locks);
        let has_versions = self.random.percent(60) && self.plan.has(Feature::Versions);
        let has_mirror = self.random.percent(50) && !has_lock;
        self.at_peer(|peer| {
            peer.create_bucket(&source, has_lock);
            peer.traffic(Some(&source), 15);
            if has_versions {
                peer.set_versioning(&source, Versioning::Enabled);
            }
            peer.traffic(Some(&source), 45);
            peer.prepare_source(&source);
        });
        self.add_link();
        // Importing one key at a time leaves more keys at the source while clients work.
        let parallel = *self.random.pick(&[1, 16]);
        self.admin(
            "POST",
            &format!("links/{LINK}"),
            json!({"parallel": parallel}),
        );
        self.import_bucket(&source, &name, has_mirror);
        self.traffic(Some(&name), 30);
    }

    pub(crate) fn import_bucket(&mut self, source: &str, name: &str, has_mirror: bool) {
        let mut bucket = self.at_peer(|peer| imported(&peer.buckets[source]));
        bucket.import = Some(Import {
            source: source.to_owned(),
            has_mirror,
            is_finished: false,
        });
        self.admin(
            "PUT",
            &format!("imports/{name}"),
            json!({"link": LINK, "source_bucket": source, "mirror_back": has_mirror, "skip_settings": ["kms"]}),
        );

        self.buckets.insert(name.to_owned(), bucket);
        self.used(name, Feature::Imports);
        self.maybe_set_high_quota(name);
    }

    /// Removes the versions that an import skips or changes: those with SSE-C or COMPLIANCE
    /// retention.
    fn prepare_source(&mut self, source: &str) {
        for (key, versions) in self.buckets[source].keys.clone() {
            for version in versions {
                let is_strict = version
                    .lock
                    .retention
                    .is_some_and(|it| it.mode == Mode::Compliance);
                if is_strict || version.customer_key.is_some() {
                    assert!(self.purge_version(source, &key, &version.id));
                }
            }
        }
    }

    /// Takes an import to its next phase, which must find no problem: nothing else has written to the source.
    fn advance_import(&mut self, bucket: &str, order: Value, phase: &str) {
        self.admin("POST", &format!("imports/{bucket}"), order);
        let is_idle = |it: &Value| {
            ["copied", "verified", "differs", "finished"]
                .iter()
                .any(|idle| it["imports"][0]["phase"] == *idle)
        };
        let report = self.await_report("imports", is_idle)["imports"][0].take();
        assert!(
            report["phase"] == phase && report["problems"] == 0,
            "{report}"
        );
    }

    fn finish_import(&mut self, bucket: &str) {
        self.repair_drives();
        self.advance_import(
            bucket,
            json!({"step": "sync", "switched": true, "delete": true}),
            "copied",
        );
        self.traffic(Some(bucket), 5);
        self.advance_import(bucket, json!({"step": "verify"}), "verified");
        self.advance_import(bucket, json!({"step": "finish"}), "finished");
        self.bucket_mut(bucket).import.as_mut().unwrap().is_finished = true;
        self.compare_view(bucket);
        self.compare_all_totals();
    }

    /// Reverts an import that has a mirror, and finishes any other.
    pub(crate) fn end_import(&mut self) {
        let Some(bucket) = self.some_bucket_where(|it| it.import.is_some()) else {
            return;
        };
        let import = self.buckets[&bucket].import.clone().unwrap();
        if import.has_mirror {
            self.revert_import(&bucket, &import.source);
        } else if !import.is_finished {
            self.finish_import(&bucket);
        }
        if items(&self.report("imports")["imports"]).len() > 0 {
            self.admin(
                "POST",
                &format!("imports/{bucket}"),
                json!({"step": "stop"}),
            );
            self.await_report("imports", |it| it["imports"] == json!([]));
        }
        self.bucket_mut(&bucket).import = None;
        self.at_peer(|peer| {
            if !import.has_mirror {
                peer.compare_listing(&import.source);
            }
            peer.buckets.remove(&import.source);
        });
        if import.has_mirror && !import.is_finished {
            self.delete_bucket(&bucket);
        }
    }

    /// After `import revert`, the source shows the same objects, and still has all its earlier versions.
    fn revert_import(&mut self, bucket: &str, source: &str) {
        self.repair_drives();
        self.await_route(bucket);
        self.admin(
            "POST",
            &format!("buckets/{bucket}/links/compare"),
            Value::Null,
        );
        for key in self.await_route(bucket) {
            assert!(
                self.buckets[bucket].may_differ.contains(&key),
                "{key:?} is reported without a cause"
            );
            self.admin(
                "POST",
                &format!("buckets/{bucket}/differences"),
                json!({"key": key, "keep": "here"}),
            );
        }
        self.await_route(bucket);
        self.server.admin_does(&["import", "revert", bucket]);
        let held = self.buckets[bucket].clone();
        self.at_peer(|peer| peer.compare_mirrored(source, &held));
    }

    fn compare_mirrored(&mut self, source: &str, held: &Bucket) {
        let listed = self.all_versions(source, "");
        let current: Vec<_> = listed
            .iter()
            .filter(|it| it.is_latest && !it.is_marker)
            .map(|it| &it.key)
            .collect();
        assert_eq!(current, held.visible().map(|it| it.0).collect::<Vec<_>>());
        for (key, version) in held.visible() {
            self.compare_replica(Call::object("GET", source, key), version);
        }
        for old in self.buckets[source].version_listing("", "") {
            let is_kept = listed.iter().any(|it| it.key == old.key && it.id == old.id);
            assert!(
                is_kept || old.is_marker || old.id == "null",
                "the source has lost {old:?}"
            );
        }
    }
}

/// Returns the expected state of a bucket imported from `source`.
fn imported(source: &Bucket) -> Bucket {
    let mut bucket = Bucket {
        versioning: source.versioning,
        object_lock: source.object_lock,

        keys: source.keys.clone(),
        features: source.features.clone(),
        ..Bucket::default()
    };

    for version in bucket.keys.values_mut().flatten() {
        (version.checksum, version.is_imported) = (None, true);
        if version.headers.remove(KMS_KEY).is_some() {
            version
                .headers
                .insert(ENCRYPTION.to_owned(), "AES256".to_owned());
        }
    }
    bucket
}
