//! The invariant that neither an import nor a link lets a caller read a key that it could not read at the source.
//!
//! Both stores get the same callers, and every caller tries every key at both.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::kms::{KMS_KEYS, kms_headers};
use super::links::LINK;
use crate::plan::Feature;
use crate::requests::{on_bucket, with_md5};
use crate::run::{ENCRYPTION, Run};
use crate::support::client::{Call, Client};
use crate::support::iam::policy_document;

/// Each key's name lists its protections.
const KEYS: [&str; 6] = ["plain", "sse", "kms", "public", "public-kms", "denied"];

/// The user who may read all objects but may not use any KMS key.
const READER: &str = "reader";

type Callers = BTreeMap<&'static str, Client>;
type Readers = BTreeSet<(&'static str, &'static str)>;

impl Run {
    pub(crate) fn check_transfers(&mut self) {
        let (has_imports, has_links) = (
            self.plan.has(Feature::Imports),
            self.plan.has(Feature::Links),
        );
        if !has_imports && !has_links {
            return;
        }
        self.add_link();
        let (here, there) = (self.new_callers(), self.at_peer(|it| it.new_callers()));
        if has_imports {
            self.check_import(&here, &there);
        }
        if has_links {
            self.check_link(&here, &there);
        }
    }

    fn check_import(&mut self, here: &Callers, there: &Callers) {
        let bucket = self.new_name("imported");
        let before = self.at_peer(|peer| {
            peer.create_source(&bucket);
            peer.put_source_policy(&bucket);
            peer.readers_of(&bucket, there)
        });
        self.create_destination(&bucket);
        let path = format!("imports/{bucket}");
        self.admin("PUT", &path, json!({"link": LINK, "source_bucket": bucket}));
        // These reads go through to the source.
        assert_no_new_reader("the import", &before, &self.readers_of(&bucket, here));
        self.await_report("imports", |it| it["imports"][0]["phase"] == "copied");
        assert_no_new_reader("the import", &before, &self.readers_of(&bucket, here));
        self.admin("POST", &path, json!({"step": "stop"}));
        self.await_report("imports", |it| it["imports"] == json!([]));
        self.delete_other_bucket(&bucket);
    }

    /// The source has no bucket policy, because replicas are protected by the policy of their own
    /// bucket.
    fn check_link(&mut self, here: &Callers, there: &Callers) {
        let bucket = self.new_name("linked");
        self.create_source(&bucket);
        let before = self.readers_of(&bucket, here);
        self.at_peer(|peer| peer.create_destination(&bucket));
        let rule = format!(
            "<ReplicationConfiguration><Role></Role><Rule><Priority>1</Priority><Status>Enabled</Status><Filter/>\
             <ExistingObjectReplication><Status>Enabled</Status></ExistingObjectReplication>\
             <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
             <Destination><Bucket>arn:aws:s3:::{LINK}/{bucket}</Bucket></Destination></Rule></ReplicationConfiguration>"
        );
        let replication = |method| on_bucket(method, &bucket).flag("replication");
        self.expect(200, &with_md5(replication("PUT"), rule));
        self.await_route(&bucket);
        let after = self.at_peer(|peer| peer.readers_of(&bucket, there));
        assert_no_new_reader("the link", &before, &after);
        self.expect(204, &replication("DELETE"));
        self.delete_other_bucket(&bucket);
    }

    fn new_callers(&self) -> Callers {
        let reader = self.client.create_user(READER).client;
        let read = json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"});
        self.client.put_user_policy(READER, &[read]);
        BTreeMap::from([
            ("root", self.client.clone()),
            ("anonymous", self.client.anonymous()),
            (READER, reader),
        ])
    }

    fn create_versioned(&mut self, bucket: &str) {
        self.expect(200, &on_bucket("PUT", bucket));
        let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        let call = on_bucket("PUT", bucket).flag("versioning");
        self.expect(200, &with_md5(call, enabled));
    }

    fn create_source(&mut self, bucket: &str) {
        self.create_versioned(bucket);
        for key in KEYS {
            let mut call = Call::object("PUT", bucket, key).body(key.as_bytes());
            if key == "sse" {
                call = call.header(ENCRYPTION, "AES256");
            } else if key.ends_with("kms") {
                for (name, value) in kms_headers(KMS_KEYS[1]) {
                    call = call.header(&name, &value);
                }
            }
            self.expect(200, &call);
        }
    }

    fn put_source_policy(&mut self, bucket: &str) {
        let statement = |effect: &str, keys: &str| -> Value {
            json!({"Effect": effect, "Principal": "*", "Action": "s3:GetObject", "Resource": format!("arn:aws:s3:::{bucket}/{keys}")})
        };
        let mut deny = statement("Deny", "denied");
        deny["Condition"] = json!({"StringEquals": {"aws:username": READER}});
        let policy = policy_document(&[statement("Allow", "public*"), deny]);
        self.expect(204, &on_bucket("DELETE", bucket).flag("publicAccessBlock"));
        let response = self.call(&with_md5(on_bucket("PUT", bucket).flag("policy"), policy));
        assert!(response.status < 300, "{}", response.shown());
    }

    /// Creates a destination bucket, sometimes with a default KMS key.
    fn create_destination(&mut self, bucket: &str) {
        self.create_versioned(bucket);
        if self.random.percent(30) {
            let default = format!(
                "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>aws:kms</SSEAlgorithm>\
                 <KMSMasterKeyID>{}</KMSMasterKeyID></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
                KMS_KEYS[0]
            );
            let call = on_bucket("PUT", bucket).flag("encryption");
            self.expect(200, &with_md5(call, default));
        }
    }

    /// Each caller with each key that it can read.
    fn readers_of(&mut self, bucket: &str, callers: &Callers) -> Readers {
        let mut readers = Readers::new();
        for (name, client) in callers {
            for key in KEYS {
                let response = self.call_as(client, &Call::object("GET", bucket, key));
                if response.status == 200 {
                    readers.insert((name, key));
                }
            }
        }
        readers
    }
}

fn assert_no_new_reader(cause: &str, before: &Readers, after: &Readers) {
    // Make sure that the comparison does not pass vacuously.
    assert!(before.contains(&(READER, "sse")) && !before.contains(&(READER, "kms")));
    assert!(after.contains(&("root", "plain")), "{cause}: {after:?}");
    let added = after - before;
    assert!(added.is_empty(), "{cause} has added readers: {added:?}");
}
