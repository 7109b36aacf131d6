//! An operator manages users, keys and public buckets with `holdfast admin`, by hand and from a cluster file. All
//! parts share one server.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::support::client::{Call, Client};
use crate::support::http;
use crate::support::server::{Server, binary};

#[test]
#[ignore = "long: use tests/run"]
fn an_operator_manages_access_from_the_command_line() {
    let server = Server::start("iam");
    let root = server.client();
    root.create_bucket("films");
    for key in ["a.mp4", "posters/a.jpg", "x*/a", "xy/a"] {
        root.put("films", key, b"bytes");
    }
    a_user_gets_rights_through_a_group(&server);
    a_policy_can_be_updated_any_number_of_times(&server);
    a_published_prefix_is_readable_but_not_listable(&server);
    publishing_needs_the_right_to_put_the_policy(&server);
    an_account_has_its_own_keys_and_buckets(&server);
    a_cluster_file_describes_access(&server);
    an_account_has_a_quota_and_a_rate_limit(&server);
}

fn a_user_gets_rights_through_a_group(server: &Server) {
    does(server, "iam user create ann");
    let key = view(server, "iam key create --user ann --expires 1d");
    let (ann, id) = (client(server, &key), text(&key["access_key"]));
    let get = Call::object("GET", "films", "a.mp4");
    let explain = |who: &str| {
        does(
            server,
            &format!("iam explain --as {who} GetObject s3://films/a.mp4"),
        )
    };
    ann.expect(403, &get);
    assert!(explain("ann").starts_with("denied for arn:aws:iam::100000000001:user/ann"));

    does(server, "iam group create viewers");
    does(server, "iam group attach viewers read-only");
    does(server, "iam group add viewers ann");
    ann.expect(200, &get);
    for who in ["ann", id] {
        let said = explain(who);
        assert!(
            said.starts_with("allowed") && said.contains("AmazonS3ReadOnlyAccess"),
            "{said}"
        );
    }
    assert!(explain("anonymous").starts_with("denied"));
    assert!(does(server, "iam user list").contains("viewers"));

    // As PowerShell saves it.
    let posters = format!(
        "\u{feff}{}\r\n",
        allow("s3:GetObject", "arn:aws:s3:::films/posters/*")
    );
    let utf16: Vec<u8> = posters.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let file = save(server, "posters.json", utf16);
    let narrow = server.admin_json(&["iam", "key", "create", "--user", "ann", "--policy", &file]);
    client(server, &narrow).expect(403, &get);
    client(server, &narrow).expect(200, &Call::object("GET", "films", "posters/a.jpg"));

    let deny = json!({"Statement": {"Effect": "Deny", "Action": "s3:*", "Resource": "*",
        "Condition": {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}}}});
    let file = save(server, "deny.json", deny.to_string());
    server.admin_does(&["iam", "user", "put-policy", "ann", "not-from-there", &file]);
    let said = explain("ann --source-ip 192.0.2.7");
    assert!(
        said.starts_with("denied") && said.contains("not-from-there"),
        "{said}"
    );

    does(server, &format!("iam key disable {id}"));
    ann.expect(403, &get);
    assert!(does(server, "iam key list --user ann").contains("disabled"));
    does(server, &format!("iam key enable {id}"));
    ann.expect(200, &get);
    does(server, &format!("iam key delete {id}"));
    ann.expect(403, &get);
}

fn a_policy_can_be_updated_any_number_of_times(server: &Server) {
    let file = save(
        server,
        "p.json",
        allow("s3:GetObject", "*").replace("Effect", "Efect"),
    );
    let said = server.admin_refuses(&["iam", "policy", "create", "p", &file]);
    assert!(said.contains("p.json") && said.contains("Efect"), "{said}");
    for round in 0..7 {
        save(
            server,
            "p.json",
            allow("s3:GetObject", &format!("arn:aws:s3:::films/{round}")),
        );
        let verb = if round == 0 { "create" } else { "update" };
        server.admin_does(&["iam", "policy", verb, "p", &file]);
    }
    assert!(does(server, "iam policy show p").contains("films/6"));
    does(server, "iam policy delete p");
}

fn a_published_prefix_is_readable_but_not_listable(server: &Server) {
    let root = server.client();
    let keep = json!({"Version": "2012-10-17", "Statement": [{"Sid": "Keep", "Effect": "Deny", "Principal": "*",
        "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::films/*"}]});
    let policy = |method| Call::new(method, "/films").flag("policy");
    assert!(
        root.send(&policy("PUT").body(keep.to_string().as_bytes()))
            .status
            < 300
    );

    let said = does(
        server,
        "bucket publish films --prefix posters/ --prefix x*/",
    );
    assert!(
        said.contains("Anyone can read") && said.contains("posters/"),
        "{said}"
    );
    let statuses = [
        "films/posters/a.jpg",
        "films/x%2A/a",
        "films/xy/a",
        "films/a.mp4",
        "films",
    ];
    assert_eq!(
        statuses.map(|path| anonymous(server, path)),
        [200, 200, 403, 403, 403]
    );
    assert!(does(server, "bucket list").contains("PUBLIC"));

    assert!(does(server, "bucket unpublish films").starts_with("Nothing"));
    assert_eq!(anonymous(server, "films/posters/a.jpg"), 403);
    let stored: Value = serde_json::from_slice(&root.expect(200, &policy("GET")).body).unwrap();
    assert_eq!(stored, keep);
    let block = root.expect(200, &Call::new("GET", "/films").flag("publicAccessBlock"));
    assert!(!String::from_utf8_lossy(&block.body).contains("false"));

    root.create_bucket("safe");
    does(server, "metadata backup --to-bucket safe");
    assert!(
        server
            .admin_refuses(&["bucket", "publish", "safe"])
            .contains("backups")
    );
}

fn publishing_needs_the_right_to_put_the_policy(server: &Server) {
    does(server, "iam user create operator");
    let file = save(server, "admin.json", allow("admin:*", "*"));
    server.admin_does(&["iam", "user", "put-policy", "operator", "admin", &file]);
    let key = view(server, "iam key create --user operator");
    for (words, action) in [
        ("bucket publish films", "s3:PutBucketPolicy"),
        ("iam user create x", "iam:CreateUser"),
    ] {
        let output = signed_with(server, &key, words);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && said.contains(action), "{said}");
    }
}

fn an_account_has_its_own_keys_and_buckets(server: &Server) {
    let team = client(server, &view(server, "iam account create team"));
    team.create_bucket("theirs");
    team.put("theirs", "k", b"bytes");
    team.expect(403, &Call::object("GET", "films", "a.mp4"));
    assert!(does(server, "iam explain --as team GetObject s3://theirs/k").starts_with("allowed"));
    let buckets = view(server, "bucket list");
    assert_eq!(buckets["buckets"][2]["owner"], "team", "{buckets}");
    does(server, "iam key create --root --account team");
    assert_eq!(
        view(server, "iam key list --account team")["keys"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    does(server, "bucket publish theirs");
    assert_eq!(anonymous(server, "theirs/k"), 200);
}

fn a_cluster_file_describes_access(server: &Server) {
    const FILE: &str = r#"
        [[account]]
        name = "lab"
        [[iam_policy]]
        name = "uploads"
        account = "lab"
        document = "uploads.json"
        [[group]]
        name = "staff"
        account = "lab"
        policies = ["uploads", "read-only"]
        [[user]]
        name = "bob"
        account = "lab"
        groups = ["staff"]
        inline = { own = "uploads.json" }
        [[bucket]]
        name = "site"
        public = ["www/"]
        access_policy = '''{"Statement": {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject",
            "Resource": "arn:aws:s3:::site/*"}}'''
    "#;
    save(server, "uploads.json", allow("s3:PutObject", "*"));
    let file = save(server, "cluster.toml", FILE);
    let apply = |flags: &[&str]| server.admin_does(&[&["apply", file.as_str()], flags].concat());
    let groups = || view(server, "iam user show bob --account lab")["groups"].clone();
    let planned = apply(&["--dry-run"]);
    assert!(
        planned.contains("would add user bob to group staff in account lab"),
        "{planned}"
    );
    assert_eq!(apply(&[]).lines().count(), planned.lines().count());
    assert!(apply(&[]).starts_with("nothing to do"));
    assert_eq!(
        view(server, "iam key list --account lab")["keys"],
        json!([])
    );
    server.client().put("site", "www/index.html", b"hello");
    assert_eq!(anonymous(server, "site/www/index.html"), 200);

    does(server, "iam group remove staff bob --account lab");
    assert!(apply(&[]).contains("changed by hand"));
    assert_eq!(groups(), json!([]));
    apply(&["--yes"]);
    assert_eq!(groups(), json!(["staff"]));

    save(server, "uploads.json", allow("s3:GetObject", "*"));
    save(
        server,
        "cluster.toml",
        FILE.replace(r#"["staff"]"#, "[]")
            .replace(r#"["www/"]"#, "false"),
    );
    assert!(apply(&[]).contains("update IAM policy uploads"));
    assert_eq!(
        (groups(), anonymous(server, "site/www/index.html")),
        (json!([]), 403)
    );
    assert!(apply(&[]).starts_with("nothing to do"));
}

fn an_account_has_a_quota_and_a_rate_limit(server: &Server) {
    let tenant = client(server, &view(server, "iam account create tenant"));
    tenant.create_bucket("tenant-a");
    tenant.create_bucket("tenant-b");
    does(server, "iam account quota tenant --bytes 10");
    tenant.put("tenant-a", "k", b"123456");
    let put = Call::object("PUT", "tenant-b", "k").body(b"12345");
    let refused = tenant.expect(403, &put);
    assert_eq!(refused.code(), "QuotaExceeded");
    assert!(refused.shown().contains("quota of the account"));
    assert_eq!(
        view(server, "iam account limits tenant")["counted_bytes"],
        6
    );
    does(server, "iam account quota tenant --none");
    tenant.expect(200, &put);

    let file = "[[account]]\nname = \"tenant\"\nquota = { objects = 2 }\n\
                rate_limit = { bytes_per_second = 1 }\n";
    let file = save(server, "limits.toml", file);
    server.admin_does(&["apply", &file]);
    // The entities of the earlier file are only reported.
    let again = view(server, &format!("apply {file}"));
    assert_eq!(again["changes"], json!([]));
    assert_eq!(
        view(server, "iam account limits tenant")["quota"]["objects"],
        2
    );
    // One listing exhausts the rate limit for minutes. The gateways of a cluster learn of it within
    // five seconds.
    let (list, deadline) = (
        Call::new("GET", "/tenant-a"),
        Instant::now() + Duration::from_secs(30),
    );
    while tenant.send(&list).status != 503 {
        assert!(Instant::now() < deadline, "the rate limit refuses nothing");
    }
    server.client().expect(200, &Call::new("GET", "/films"));
    let cleared = view(server, "iam account rate-limit tenant --none");
    assert_eq!(cleared["rate_limit"]["bytes_per_second"], Value::Null);
    assert!(
        server
            .admin_refuses(&["iam", "account", "limits", "nobody"])
            .contains("no account")
    );
}

fn does(server: &Server, words: &str) -> String {
    server.admin_does(&words.split(' ').collect::<Vec<_>>())
}

fn view(server: &Server, words: &str) -> Value {
    server.admin_json(&words.split(' ').collect::<Vec<_>>())
}

fn signed_with(server: &Server, key: &Value, words: &str) -> Output {
    Command::new(binary())
        .args(["admin", "--endpoint", &format!("http://{}", server.admin)])
        .args(words.split(' '))
        .env("HOLDFAST_ACCESS_KEY", text(&key["access_key"]))
        .env("HOLDFAST_SECRET_KEY", text(&key["secret_key"]))
        .output()
        .unwrap()
}

fn client(server: &Server, key: &Value) -> Client {
    Client::new(
        server.s3,
        text(&key["access_key"]),
        text(&key["secret_key"]),
    )
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn anonymous(server: &Server, path: &str) -> u16 {
    http::get(server.s3, &format!("/{path}")).unwrap().status
}

fn allow(action: &str, resource: &str) -> String {
    json!({"Statement": {"Effect": "Allow", "Action": action, "Resource": resource}}).to_string()
}

/// Writes a file beside the server's data folder, and returns its path.
fn save(server: &Server, name: &str, contents: impl AsRef<[u8]>) -> String {
    let file = server.data().with_file_name(name);
    std::fs::write(&file, contents).unwrap();
    file.display().to_string()
}
