//! Decisions that depend on more than a request's actions: several keys or buckets in one request,
//! missing objects, and metadata backups.

mod writes;

use std::io::Read as _;

use serde_json::json;

use super::{Stage, allow, with};
use crate::support::client::{Call, Client};
use crate::support::digest::md5_base64;
use crate::support::iam::policy_document;
use crate::support::xml::Element;

/// Collects wrong statuses, so that one run shows all of them.
struct Cases<'a> {
    stage: &'a Stage,
    failures: Vec<String>,
}

pub(super) fn run(stage: &Stage) -> Vec<String> {
    let mut cases = Cases {
        stage,
        failures: Vec::new(),
    };
    cases.each_listed_key_is_decided_alone();
    cases.a_copy_needs_rights_in_both_buckets();
    cases.a_refused_write_is_not_staged();
    cases.a_missing_key_is_404_only_for_callers_who_may_list_it();
    cases.only_the_cluster_root_reads_a_backup();
    cases.only_a_real_condition_meets_a_policy_that_demands_one();
    cases.a_rename_needs_the_right_to_set_the_acl();
    cases.an_upload_is_continued_only_with_the_right_to_its_acl();
    cases.a_commit_does_not_repeat_the_headers_of_its_writes();
    cases.failures
}

impl Cases<'_> {
    fn expect(&mut self, status: u16, client: &Client, call: &Call) {
        let response = client.send(call);
        if response.status != status {
            let (key, call, found) = (&client.signer.access_key, call.shown(), response.shown());
            self.failures.push(format!(
                "{call} with key {key:?}: expected {status}, got {found}"
            ));
        }
    }

    fn each_listed_key_is_decided_alone(&mut self) {
        let Stage { root, ann, .. } = self.stage;
        root.create_bucket("listed");
        let keys = ["mine/a", "theirs/a", "mine/b"];
        for key in keys {
            root.put("listed", key, key.as_bytes());
        }
        root.put_user_policy("ann", &[allow("s3:*", "arn:aws:s3:::listed/mine/*")]);

        let members = get_objects(
            &ann.client,
            "listed",
            &[&keys[..], &["mine/absent"]].concat(),
        );
        let expected = ["mine/a", "AccessDenied", "mine/b", "AccessDenied"];
        assert_eq!(members.len(), expected.len(), "{members:?}");
        for (member, start) in members.iter().zip(expected) {
            assert!(member.starts_with(start), "{members:?}");
        }

        let document = format!("<Delete>{}</Delete>", object_elements(&keys));
        let delete = Call::new("POST", "/listed")
            .flag("delete")
            .header("content-md5", &md5_base64(document.as_bytes()))
            .body(document.as_bytes());
        let result = Element::parse(&ann.client.expect(200, &delete).body);
        let deleted: Vec<_> = result.all("Deleted").map(|it| it.text_of("Key")).collect();
        assert_eq!(deleted, ["mine/a", "mine/b"]);
        let errors = result.all("Error");
        let errors: Vec<_> = errors
            .map(|it| (it.text_of("Key"), it.text_of("Code")))
            .collect();
        assert_eq!(errors, [("theirs/a", "AccessDenied")]);
        for (key, status) in keys.into_iter().zip([404, 200, 404]) {
            self.expect(status, root, &get("listed", key));
        }
    }

    fn a_copy_needs_rights_in_both_buckets(&mut self) {
        let stage = self.stage;
        let Stage { root, guest, .. } = stage;
        root.create_bucket("origin");
        root.put("origin", "k", b"bytes");
        guest.create_bucket("abroad");
        let copy_of = |key| copy(&format!("/origin/{key}"), "abroad", "k");
        // The destination's policy says nothing about the source, whatever resource it names.
        let to_guest = json!({"AWS": stage.guest_admin.account_arn()});
        let everything = with(
            allow("s3:*", "arn:aws:s3:::*"),
            "Principal",
            to_guest.clone(),
        );
        let document = policy_document(&[everything]);
        let put_policy = Call::new("PUT", "/abroad").flag("policy");
        guest.expect(204, &put_policy.body(document.as_bytes()));
        self.expect(403, guest, &copy_of("k"));
        self.expect(403, root, &copy_of("k"));
        self.expect(404, guest, &get("abroad", "k"));

        let read = allow("s3:GetObject", "arn:aws:s3:::origin/*");
        stage.set_bucket_policy("origin", &[with(read, "Principal", to_guest)]);
        self.expect(403, guest, &copy_of("absent"));
        self.expect(200, guest, &copy_of("k"));
        assert_eq!(guest.get("abroad", "k").body, b"bytes");
    }

    fn a_refused_write_is_not_staged(&mut self) {
        let Stage { root, ann, .. } = self.stage;
        root.create_bucket("grouped");
        let policy = [
            allow("s3:*AtomicGroup", "arn:aws:s3:::grouped"),
            allow("s3:PutObject", "arn:aws:s3:::grouped/mine"),
        ];
        root.put_user_policy("ann", &policy);
        root.put("grouped", "kept", b"bytes");
        let post = || Call::new("POST", "/grouped");
        let opened = ann.client.expect(200, &post().flag("x-holdfast-group"));
        let opened = Element::parse(&opened.body);
        let id = opened.text_of("GroupId");
        for (method, key, status) in [
            ("PUT", "mine", 200),
            ("PUT", "theirs", 403),
            ("DELETE", "kept", 403),
        ] {
            let write = Call::object(method, "grouped", key).header("x-holdfast-group", id);
            self.expect(status, &ann.client, &write);
        }
        self.expect(
            200,
            &ann.client,
            &post().query("x-holdfast-group-commit", id),
        );
        for (key, status) in [("mine", 200), ("theirs", 404), ("kept", 200)] {
            self.expect(status, root, &get("grouped", key));
        }
    }

    fn a_missing_key_is_404_only_for_callers_who_may_list_it(&mut self) {
        let stage = self.stage;
        let Stage {
            root,
            ann,
            anonymous,
            ..
        } = stage;
        stage.create_open_bucket("sparse", &[("x-amz-object-ownership", "ObjectWriter")]);
        let list = with(
            allow("s3:ListBucket", "arn:aws:s3:::sparse"),
            "Condition",
            json!({"StringLike": {"s3:prefix": "listed/*"}}),
        );
        root.put_user_policy("ann", &[allow("s3:*", "arn:aws:s3:::sparse/*"), list]);
        for (key, status) in [("listed/absent", 404), ("absent", 403)] {
            let source = format!("/sparse/{key}");
            for call in [
                get("sparse", key),
                Call::object("HEAD", "sparse", key),
                get("sparse", key).flag("acl"),
                get("sparse", key).flag("tagging"),
                copy(&source, "sparse", "copy"),
                rename(&source, "sparse", "renamed"),
            ] {
                self.expect(status, &ann.client, &call);
            }
        }
        for client in [&stage.bob.client, &stage.guest, anonymous] {
            self.expect(403, client, &get("sparse", "absent"));
            self.expect(404, client, &get("no-such-bucket", "absent"));
        }
        // READ in the bucket's ACL is the right to list.
        root.put("sparse", "private", b"bytes");
        let publish = Call::new("PUT", "/sparse").flag("acl");
        root.expect(200, &publish.header("x-amz-acl", "public-read"));
        self.expect(404, anonymous, &get("sparse", "absent"));
        self.expect(403, anonymous, &get("sparse", "private"));
    }

    /// A backup holds every secret, so no policy or ACL can grant access to it.
    fn only_the_cluster_root_reads_a_backup(&mut self) {
        let stage = self.stage;
        let Stage { root, ann, .. } = stage;
        stage.create_open_bucket("vault", &[("x-amz-object-ownership", "ObjectWriter")]);
        let backup = ["metadata", "backup", "--to-bucket", "vault/image"];
        stage.server.admin_does(&backup);
        root.put("vault", "plain", b"bytes");
        root.put_user_policy("ann", &[allow("*", "*")]);
        let everything = allow("s3:*", "arn:aws:s3:::vault/*");
        stage.set_bucket_policy("vault", &[with(everything, "Principal", json!("*"))]);
        let publish = Call::object("PUT", "vault", "image").flag("acl");
        root.expect(200, &publish.header("x-amz-acl", "public-read"));
        let begin = Call::object("POST", "vault", "out").flag("uploads");
        let begun = Element::parse(&root.expect(200, &begin).body);

        for client in [&ann.client, &stage.guest, &stage.anonymous] {
            self.expect(200, client, &get("vault", "plain"));
            for call in [
                get("vault", "image"),
                get("vault", "image").query("versionId", "null"),
                copy("/vault/image", "vault", "out"),
                copy("/vault/image", "vault", "out")
                    .query("partNumber", "1")
                    .query("uploadId", begun.text_of("UploadId")),
                rename("/vault/image", "vault", "out"),
            ] {
                self.expect(403, client, &call);
            }
            let members = get_objects(client, "vault", &["image", "plain"]);
            assert!(
                members[0].starts_with("AccessDenied"),
                "the backup was sent"
            );
            assert_eq!(members[1], "bytes");
        }
        self.expect(200, root, &get("vault", "image"));
    }
}

fn get(bucket: &str, key: &str) -> Call {
    Call::object("GET", bucket, key)
}

fn copy(source: &str, bucket: &str, key: &str) -> Call {
    Call::object("PUT", bucket, key).header("x-amz-copy-source", source)
}

fn rename(source: &str, bucket: &str, key: &str) -> Call {
    let call = Call::object("PUT", bucket, key).flag("renameObject");
    call.header("x-amz-rename-source", source)
}

fn object_elements(keys: &[&str]) -> String {
    let element = |key: &&str| format!("<Object><Key>{key}</Key></Object>");
    keys.iter().map(element).collect()
}

/// Returns the content of each member of the archive. An error member begins with its error code.
fn get_objects(client: &Client, bucket: &str, keys: &[&str]) -> Vec<String> {
    let document = format!("<GetObjects>{}</GetObjects>", object_elements(keys));
    let call = Call::new("POST", &format!("/{bucket}")).flag("x-holdfast-get-objects");
    let response = client.expect(200, &call.body(document.as_bytes()));
    let mut archive = tar::Archive::new(&response.body[..]);
    let members = archive.entries().unwrap().map(|member| {
        let mut bytes = Vec::new();
        member.unwrap().read_to_end(&mut bytes).unwrap();
        String::from_utf8_lossy(&bytes).into_owned()
    });
    members.collect()
}
