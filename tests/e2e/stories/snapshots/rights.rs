//! Reading a bucket's history needs `holdfast:ReadHistory`, and no request can change the history.
//!
//! `stories::rights` tests the actions of the snapshot operations for every kind of caller.

use std::time::Duration;

use holdfast_s3::route::{Level, OPERATIONS, Verb};
use serde_json::{Value, json};

use super::etags;
use super::{Admin, alias, assert_error, create_snapshot, on_bucket, with_body};
use crate::stories::hostile::routes::request_of;
use crate::support::client::{Call, Client};
use crate::support::http::{self, Response};
use crate::support::iam::policy_document;
use crate::support::server::Server;
use crate::support::xml::Element;

const BUCKET: &str = "site";
const PAST: &str = "site--v1-s3alias";
const AS_OF: &str = "x-holdfast-as-of";
/// The content of `deleted`, which only the snapshot has.
const SECRET: &str = "published by mistake";

#[test]
#[ignore = "long: use tests/run"]
fn history_needs_its_own_right_and_is_read_only() {
    let server = Server::prepare("snapshot-rights");
    let mut server = server.with_environment("HOLDFAST_WEBSITE_DOMAIN", "web.example");
    server.restart();
    let root = server.client();
    let create = on_bucket("PUT", BUCKET).header("x-amz-object-ownership", "ObjectWriter");
    root.expect(200, &create);
    root.expect(204, &on_bucket("DELETE", BUCKET).flag("publicAccessBlock"));
    let put = Call::object("PUT", BUCKET, "public").header("x-amz-acl", "public-read");
    root.expect(200, &put.body(SECRET.as_bytes()));
    root.put(BUCKET, "deleted", SECRET.as_bytes());
    root.put(BUCKET, "kept", b"old");
    root.expect(200, &create_snapshot(BUCKET, "v1"));
    for key in ["deleted", "public"] {
        root.expect(204, &Call::object("DELETE", BUCKET, key));
    }
    root.put(BUCKET, "kept", b"new");

    all_of_s3_does_not_include_history(&root);
    the_header_must_be_signed(&root);
    every_write_is_refused(&root);
    a_restore_puts_acls_back(&root, &Admin::new(server.admin));
    a_deleted_public_object_is_not_public(&root);
}

fn a_restore_puts_acls_back(root: &Client, admin: &Admin) {
    let put = |key| Call::object("PUT", BUCKET, key);
    let keys = ["acl/changed", "acl/replaced"];
    for key in keys {
        root.put(BUCKET, key, b"private");
    }
    root.expect(200, &create_snapshot(BUCKET, "private"));
    for call in [put(keys[0]).flag("acl"), put(keys[1]).body(b"private")] {
        root.expect(200, &call.header("x-amz-acl", "public-read"));
    }
    let statuses = || keys.map(|key| root.anonymous().get(BUCKET, key).status);
    assert_eq!(statuses(), [200, 200]);
    let path = "buckets/site/restore";
    admin.expect(202, "POST", path, &json!({"point": "private"}));
    admin.await_document(path, |it| it["state"] == "done");
    assert_eq!(statuses(), [403, 403]);
}

/// Returns requests that read from the snapshot.
fn reads(root: &Client) -> Vec<Call> {
    let begun = root.expect(200, &Call::object("POST", BUCKET, "parts").flag("uploads"));
    let begun = Element::parse(&begun.body);
    let source = format!("/{PAST}/deleted");
    let copy = |key| Call::object("PUT", BUCKET, key).header("x-amz-copy-source", &source);
    let part = copy("parts").query("partNumber", "1");
    let mut calls = vec![
        copy("copy"),
        part.query("uploadId", begun.text_of("UploadId")),
    ];
    for name in [PAST, BUCKET] {
        let object = |method| Call::object(method, name, "deleted");
        let keys = b"<GetObjects><Object><Key>deleted</Key></Object></GetObjects>";
        let of_name = [
            object("GET"),
            object("GET").query("versionId", "null"),
            object("HEAD"),
            object("GET").flag("tagging"),
            object("GET")
                .flag("attributes")
                .header("x-amz-object-attributes", "ETag"),
            on_bucket("HEAD", name),
            on_bucket("GET", name),
            on_bucket("GET", name).query("list-type", "2"),
            on_bucket("GET", name).flag("versions"),
            on_bucket("POST", name)
                .flag("x-holdfast-get-objects")
                .body(keys),
        ];
        calls.extend(of_name.map(|call| {
            if name == BUCKET {
                call.header(AS_OF, "v1")
            } else {
                call
            }
        }));
    }
    calls
}

/// GetObjects reports a refused key inside its archive.
#[track_caller]
fn assert_outcome(call: &Call, response: &Response, status: u16) {
    let text = String::from_utf8_lossy(&response.body);
    let outcome = match text.contains("HOLDFAST.error=AccessDenied") {
        true => 403,
        false => response.status,
    };
    assert_eq!(outcome, status, "{}: {}", call.shown(), response.shown());
    assert!(status == 200 || !text.contains(SECRET), "{}", call.shown());
}

fn all_of_s3_does_not_include_history(root: &Client) {
    let ann = root.create_user("ann").client;
    let allow = |action: &str| json!({"Effect": "Allow", "Action": action, "Resource": "*"});
    let reads = reads(root);
    let expect_all = |statements: &[Value], status: u16| {
        root.put_user_policy("ann", statements);
        for call in &reads {
            assert_outcome(call, &ann.send(call), status);
            assert_outcome(call, &presigned(&ann, call), status);
        }
    };
    expect_all(&[allow("holdfast:ReadHistory")], 403);
    expect_all(&[allow("s3:*")], 403);
    assert_eq!(ann.get(BUCKET, "kept").body, b"new");
    assert_error(&root.get(BUCKET, "copy"), 404, "NoSuchKey");
    // The response does not reveal which snapshots and keys exist either.
    for (name, key) in [(PAST, "never"), (&alias(BUCKET, "v2"), "kept")] {
        assert_error(&ann.get(name, key), 403, "AccessDenied");
    }
    expect_all(&[allow("s3:*"), allow("holdfast:ReadHistory")], 200);
    assert_eq!(ann.get(PAST, "deleted").body, SECRET.as_bytes());
    assert_eq!(root.get(BUCKET, "copy").body, SECRET.as_bytes());
    root.expect(204, &Call::object("DELETE", BUCKET, "copy"));

    // A Deny on the real bucket also covers its snapshots.
    let deny = json!({"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/deleted"});
    root.put_user_policy("ann", &[allow("*"), deny]);
    assert_error(&ann.get(PAST, "deleted"), 403, "AccessDenied");
    assert_eq!(ann.get(PAST, "kept").body, b"old");
}

/// Otherwise the holder of a presigned URL could read older content of its key.
fn the_header_must_be_signed(root: &Client) {
    let get = Call::object("GET", BUCKET, "kept");
    let signed = root.expect(200, &get.clone().header(AS_OF, "v1"));
    assert_eq!(signed.body, b"old");
    let unsigned = get.clone().unsigned_header(AS_OF, "v1");
    assert_error(&root.send(&unsigned), 403, "AccessDenied");
    assert_error(&presigned(root, &unsigned), 403, "AccessDenied");
    // As a query parameter it must not be ignored, or the client would mistake current data for
    // historical data.
    let in_query = root.send(&get.query(AS_OF, "v1"));
    assert!(matches!(in_query.status, 400 | 501), "{}", in_query.shown());
    let both = Call::object("GET", PAST, "kept").header(AS_OF, "v1");
    assert_error(&root.send(&both), 400, "InvalidRequest");
}

/// The requests come from the routing table, so a new operation is included. The messages show that none of them is
/// refused only for its body.
fn every_write_is_refused(root: &Client) {
    let everything = || {
        let words = ["versions", "uploads", "acl", "x-holdfast-snapshots"];
        let bodies = words.map(|word| root.expect(200, &on_bucket("GET", BUCKET).flag(word)).body);
        let buckets = root.expect(200, &Call::new("GET", "/")).body;
        (bodies, buckets, etags(root, PAST, ""))
    };
    let before = everything();
    let writes = OPERATIONS.iter().filter(|it| {
        let is_read = matches!(it.verb, Verb::Get | Verb::Head) || it.name == "GetObjects";
        it.built.is_some() && it.level != Level::Service && !is_read
    });
    for entry in writes {
        for (call, status, message) in [
            (request_of(entry, PAST, "kept"), 403, "is read-only"),
            (
                request_of(entry, BUCKET, "kept").header(AS_OF, "v1"),
                400,
                "is read-only",
            ),
        ] {
            let refused = root.expect(status, &call);
            let text = String::from_utf8_lossy(&refused.body);
            assert!(text.contains(message), "{}: {text}", entry.name);
        }
    }
    let form = root.post_form(PAST, &[("key".to_owned(), "kept".to_owned())], b"bytes");
    assert_error(&form, 403, "AccessDenied");
    for key in ["kept", "deleted"] {
        let rename = Call::object("PUT", BUCKET, "renamed").flag("renameObject");
        let refused = root.send(&rename.header("x-amz-rename-source", &format!("/{PAST}/{key}")));
        assert!(
            matches!(refused.status, 400 | 403 | 404),
            "{}",
            refused.shown()
        );
    }
    assert!(everything() == before, "a refused write changed something");
}

fn a_deleted_public_object_is_not_public(root: &Client) {
    let set_policy = |actions: &[&str]| {
        let resources = ["arn:aws:s3:::site", "arn:aws:s3:::site/*"];
        let statement =
            json!({"Effect": "Allow", "Principal": "*", "Action": actions, "Resource": resources});
        let policy = policy_document(&[statement]);
        root.expect(
            204,
            &on_bucket("PUT", BUCKET)
                .flag("policy")
                .body(policy.as_bytes()),
        );
    };
    let anonymous = root.anonymous();
    // The object's own ACL is public in the snapshot.
    assert_error(&anonymous.get(PAST, "public"), 403, "AccessDenied");
    set_policy(&["s3:*"]);
    assert_eq!(anonymous.get(BUCKET, "kept").body, b"new");
    for call in reads(root) {
        assert_outcome(&call, &anonymous.send(&call), 403);
    }
    assert_eq!(
        visit(root, &format!("{PAST}.localhost"), "/deleted", "").status,
        403
    );

    let website = b"<WebsiteConfiguration><IndexDocument><Suffix>kept</Suffix></IndexDocument></WebsiteConfiguration>";
    root.expect(
        200,
        &with_body(on_bucket("PUT", BUCKET).flag("website"), website),
    );
    assert_eq!(visit(root, "site.web.example", "/", "").body, b"new");
    let header = format!("{AS_OF}: v1\r\n");
    for (name, headers) in [(PAST, ""), (BUCKET, &*header)] {
        let page = visit(root, &format!("{name}.web.example"), "/deleted", headers);
        assert!(matches!(page.status, 400..=404), "{}", page.shown());
        assert!(!String::from_utf8_lossy(&page.body).contains(SECRET));
    }

    set_policy(&["s3:GetObject", "holdfast:ReadHistory"]);
    assert_eq!(anonymous.get(PAST, "deleted").body, SECRET.as_bytes());
    assert_eq!(
        visit(root, &format!("{PAST}.localhost"), "/kept", "").body,
        b"old"
    );
}

fn presigned(client: &Client, call: &Call) -> Response {
    let request = client.presigned(call, Duration::from_secs(3600));
    http::exchange(client.address, &call.method, &request).unwrap()
}

/// An anonymous GET with this `Host` header.
fn visit(client: &Client, host: &str, path: &str, headers: &str) -> Response {
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n{headers}\r\n");
    http::exchange(client.address, "GET", request.as_bytes()).unwrap()
}
