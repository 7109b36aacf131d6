//! Tests every endpoint with every kind of caller. A new endpoint is covered as soon as it is
//! declared.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use holdfast_admin_api::api;
use holdfast_gateway::access::action_of;
use holdfast_identity::{AccessPolicy, AccountId, PolicyKind, StoreFacts};
use holdfast_metadata::identity::{AccountRecord, IamChange, IamUser, InlinePolicy};
use holdfast_metadata::model::AccessKey;
use holdfast_net::server::Scheme;
use holdfast_s3::op::OperationKind;
use http::Request;
use http_body_util::Full;
use serde_json::{Value, json};

use super::samples;
use super::server::{ROOT, Server, Signing, drives, signed, unsigned};
use crate::http::origin::{FORWARDED, add_forwarded_header};

const SECRET: &str = "a-secret-for-tests";
const OTHER_ACCOUNT: &str = "200000000002";

/// The access that a caller is expected to have.
#[derive(Clone, Copy, PartialEq)]
enum Expected {
    Nothing,
    /// The caller may use the endpoint, unless it needs all rights.
    TheAction,
    Everything,
}

/// The access key of each caller, which is also the name of its user.
const CALLERS: [(&str, Expected); 10] = [
    ("limited-key", Expected::Nothing),
    ("other-root", Expected::Nothing),
    ("other-admin", Expected::Nothing),
    ("no-policy", Expected::Nothing),
    ("all-but-this", Expected::Nothing),
    ("denied", Expected::Nothing),
    ("false-condition", Expected::Nothing),
    ("true-condition", Expected::TheAction),
    ("allowed", Expected::TheAction),
    ("administrator", Expected::Everything),
];

fn allow(action: &str) -> Value {
    json!({"Effect": "Allow", "Action": action, "Resource": "*"})
}

fn allow_if(action: &str, condition: Value) -> Value {
    let mut statement = allow(action);
    statement["Condition"] = condition;
    statement
}

fn policy(user: &str, statements: Value) -> IamChange {
    IamChange::PutInlinePolicy {
        holder_id: user.to_owned(),
        policy: InlinePolicy {
            name: "test".to_owned(),
            document: json!({"Version": "2012-10-17", "Statement": statements}).to_string(),
        },
    }
}

fn user_with_key(account: AccountId, name: &str) -> [IamChange; 2] {
    let user = IamUser {
        id: name.to_owned(),
        account,
        name: name.to_owned(),
        path: "/".to_owned(),
        created_ms: 5,
        tags: BTreeMap::new(),
    };
    let key = AccessKey {
        account,
        user: Some(name.to_owned()),
        ..AccessKey::root(name, SECRET, "", 5)
    };
    [IamChange::PutUser(user), IamChange::CreateKey(key)]
}

async fn change(server: &Server, changes: Vec<IamChange>) {
    let metadata = &server.admin.metadata;
    let version = metadata.iam_version().await.unwrap();
    metadata.change_iam(version, changes).await.unwrap();
}

async fn server_with_callers() -> Server {
    let server = Server::start(drives(0)).await;
    let limited = json!({"access_key": "limited-key", "secret_key": SECRET, "s3_only": true});
    let body = limited.to_string();
    let create = signed("POST", "/admin/v1/keys", &body, &Signing::default());
    assert_eq!(server.send(create).await.0, 201);

    let other = AccountId::parse(OTHER_ACCOUNT).unwrap();
    let mut changes = vec![
        IamChange::PutAccount(AccountRecord {
            id: other,
            canonical_id: "2".repeat(64),
            name: "other".to_owned(),
            created_ms: 5,
        }),
        IamChange::CreateKey(AccessKey {
            account: other,
            expires_ms: Some(4_000_000_000_000),
            ..AccessKey::root("other-root", SECRET, "", 5)
        }),
    ];
    changes.extend(user_with_key(other, "other-admin"));
    for (name, _) in &CALLERS[3..] {
        changes.extend(user_with_key(AccountId::FIRST, name));
    }
    changes.extend(["other-admin", "administrator"].map(|user| policy(user, allow("*"))));
    change(&server, changes).await;
    server
}

fn policies_about(action: &str) -> Vec<IamChange> {
    let deny = json!({"Effect": "Deny", "Action": action, "Resource": "*"});
    let others = json!({"Effect": "Allow", "NotAction": action, "Resource": "*"});
    let is_true = json!({
        "IpAddress": {"aws:SourceIp": "192.0.2.0/24"},
        "Bool": {"aws:SecureTransport": "false"},
        "DateLessThan": {"aws:CurrentTime": "2026-01-02T00:00:00Z"},
    });
    let is_false = json!({"IpAddress": {"aws:SourceIp": "203.0.113.0/24"}});
    vec![
        policy("all-but-this", others),
        policy("denied", json!([allow("*"), deny])),
        policy("false-condition", allow_if("*", is_false)),
        policy("true-condition", allow_if(action, is_true)),
        policy("allowed", allow(action)),
    ]
}

fn signed_by(access_key: &str, method: &str, path: &str) -> Request<Full<Bytes>> {
    let signing = Signing {
        key: (access_key, SECRET),
        ..Signing::default()
    };
    signed(method, path, "{}", &signing)
}

#[tokio::test]
async fn each_endpoint_needs_its_action() {
    let server = server_with_callers().await;
    for (route, (method, path)) in api::routes().zip(samples()) {
        let action = route.action;
        let (status, _) = server.send(unsigned(method, &path)).await;
        let is_open = ["/healthz", "/readyz"].contains(&route.path);
        assert_eq!(status == 403, !is_open, "anonymous: {action}");
        if path == "/healthz" {
            continue;
        }
        change(&server, policies_about(action)).await;
        for (caller, expected) in CALLERS {
            let (status, body) = server.send(signed_by(caller, method, &path)).await;
            let message = body["error"]["message"].as_str().unwrap_or_default();
            let story = format!("{caller}: {action}: {status} {body}");
            let is_allowed = expected == Expected::Everything
                || (expected == Expected::TheAction && !route.options.needs_all_rights);
            if is_allowed {
                // The IAM service may still refuse a restricted user who lacks an `iam:` action.
                let is_by_handler = expected == Expected::TheAction && !message.contains(action);
                assert!(status != 500 && (status != 403 || is_by_handler), "{story}");
            } else {
                assert_eq!(status, 403, "{story}");
                assert_eq!(body["error"]["code"], "AccessDenied", "{story}");
                let reason = match caller {
                    "limited-key" => "limited to S3",
                    _ => action,
                };
                assert!(message.contains(reason), "{story}");
            }
        }
    }
}

#[tokio::test]
async fn all_rights_are_not_had_with_a_deny_or_a_condition() {
    let server = server_with_callers().await;
    let deny = json!({"Effect": "Deny", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::a/*"});
    let from_here = json!({"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}});
    let policies = vec![
        policy("denied", json!([allow("*"), deny])),
        policy("true-condition", allow_if("*", from_here)),
        policy("allowed", allow("admin:*")),
    ];
    change(&server, policies).await;
    for caller in ["denied", "true-condition", "allowed"] {
        let list = signed_by(caller, "GET", "/admin/v1/keys");
        assert_eq!(server.send(list).await.0, 200, "{caller}");
        for path in ["keys", "metadata/backups", "master-keys", "drives"] {
            let request = signed_by(caller, "POST", &format!("/admin/v1/{path}"));
            let (status, body) = server.send(request).await;
            assert_eq!(status, 403, "{caller}: {path}");
            assert!(body.to_string().contains("all rights"), "{body}");
        }
    }
}

#[tokio::test]
async fn the_key_list_shows_account_user_and_expiry() {
    let server = server_with_callers().await;
    let (_, listed) = server.get("/admin/v1/keys").await;
    let shown = |access_key: &str| {
        let mut keys = listed["keys"].as_array().unwrap().iter();
        let key = keys.find(|key| key["access_key"] == access_key).unwrap();
        json!([key["account"], key["user"], key["expires_ms"], key["may"]])
    };
    let first = AccountId::FIRST.to_string();
    assert_eq!(shown(ROOT.0), json!([first, null, null, "all"]));
    let expected = json!([first, "allowed", null, "as its user"]);
    assert_eq!(shown("allowed"), expected);
    let expected = json!([
        OTHER_ACCOUNT,
        null,
        4_000_000_000_000_u64,
        "all of its account"
    ]);
    assert_eq!(shown("other-root"), expected);
}

/// Returns the request as a gateway would forward it for a client.
async fn forwarded(
    server: &Server,
    request: Request<Full<Bytes>>,
    (client, scheme): (&str, Scheme),
) -> Request<Full<Bytes>> {
    let (mut head, body) = request.into_parts();
    head.extensions
        .insert(client.parse::<SocketAddr>().unwrap());
    head.extensions.insert(scheme);
    let named = add_forwarded_header(&server.admin.metadata, "a-replaced-root-key", &mut head);
    named.await.unwrap();
    head.extensions.clear();
    Request::from_parts(head, body)
}

#[tokio::test]
async fn conditions_are_about_the_client_and_not_the_gateway() {
    let server = server_with_callers().await;
    let condition = json!({
        "NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"},
        "Bool": {"aws:SecureTransport": "true"},
    });
    change(&server, vec![policy("allowed", allow_if("*", condition))]).await;
    let request = || signed_by("allowed", "GET", "/admin/v1/clock");
    let gateway = "127.0.0.1:1";
    for (client, expected) in [
        (("203.0.113.5:1", Scheme::Https), 200),
        (("203.0.113.5:1", Scheme::Http), 403),
        (("192.0.2.7:1", Scheme::Https), 403),
    ] {
        let request = forwarded(&server, request(), client).await;
        assert_eq!(server.send_from(request, gateway).await.0, expected);
    }

    let mut altered = forwarded(&server, request(), ("192.0.2.7:1", Scheme::Https)).await;
    let claim = altered.headers()[FORWARDED].to_str().unwrap();
    let claim = claim.replace("192.0.2.7", "203.0.113.5").parse().unwrap();
    altered.headers_mut().insert(FORWARDED, claim);
    assert_eq!(server.send_from(altered, gateway).await.0, 403);

    let client = ("192.0.2.7:1", Scheme::Http);
    let metrics = forwarded(&server, unsigned("GET", "/metrics"), client).await;
    let (status, _) = server.send_from(metrics, gateway).await;
    assert_eq!(
        status, 403,
        "a local gateway does not make the client local"
    );
}

#[test]
fn the_policy_checker_knows_every_action() {
    let of_s3 = OperationKind::ALL.iter().copied().map(action_of);
    for action in api::routes().map(|it| it.action).chain(of_s3) {
        let text = json!({"Statement": {"Effect": "Deny", "Action": action, "Resource": "*"}});
        let policy = AccessPolicy::parse(&text.to_string(), PolicyKind::Identity).unwrap();
        assert_eq!(
            policy.warnings(&StoreFacts::default()),
            [],
            "add it to identity/src/policy/check/actions.txt"
        );
    }
}
