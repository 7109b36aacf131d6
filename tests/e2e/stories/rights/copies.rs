//! Tests every operation in which the server copies or lists objects for a caller, against each
//! kind of Deny.
//!
//! The caller is otherwise allowed everything. Each operation must be refused with a Deny, and work
//! without it. A report must hide the key instead. tests/identity/test_hidden_keys.py covers the
//! reports that need a damaged store.

use std::process::Command;

use serde_json::{Value, json};

use super::{Stage, allow, deny, with};
use crate::support::client::{Call, Client};
use crate::support::digest::md5_base64;
use crate::support::lab::wait_until;
use crate::support::server::binary;

enum AccessPath {
    S3(Call),
    /// The arguments of `holdfast admin`.
    Admin(&'static str),
    Trace,
    AuditEvent,
    LinkFailures,
}
use AccessPath::{Admin, S3};

const BUCKET: &str = "arn:aws:s3:::payroll";
const KEY: &str = "secret/a";
const ALIAS: &str = "payroll--v1-s3alias";

fn reads() -> Vec<AccessPath> {
    let mut ways = vec![S3(rule())];
    for bucket in ["payroll", ALIAS, "fork", "fork--v1-s3alias", "second-fork"] {
        let copy = Call::object("PUT", "replica", "copy");
        ways.push(S3(
            copy.header("x-amz-copy-source", &format!("/{bucket}/{KEY}"))
        ));
        ways.push(S3(Call::object("GET", bucket, KEY)));
    }
    ways
}

fn listings() -> Vec<AccessPath> {
    let mut ways = vec![
        S3(Call::new("GET", "/payroll").flag("x-holdfast-changes")),
        S3(notification()),
        AccessPath::Trace,
        AccessPath::AuditEvent,
        AccessPath::LinkFailures,
        Admin("history changes payroll"),
        Admin("snapshot diff payroll v1"),
        Admin("link conflicts payroll"),
        Admin("snapshot diff fork v1"),
        Admin("snapshot restore payroll v1 --dry-run"),
    ];
    for bucket in [ALIAS, "fork", "second-fork"] {
        let list = || Call::new("GET", &format!("/{bucket}")).query("prefix", "secret/");
        ways.extend([S3(list()), S3(list().flag("versions"))]);
    }
    ways
}

fn rule() -> Call {
    let document = b"<ReplicationConfiguration><Rule><Priority>1</Priority><Status>Enabled</Status><Filter/>\
        <DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>\
        <Destination><Bucket>arn:aws:s3:::replica</Bucket></Destination></Rule></ReplicationConfiguration>";
    setting("payroll", "replication", document)
}

fn notification() -> Call {
    let document = b"<NotificationConfiguration><QueueConfiguration><Queue>arn:holdfast:sqs::events:webhook</Queue>\
        <Event>s3:ObjectRemoved:*</Event></QueueConfiguration></NotificationConfiguration>";
    setting("payroll", "notification", document).header("x-amz-skip-destination-validation", "true")
}

fn setting(bucket: &str, name: &str, document: &[u8]) -> Call {
    let put = Call::new("PUT", &format!("/{bucket}")).flag(name);
    put.header("content-md5", &md5_base64(document))
        .body(document)
}

/// Each row has a bucket, Deny statements for it, and the operations that each statement must
/// refuse.
#[rustfmt::skip]
fn table() -> [(&'static str, Vec<Value>, Vec<AccessPath>); 3] {
    let read = |keys: &str| deny("s3:GetObject", &format!("{BUCKET}/{keys}"));
    let list = || deny("s3:List*", BUCKET);
    let when = |statement, condition| with(statement, "Condition", condition);
    let outside = || json!({"NotIpAddress": {"aws:SourceIp": "10.0.0.0/8"}});
    let tagged = json!({"StringEquals": {"s3:ExistingObjectTag/class": "secret"}});
    let of_team = || json!({"StringEquals": {"aws:ResourceTag/team": "hr"}});
    let prefixed = json!({"StringLike": {"s3:prefix": "secret/*"}});
    let writes = ["s3:PutObject", "s3:DeleteObject", "s3:PutObjectTagging", "s3:ReplicateObject"];
    [
        ("payroll", vec![read("*"), read("secret/*"), read("*/a"), when(read("*"), tagged),
            when(read("*"), of_team()), when(read("*"), outside())], reads()),
        ("payroll", vec![list(), when(list(), prefixed), when(list(), of_team()), when(list(), outside())], listings()),
        ("replica", writes.map(|it| deny(it, "arn:aws:s3:::replica/secret/*")).into(), vec![S3(rule())]),
    ]
}

pub(super) fn run(stage: &Stage) -> Vec<String> {
    prepare(stage);
    let mut failures = Vec::new();
    let mut expect = |expected: bool, ways: &[AccessPath], case: &Value| {
        for way in ways {
            let (is_allowed, shown) = send(stage, way);
            if is_allowed != Some(expected) {
                failures.push(format!(
                    "with {case}, allowed should be {expected}: {shown}"
                ));
            }
        }
    };
    let give = |deny: &Value| {
        stage
            .root
            .put_user_policy("ann", &[allow("*", "*"), deny.clone()])
    };
    let unrelated = deny("s3:*", "arn:aws:s3:::payroll-old*");
    for (bucket, denies, ways) in table() {
        for deny in denies {
            give(&deny);
            expect(false, &ways, &deny);
            give(&unrelated);
            let named = [with(deny, "Principal", json!({"AWS": stage.ann.arn}))];
            stage.set_bucket_policy(bucket, &named);
            expect(false, &ways, &named[0]);
            stage.set_bucket_policy(bucket, &[]);
        }
        expect(true, &ways, &unrelated);
    }
    // These need all rights, so any Deny refuses them. tests/links and tests/e2e/stories/restore run them with the root key.
    let remote = format!(
        "http://{} --allow-loopback --remote-access-key key",
        stage.server.s3
    );
    let ways = [
        Admin(format!("import start payroll --as copy --mirror-back --from {remote}").leak()),
        Admin(format!("link add other --url {remote}").leak()),
        Admin("link resolve payroll --all --keep there"),
        Admin("metadata backup --to-bucket replica"),
    ];
    expect(false, &ways, &unrelated);
    let ways = [
        Admin("fork create payroll v1 own-fork"),
        Admin("fork denies fork drop"),
        Admin("snapshot restore payroll v1 --yes --no-wait"),
    ];
    expect(false, &ways, &unrelated);
    give(&allow("*", "*"));
    expect(true, &ways, &json!("no Deny"));
    stage.root.delete_user_policy("ann");
    failures
}

fn prepare(stage: &Stage) {
    for bucket in ["payroll", "replica"] {
        stage.root.create_bucket(bucket);
        let enabled =
            b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
        stage
            .root
            .expect(200, &setting(bucket, "versioning", enabled));
    }
    let tags = b"<Tagging><TagSet><Tag><Key>team</Key><Value>hr</Value></Tag></TagSet></Tagging>";
    stage.root.expect(204, &setting("payroll", "tagging", tags));
    let put = Call::object("PUT", "payroll", KEY).header("x-amz-tagging", "class=secret");
    stage.root.expect(200, &put.body(b"salaries"));
    // The rule reports this key, because only its destination has it.
    stage.root.expect(
        200,
        &Call::object("PUT", "replica", "secret/extra").body(b"x"),
    );
    let webhook = format!(
        "webhook create events --url http://{}/events --allow-loopback",
        stage.server.s3
    );
    for command in [
        webhook.as_str(),
        "history set payroll --feed 1d",
        "snapshot create payroll v1",
        "fork create payroll v1 fork",
        "snapshot create fork v1",
        "fork create fork v1 second-fork",
    ] {
        stage
            .server
            .admin_does(&command.split(' ').collect::<Vec<_>>());
    }
}

/// Sends the request. Returns whether it was allowed (`None` if it failed for another reason), and
/// a description.
fn send(stage: &Stage, way: &AccessPath) -> (Option<bool>, String) {
    let client = &stage.ann.client;
    let (is_allowed, is_denied, shown) = match way {
        AccessPath::Trace => {
            let trace = || Call::new("GET", "/admin/v1/trace");
            let first: Value = serde_json::from_str(&admin_text(stage, &stage.root, &trace()))
                .expect("a page of the trace");
            stage.root.expect(200, &Call::object("GET", "payroll", KEY));
            return report(
                stage,
                &trace()
                    .query("cursor", first["cursor"].as_str().expect("a cursor"))
                    .query("access_key", &stage.root.signer.access_key),
            );
        }
        AccessPath::AuditEvent => {
            let refusal = stage.anonymous.send(&Call::object("GET", "payroll", KEY));
            let id = refusal.header("x-amz-request-id").expect("a request id");
            return report(stage, &Call::new("GET", &format!("/admin/v1/audit/{id}")));
        }
        AccessPath::LinkFailures => {
            return report(stage, &Call::new("GET", "/admin/v1/link-status"));
        }
        S3(call) => {
            let response = client.send(call);
            (
                response.status == 200,
                response.status == 403,
                format!("{}: {}", call.shown(), response.shown()),
            )
        }
        Admin(words) => {
            let output = Command::new(binary())
                .args([
                    "admin",
                    "--endpoint",
                    &format!("http://{}", stage.server.admin),
                ])
                .args(words.split(' '))
                .env("HOLDFAST_ACCESS_KEY", &client.signer.access_key)
                .env("HOLDFAST_SECRET_KEY", &client.signer.secret_key)
                .env("HOLDFAST_REMOTE_SECRET_KEY", "secret")
                .output()
                .expect("the binary runs");
            let error = String::from_utf8_lossy(&output.stderr);
            (
                output.status.success(),
                error.contains(&stage.ann.arn),
                format!("{words}: {error}"),
            )
        }
    };
    ((is_allowed || is_denied).then_some(is_allowed), shown)
}

/// Waits until root's report names a secret key, and returns whether the caller's does too.
fn report(stage: &Stage, call: &Call) -> (Option<bool>, String) {
    wait_until("the key in root's report", || {
        admin_text(stage, &stage.root, call).contains("secret/")
    });
    let text = admin_text(stage, &stage.ann.client, call);
    (
        Some(text.contains("secret/")),
        format!("{}: {text}", call.shown()),
    )
}

fn admin_text(stage: &Stage, caller: &Client, call: &Call) -> String {
    let mut client = Client::new(
        stage.server.admin,
        &caller.signer.access_key,
        &caller.signer.secret_key,
    );
    "holdfast-admin".clone_into(&mut client.signer.service);
    String::from_utf8_lossy(&client.expect(200, call).body).into_owned()
}
