//! Replication to another bucket, in the same store or through a link.
//!
//! Only the source is written. `links/tests/model` has writes on both sides and lost messages.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::snapshots::alias;
use crate::plan::Feature;
use crate::reference::{Bucket, Version, VersionEntry, Versioning};
use crate::requests::{items, on_bucket, text, with_md5};
use crate::run::{ENCRYPTION, Run};
use crate::support::client::Call;
use crate::support::server::{ACCESS_KEY, SECRET_KEY};

pub(crate) const LINK: &str = "peer";

#[derive(Debug, Clone)]
pub(crate) struct Link {
    destination: String,
    pub(crate) is_remote: bool,
    /// The alias and the listing of each snapshot of the destination. Replicas must not change them.
    snapshots: Vec<(String, Vec<VersionEntry>)>,
}

impl Run {
    pub(crate) fn link(&mut self) {
        match self.some_bucket_where(|it| it.link.is_some()) {
            None => self.start_link(),
            Some(bucket) if self.random.percent(60) => self.compare_link(&bucket),
            Some(_) => self.end_link(),
        }
    }

    pub(crate) fn add_link(&mut self) {
        let url = format!("http://{}", self.at_peer(|peer| peer.server.s3));
        let link = json!({"url": url, "access_key": ACCESS_KEY, "secret_key": SECRET_KEY, "allow_loopback": true});
        self.admin("PUT", &format!("links/{LINK}"), link);
    }

    fn at_destination(&mut self, is_remote: bool, work: impl FnOnce(&mut Self)) {
        if is_remote {
            self.at_peer(work)
        } else {
            work(self)
        }
    }

    fn start_link(&mut self) {
        let Some(bucket) = self.some_bucket_where(Bucket::is_ordinary) else {
            return;
        };
        self.link_bucket(bucket);
    }

    pub(crate) fn link_bucket(&mut self, bucket: String) {
        self.set_versioning(&bucket, Versioning::Enabled);
        let destination = self.new_name("replica");
        let is_remote = self.random.percent(60);
        self.at_destination(is_remote, |store| {
            store.expect(
                200,
                &on_bucket("PUT", &destination).header("x-amz-bucket-object-lock-enabled", "true"),
            );
            store.other_buckets.insert(destination.clone());
        });
        let route = if is_remote {
            self.add_link();
            format!("{LINK}/")
        } else {
            String::new()
        };
        let rule = format!(
            "<ReplicationConfiguration><Role></Role><Rule><Priority>1</Priority><Status>Enabled</Status><Filter/>\
             <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
             <SourceSelectionCriteria><SseKmsEncryptedObjects><Status>Enabled</Status></SseKmsEncryptedObjects></SourceSelectionCriteria>\
             <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
             <Destination><Bucket>arn:aws:s3:::{route}{destination}</Bucket></Destination></Rule></ReplicationConfiguration>"
        );
        self.expect(
            200,
            &with_md5(on_bucket("PUT", &bucket).flag("replication"), rule),
        );
        self.bucket_mut(&bucket).link = Some(Link {
            destination,
            is_remote,
            snapshots: Vec::new(),
        });
        self.used(&bucket, Feature::Links);
    }

    /// Waits until the status shows nothing pending, and returns the keys that are reported to differ.
    pub(crate) fn await_route(&mut self, bucket: &str) -> BTreeSet<String> {
        self.admin(
            "POST",
            &format!("buckets/{bucket}/links/retry"),
            Value::Null,
        );
        let status = self.await_report(&format!("link-status?bucket={bucket}"), |it| {
            let route = &it["routes"][0];
            route["pending"] == route["failed"]
                && route["is_comparing"] == false
                && route["error"].is_null()
        });
        let differences = self.report(&format!("buckets/{bucket}/differences"));
        self.note(format!("{status} {differences}"));
        let reported =
            items(&differences["differences"]).chain(items(&status["routes"][0]["failures"]));
        reported.map(|it| text(&it["key"])).collect()
    }

    /// A link can't send SSE-C versions, and lifecycle keeps them until an operator accepts that.
    pub(crate) fn accept_customer_key_differences(&mut self, bucket: &str) {
        let path = format!("buckets/{bucket}/differences");
        let report = self.report(&path);
        for open in items(&report["differences"]).filter(|it| it["keep"].is_null()) {
            let key = text(&open["key"]);
            let mut versions = self.buckets[bucket].keys.get(&key).into_iter().flatten();
            if versions.any(|it| it.customer_key.is_some())
                && let Err(error) =
                    self.try_admin("POST", &path, json!({"keep": "both", "key": key}))
            {
                // The worker may have cleared it meanwhile.
                assert!(error.contains("no such conflict"), "{error}");
            }
        }
    }

    /// Once nothing is pending, the destination has every version, unless its key is reported for a documented reason.
    fn compare_link(&mut self, bucket: &str) {
        self.repair_drives();
        self.settle();
        let reported = self.await_route(bucket);
        let held = self.buckets[bucket].clone();
        let mut link = held.link.clone().unwrap();

        for key in &reported {
            assert!(
                held.may_differ.contains(key),
                "{key:?} is reported without a cause"
            );
        }
        self.at_destination(link.is_remote, |store| {
            store.compare_destination(&mut link, &held, &reported)
        });
        self.bucket_mut(bucket).link = Some(link);
    }

    fn compare_destination(&mut self, link: &mut Link, held: &Bucket, reported: &BTreeSet<String>) {
        let replicas = self.all_versions(&link.destination, "");
        for (key, versions) in held.keys.iter().filter(|it| !reported.contains(it.0)) {
            for version in versions
                .iter()
                .filter(|it| !it.is_marker && it.customer_key.is_none())
            {
                // The replica of a `null` version gets a new id, so match it by ETag.
                let is_its = |it: &&VersionEntry| {
                    it.key == *key
                        && (it.id == version.id
                            || version.id == "null"
                                && it.etag == version.etag
                                && held.version(key, &it.id).is_none())
                };
                let replica = replicas.iter().rfind(is_its);
                let replica = replica
                    .unwrap_or_else(|| panic!("version {} of {key:?} was not sent", version.id));
                if held.current(key).is_some_and(|it| it.id == version.id) {
                    assert!(
                        replica.is_latest || held.may_differ.contains(key),
                        "{replica:?} is not current"
                    );
                }
                self.compare_replica(
                    Call::object("GET", &link.destination, key).query("versionId", &replica.id),
                    version,
                );
            }
        }
        for (alias, listing) in &link.snapshots {
            assert_eq!(self.all_versions(alias, ""), *listing);
        }
        let name = self.new_name("s");
        self.expect(
            200,
            &on_bucket("POST", &link.destination).query("x-holdfast-snapshot", &name),
        );
        let alias = alias(&link.destination, &name);
        link.snapshots
            .push((alias.clone(), self.all_versions(&alias, "")));
    }

    /// Checks that a replica has its source version's bytes, headers and tags, and is encrypted if
    /// the source is.
    pub(crate) fn compare_replica(&mut self, get: Call, version: &Version) {
        let response = self.expect(200, &get);
        self.compare_body("GET", &response, &version.body);
        for (name, value) in &version.headers {
            match name.starts_with(ENCRYPTION) {
                true => assert!(
                    response.header(ENCRYPTION).is_some(),
                    "the replica is not encrypted"
                ),
                false => assert_eq!(response.header(name), Some(value.as_str()), "{name}"),
            }
        }
        let is_held = response.header("x-amz-object-lock-legal-hold") == Some("ON");
        assert_eq!(is_held, version.lock.hold == Some(true), "the legal hold");
        if !version.tags.is_empty() || response.header("x-amz-tagging-count").is_some() {
            self.compare_tags(get, version);
        }
    }

    pub(crate) fn end_link(&mut self) {
        let Some(bucket) = self.some_bucket_where(|it| it.link.is_some()) else {
            return;
        };
        self.compare_link(&bucket);
        self.expect(204, &on_bucket("DELETE", &bucket).flag("replication"));
        let link = self.bucket_mut(&bucket).link.take().unwrap();
        if link.is_remote {
            return;
        }
        for (alias, _) in &link.snapshots {
            self.delete_snapshot(alias);
        }
        self.delete_other_bucket(&link.destination);
    }
}
