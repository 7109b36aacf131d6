//! Bucket policies, the public access block, ownership controls and ACLs, as the bucket's owner,
//! another account and an anonymous client see them. All parts share one server.

use crate::support::client::{Call, Client};
use crate::support::http::{self, Response};
use crate::support::server::Server;
use crate::support::xml::Element;

const EVERYONE: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const ACLS_DISABLED: &str = "AccessControlListNotSupported";

struct Fixture {
    server: Server,
    host: Client,
    guest: Client,
}

#[test]
#[ignore = "long: use tests/run"]
fn policies_blocks_ownership_and_acls_behave_as_at_aws() {
    let server = Server::start("acls");
    let key = server.admin_json(&["iam", "account", "create", "guest"]);
    let [id, secret] = ["access_key", "secret_key"].map(|half| key[half].as_str().unwrap());
    let stage = Fixture {
        host: server.client(),
        guest: Client::new(server.s3, id, secret),
        server,
    };
    terraform_can_read_a_new_bucket(&stage);
    a_new_bucket_refuses_acls(&stage);
    a_public_policy_needs_the_block_lifted(&stage);
    every_write_takes_a_canned_acl(&stage);
    each_version_has_its_own_acl(&stage);
    ownership_decides_who_owns_an_upload(&stage);
    the_owners_grant_clears_suspended_grants(&stage);
    another_account_needs_a_grant_for_a_webhook(&stage);
}

/// s3cmd puts this ACL after each copy.
fn the_owners_grant_clears_suspended_grants(stage: &Fixture) {
    let Fixture { host, guest, .. } = stage;
    create_with_acls(host, "paused");
    let acl = |path| on("PUT", path).flag("acl");
    host.expect(200, &canned(acl("paused"), "public-read-write"));
    for path in ["paused/cleared", "paused/kept"] {
        guest.expect(200, &canned(on("PUT", path), "public-read"));
    }
    host.expect(200, &canned(acl("paused"), "private"));
    host.expect(200, &ownership("paused", "BucketOwnerEnforced"));
    host.put("paused", "plain", b"");

    let in_force = host.expect(200, &on("GET", "paused").flag("acl")).body;
    for path in ["paused", "paused/plain", "paused/cleared"] {
        refused(guest, &acl(path).body(&in_force), 403, "AccessDenied");
        host.expect(200, &acl(path).body(&in_force));
    }
    refused(
        host,
        &acl("paused/absent").body(&in_force),
        404,
        "NoSuchKey",
    );

    host.expect(200, &ownership("paused", "ObjectWriter"));
    assert_eq!(stage.anonymous("paused/kept").status, 200);
    assert_eq!(stage.anonymous("paused/cleared").status, 403);
    assert_eq!(grants(host, "paused/cleared"), ["holdfast FULL_CONTROL"]);
    refused(
        guest,
        &on("GET", "paused/cleared").flag("acl"),
        403,
        "AccessDenied",
    );
}

fn another_account_needs_a_grant_for_a_webhook(Fixture { guest, .. }: &Fixture) {
    guest.create_bucket("hooked");
    let put = |rules: &str| {
        let body = format!("<NotificationConfiguration>{rules}</NotificationConfiguration>");
        on("PUT", "hooked")
            .flag("notification")
            .body(body.as_bytes())
    };
    let rule = "<QueueConfiguration><Queue>arn:holdfast:sqs::jobs:webhook</Queue>\
                <Event>s3:ObjectCreated:*</Event></QueueConfiguration>";
    refused(guest, &put(rule), 403, "AccessDenied");
    guest.expect(200, &put(""));
}

/// Every request of the `aws_s3_bucket` resource's read, with a response that the provider accepts.
fn terraform_can_read_a_new_bucket(Fixture { host, .. }: &Fixture) {
    host.create_bucket("fresh");
    host.expect(200, &on("HEAD", "fresh"));
    for word in [
        "accelerate",
        "acl",
        "location",
        "logging",
        "ownershipControls",
        "publicAccessBlock",
        "requestPayment",
        "versioning",
    ] {
        host.expect(200, &on("GET", "fresh").flag(word));
    }
    for (word, code) in [
        ("cors", "NoSuchCORSConfiguration"),
        (
            "encryption",
            "ServerSideEncryptionConfigurationNotFoundError",
        ),
        ("lifecycle", "NoSuchLifecycleConfiguration"),
        ("object-lock", "ObjectLockConfigurationNotFoundError"),
        ("policy", "NoSuchBucketPolicy"),
        ("replication", "ReplicationConfigurationNotFoundError"),
        ("tagging", "NoSuchTagSet"),
        ("website", "NoSuchWebsiteConfiguration"),
    ] {
        refused(host, &on("GET", "fresh").flag(word), 404, code);
    }
}

fn a_new_bucket_refuses_acls(Fixture { host, .. }: &Fixture) {
    host.expect(200, &canned(on("PUT", "safe"), "private"));
    for acl in ["private", "bucket-owner-full-control"] {
        host.expect(200, &canned(on("PUT", "safe/k"), acl));
    }
    for call in [
        on("PUT", "safe/k"),
        on("POST", "safe/k").flag("uploads"),
        on("PUT", "safe").flag("acl"),
        on("PUT", "safe/k").flag("acl"),
    ] {
        refused(host, &canned(call, "public-read"), 400, ACLS_DISABLED);
    }
    assert_eq!(grants(host, "safe/k"), ["holdfast FULL_CONTROL"]);

    let public = || canned(on("PUT", "unborn"), "public-read");
    refused(host, &public(), 400, "InvalidBucketAclWithObjectOwnership");
    let call = public().header("x-amz-object-ownership", "ObjectWriter");
    let code = "InvalidBucketAclWithBlockPublicAccessError";
    refused(host, &call, 400, code);
    host.expect(404, &on("HEAD", "unborn"));

    host.expect(200, &ownership("safe", "ObjectWriter"));
    for call in [on("PUT", "safe/k"), on("PUT", "safe/k").flag("acl")] {
        refused(host, &canned(call, "public-read"), 403, "AccessDenied");
    }
}

fn a_public_policy_needs_the_block_lifted(stage: &Fixture) {
    let host = &stage.host;
    host.create_bucket("site");
    host.put("site", "k", b"page");
    let text = "{ \"Statement\": {\"Effect\": \"Allow\", \"Principal\": \"*\",\n\t\
                \"Action\": \"s3:GetObject\", \"Resource\": \"arn:aws:s3:::site/*\"} }\n";
    let policy = |method| on(method, "site").flag("policy");
    let put = policy("PUT").body(text.as_bytes());
    refused(host, &put, 403, "AccessDenied");
    refused(host, &policy("PUT").body(b"{"), 400, "MalformedPolicy");

    host.expect(200, &block_only("site", "BlockPublicAcls"));
    host.expect(204, &put);
    assert_eq!(host.expect(200, &policy("GET")).body, text.as_bytes());
    let status = document(host, &on("GET", "site").flag("policyStatus"));
    assert_eq!(status.text_of("IsPublic"), "true");
    assert_eq!(stage.anonymous("site/k").body, b"page");
    assert_eq!(stage.anonymous("site").status, 403);

    host.expect(200, &block_only("site", "RestrictPublicBuckets"));
    assert_eq!(stage.anonymous("site/k").status, 403);
    host.expect(204, &on("DELETE", "site").flag("publicAccessBlock"));
    assert_eq!(stage.anonymous("site/k").status, 200);
    host.expect(204, &policy("DELETE"));
    assert_eq!(stage.anonymous("site/k").status, 403);
}

fn every_write_takes_a_canned_acl(stage: &Fixture) {
    let host = &stage.host;
    create_with_acls(host, "open");
    let copy = |to| on("PUT", to).header("x-amz-copy-source", "/open/put");
    host.expect(200, &canned(on("PUT", "open/put"), "public-read"));
    host.expect(200, &canned(copy("open/copy"), "public-read"));
    host.expect(200, &copy("open/plain-copy"));
    let begin = canned(on("POST", "open/parts").flag("uploads"), "public-read");
    let upload = document(host, &begin);
    let of_upload = |method| on(method, "open/parts").query("uploadId", upload.text_of("UploadId"));
    let part = host.expect(200, &of_upload("PUT").query("partNumber", "1").body(b"x"));
    let parts = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>\
         </CompleteMultipartUpload>",
        part.etag()
    );
    host.expect(200, &of_upload("POST").body(parts.as_bytes()));
    let public = [format!("{EVERYONE} READ"), "holdfast FULL_CONTROL".into()];
    for path in ["open/put", "open/copy", "open/parts"] {
        assert_eq!(stage.anonymous(path).status, 200, "{path}");
        assert_eq!(grants(host, path), public, "{path}");
    }
    assert_eq!(stage.anonymous("open/plain-copy").status, 403);

    host.expect(200, &block_only("open", "IgnorePublicAcls"));
    assert_eq!(stage.anonymous("open/put").status, 403);
    assert_eq!(grants(host, "open/put"), ["holdfast FULL_CONTROL"]);
}

fn each_version_has_its_own_acl(stage: &Fixture) {
    let host = &stage.host;
    create_with_acls(host, "versions");
    let enable = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    host.expect(200, &on("PUT", "versions").flag("versioning").body(enable));
    let first = host.put("versions", "k", b"old");
    let id = first.header("x-amz-version-id").unwrap();
    host.put("versions", "k", b"new");
    let listing = || {
        host.expect(200, &on("GET", "versions").flag("versions"))
            .body
    };
    let before = listing();

    let put = || on("PUT", "versions/k").flag("acl");
    let set = host.expect(200, &canned(put().query("versionId", id), "public-read"));
    assert_eq!(set.header("x-amz-version-id"), Some(id));
    assert_eq!(listing(), before);
    let old = stage.anonymous(&format!("versions/k?versionId={id}"));
    assert_eq!(old.body, b"old");
    assert_eq!(stage.anonymous("versions/k").status, 403);

    let empty = b"<AccessControlPolicy><AccessControlList/></AccessControlPolicy>";
    host.expect(200, &put().body(empty));
    assert!(grants(host, "versions/k").is_empty());
    for (grantee, code) in [
        ("id=nobody", "InvalidArgument"),
        ("uri=http://example.com/nobody", "InvalidArgument"),
        ("emailAddress=a@b.c", "UnresolvableGrantByEmailAddress"),
    ] {
        refused(host, &put().header("x-amz-grant-read", grantee), 400, code);
    }
}

fn ownership_decides_who_owns_an_upload(Fixture { host, guest, .. }: &Fixture) {
    create_with_acls(host, "inbox");
    let buckets = document(guest, &Call::new("GET", "/"));
    let guest_id = format!("id=\"{}\"", buckets.child("Owner").unwrap().text_of("ID"));
    refused(guest, &on("PUT", "inbox/a"), 403, "AccessDenied");
    let acl = || on("PUT", "inbox").flag("acl");
    host.expect(200, &acl().header("x-amz-grant-write", &guest_id));
    assert_eq!(grants(host, "inbox"), ["guest WRITE"]);

    let gift = |path| canned(on("PUT", path), "bucket-owner-full-control");
    guest.put("inbox", "a", b"");
    guest.expect(200, &gift("inbox/b"));
    host.expect(200, &ownership("inbox", "BucketOwnerPreferred"));
    guest.expect(200, &gift("inbox/c"));
    let owners = || -> Vec<String> {
        let listing = document(host, &on("GET", "inbox"));
        let objects = listing.all("Contents");
        objects.map(|object| name_in(object, "Owner")).collect()
    };
    assert_eq!(owners(), ["guest", "guest", "holdfast"]);
    let read_acl = on("GET", "inbox/a").flag("acl");
    refused(host, &read_acl, 403, "AccessDenied");
    assert_eq!(grants(guest, "inbox/a"), ["guest FULL_CONTROL"]);
    assert_eq!(
        grants(host, "inbox/b"),
        ["guest FULL_CONTROL", "holdfast FULL_CONTROL"]
    );

    guest.expect(200, &on("POST", "inbox/d").flag("uploads"));
    let uploads = document(host, &on("GET", "inbox").flag("uploads"));
    for role in ["Initiator", "Owner"] {
        assert_eq!(name_in(uploads.child("Upload").unwrap(), role), "guest");
    }

    let enforce = ownership("inbox", "BucketOwnerEnforced");
    refused(host, &enforce, 400, "InvalidBucketAclWithObjectOwnership");
    host.expect(200, &canned(acl(), "private"));
    host.expect(200, &enforce);
    assert_eq!(owners(), ["holdfast"; 3]);
    assert_eq!(grants(host, "inbox/a"), ["holdfast FULL_CONTROL"]);
}

impl Fixture {
    fn anonymous(&self, path: &str) -> Response {
        http::get(self.server.s3, &format!("/{path}")).unwrap()
    }
}

fn on(method: &str, path: &str) -> Call {
    Call::new(method, &format!("/{path}"))
}

fn canned(call: Call, acl: &str) -> Call {
    call.header("x-amz-acl", acl)
}

fn ownership(bucket: &str, value: &str) -> Call {
    let rule = format!("<Rule><ObjectOwnership>{value}</ObjectOwnership></Rule>");
    let body = format!("<OwnershipControls>{rule}</OwnershipControls>");
    let call = on("PUT", bucket).flag("ownershipControls");
    call.body(body.as_bytes())
}

fn block_only(bucket: &str, switch: &str) -> Call {
    let root = "PublicAccessBlockConfiguration";
    let body = format!("<{root}><{switch}>true</{switch}></{root}>");
    let call = on("PUT", bucket).flag("publicAccessBlock");
    call.body(body.as_bytes())
}

fn create_with_acls(client: &Client, bucket: &str) {
    let create = on("PUT", bucket).header("x-amz-object-ownership", "ObjectWriter");
    client.expect(200, &create);
    client.expect(204, &on("DELETE", bucket).flag("publicAccessBlock"));
}

fn document(client: &Client, call: &Call) -> Element {
    Element::parse(&client.expect(200, call).body)
}

fn name_in(parent: &Element, role: &str) -> String {
    let account = parent.child(role).unwrap();
    account.text_of("DisplayName").to_owned()
}

/// The grants of a bucket or object, each as "grantee permission".
fn grants(client: &Client, path: &str) -> Vec<String> {
    let acl = document(client, &on("GET", path).flag("acl"));
    let list = acl.child("AccessControlList").unwrap();
    let shown = |grant: &Element| {
        let grantee = grant.child("Grantee").unwrap();
        let name = grantee.get("URI").or_else(|| grantee.get("DisplayName"));
        format!("{} {}", name.unwrap(), grant.text_of("Permission"))
    };
    list.all("Grant").map(shown).collect()
}

#[track_caller]
fn refused(client: &Client, call: &Call, status: u16, code: &str) {
    let response = client.send(call);
    let outcome = (response.status, response.code());
    assert_eq!(outcome, (status, code), "{}", response.shown());
}
