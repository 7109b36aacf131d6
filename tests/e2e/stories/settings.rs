//! Settings as operators and containers supply them. Each either works or is rejected with a
//! message that the operator can see.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use crate::support::client::{Call, Client};
use crate::support::server::{ACCESS_KEY, SECRET_KEY, Server, binary};

const DEADLINE: Duration = Duration::from_secs(30);
/// Variables that `docker compose` passes as empty strings when they are not set.
const EMPTY: [&str; 7] = [
    "HOLDFAST_CONFIG",
    "HOLDFAST_DOMAIN",
    "HOLDFAST_DRIVES",
    "HOLDFAST_LAYOUT",
    "HOLDFAST_LOG",
    "HOLDFAST_LOG_FORMAT",
    "HOLDFAST_TLS_CERT",
];

#[test]
#[ignore = "long: use tests/run"]
fn what_the_environment_says_counts_or_is_said_not_to() {
    let mut server = Server::prepare("settings").with_environment("HOLDFAST_REGION", "eu-west-1");
    for name in EMPTY {
        server = server.with_environment(name, "");
    }
    // Simulate a shell that has sourced another store's `root-key.env`.
    server = server.with_environment("HOLDFAST_STORE", "another");
    server.restart();
    let log = server.log();
    assert!(log.contains("(region eu-west-1)"), "{log}");
    assert!(log.contains("is the root key of another store"), "{log}");
    let file = std::fs::read_to_string(server.data().join("root-key.env")).unwrap();
    assert!(!file.contains(ACCESS_KEY), "a key of its own: {file}");
    let store = file
        .lines()
        .find_map(|line| line.strip_prefix("export HOLDFAST_STORE='"))
        .and_then(|line| line.strip_suffix('\''))
        .unwrap()
        .to_owned();
    assert!(server.stop());

    // The key now belongs to this store. The region, fixed at the first start, does not change.
    server = server
        .with_environment("HOLDFAST_STORE", &store)
        .with_environment("HOLDFAST_REGION", "us-east-1");
    server.restart();
    let log = server.log();
    assert!(log.contains("HOLDFAST_REGION says us-east-1"), "{log}");
    let root = [
        ("HOLDFAST_REGION", "eu-west-1"),
        ("HOLDFAST_ADMIN_ENDPOINT", ""),
    ];
    let status = admin(&server, &["status", "--json"], &root);
    assert!(status.contains(r#""region":"eu-west-1""#), "{status}");
    assert!(server.stop());
}

/// Follows the procedure in install.md.
#[test]
#[ignore = "long: use tests/run"]
fn the_root_key_is_rotated_while_both_hold() {
    const NEW: (&str, &str) = (
        "NEXTROOTKEY000000001",
        "nextrootsecretnextrootsecretnextroot0001",
    );
    let mut server = Server::start("rotation");
    let old = server.client();
    old.create_bucket("films");
    let words = [
        "key",
        "create",
        "--access-key",
        NEW.0,
        "--secret-key",
        NEW.1,
    ];
    server.admin_does(&words);
    let new = Client::new(server.s3, NEW.0, NEW.1);
    let put = Call::object("PUT", "films", "k").body(b"x");
    old.expect(200, &put);
    new.expect(200, &put);
    assert!(server.stop());
    server = server
        .with_environment("HOLDFAST_ACCESS_KEY", NEW.0)
        .with_environment("HOLDFAST_SECRET_KEY", NEW.1);
    server.restart();
    new.expect(200, &put);
    old.expect(403, &put);
    let root = [
        ("HOLDFAST_ACCESS_KEY", NEW.0),
        ("HOLDFAST_SECRET_KEY", NEW.1),
        ("HOLDFAST_ADMIN_ENDPOINT", ""),
    ];
    let keys = admin(&server, &["key", "list"], &root);
    assert!(keys.contains(NEW.0) && !keys.contains(ACCESS_KEY), "{keys}");
}

/// The region can't be changed later, so conflicting settings must fail before anything is created.
#[test]
#[ignore = "long: use tests/run"]
fn two_regions_are_refused_before_anything_is_made() {
    let mut server = Server::prepare("two-regions")
        .with_config("[cluster]\nregion = \"eu-west-1\"\n")
        .with_environment("HOLDFAST_REGION", "us-west-2");
    let said = server.start_refused();
    for part in ["us-west-2", "eu-west-1"] {
        assert!(said.contains(part), "{said}");
    }
    assert!(!server.data().exists());
}

#[test]
#[ignore = "long: use tests/run"]
fn a_refused_request_is_one_line_with_its_reason() {
    let mut server = Server::start("reasons");
    let client = server.client();
    client.create_bucket("films");
    let call = Call::object("GET", "films", "none");
    client.expect(404, &call);
    let stranger = Client::new(server.s3, "STRANGERSKEY", SECRET_KEY);
    stranger.expect(403, &call);
    // The log line is written after the response is sent.
    server.wait_until("both are in the log", DEADLINE, |server| {
        server.log().matches("code=").count() >= 2
    });
    let log = server.log();
    for (code, access_key) in [
        ("NoSuchKey", ACCESS_KEY),
        ("InvalidAccessKeyId", "STRANGERSKEY"),
    ] {
        let lines: Vec<&str> = log.lines().filter(|line| line.contains(code)).collect();
        assert_eq!(lines.len(), 1, "{log}");
        for part in [access_key, "films", "GetObject", "client="] {
            assert!(lines[0].contains(part), "{part} is not in {}", lines[0]);
        }
    }
    let page = server.admin_get("/metrics").unwrap();
    let page = String::from_utf8(page.body).unwrap();
    for line in [
        r#"holdfast_s3_errors_total{code="NoSuchKey",operation="GetObject"} 1"#,
        r#"holdfast_bucket_objects{bucket="films"} 0"#,
        "holdfast_build_info{version=",
        "process_start_time_seconds ",
    ] {
        assert!(page.contains(line), "{line} is not in:\n{page}");
    }
    let wrong_type = |line: &&str| {
        let words: Vec<&str> = line.split(' ').collect();
        let [_, "TYPE", name, kind] = words[..] else {
            return false;
        };
        name.ends_with("_total") != (kind == "counter")
    };
    let wrong: Vec<&str> = page.lines().filter(wrong_type).collect();
    assert!(wrong.is_empty(), "{wrong:?}");
}

/// Uses a typical self-signed certificate, and a health check without options, as in a container.
#[test]
#[ignore = "long: use tests/run"]
fn a_self_signed_certificate_locks_nobody_out() {
    let server = Server::prepare("self-signed");
    let folder = server.data().parent().unwrap().to_owned();
    let (cert, key) = (folder.join("tls.crt"), folder.join("tls.key"));
    let made = Command::new("openssl")
        .args([
            "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1",
        ])
        .args(["-subj", "/CN=storage.example"])
        .args([Path::new("-keyout"), &key, Path::new("-out"), &cert])
        .output()
        .unwrap();
    assert!(made.status.success(), "{made:?}");
    let (cert, key) = (cert.display().to_string(), key.display().to_string());
    let listen = server.admin.to_string();
    let environment = [
        ("HOLDFAST_TLS_CERT", cert.as_str()),
        ("HOLDFAST_TLS_KEY", key.as_str()),
        ("HOLDFAST_ADMIN_LISTEN", listen.as_str()),
    ];
    let mut server = server
        .with_environment("HOLDFAST_TLS_CERT", &cert)
        .with_environment("HOLDFAST_TLS_KEY", &key);
    server.restart_until(|server| run(server, &["ready"], &environment).status.success());
    let status = admin(&server, &["status"], &environment);
    assert!(status.contains("4+2"), "{status}");
    let endpoint = format!("https://{listen}");
    let named = ["status", "--endpoint", &endpoint, "--ca-file", &cert];
    assert!(admin(&server, &named, &[]).contains("4+2"));
    let unknown = run(&server, &["status", "--endpoint", &endpoint], &[]);
    let said = String::from_utf8_lossy(&unknown.stderr).into_owned();
    assert!(
        !unknown.status.success() && said.contains("--ca-file"),
        "{said}"
    );
}

/// Runs `holdfast admin` with these arguments and environment, and the root key.
fn run(server: &Server, words: &[&str], environment: &[(&str, &str)]) -> Output {
    Command::new(binary())
        .arg("admin")
        .args(words)
        .env("HOLDFAST_ADMIN_LISTEN", server.admin.to_string())
        .env("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
        .env("HOLDFAST_SECRET_KEY", SECRET_KEY)
        .envs(environment.iter().copied())
        .output()
        .unwrap()
}

fn admin(server: &Server, words: &[&str], environment: &[(&str, &str)]) -> String {
    let output = run(server, words, environment);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{words:?}: {said}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
#[ignore = "long: use tests/run"]
fn it_serves_and_stops_when_nobody_reads_its_log() {
    let server = Server::prepare("log-unread");
    let mut child = Command::new(binary())
        .arg("serve")
        .arg("--data")
        .arg(server.data())
        .args(["--listen", &server.s3.to_string()])
        .args(["--admin-listen", &server.admin.to_string()])
        .env("HOLDFAST_ACCESS_KEY", ACCESS_KEY)
        .env("HOLDFAST_SECRET_KEY", SECRET_KEY)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop((child.stdout.take(), child.stderr.take()));
    let is_ready = || server.admin_get("/readyz").is_ok_and(|it| it.status == 200);
    let came = within_a_minute(is_ready);
    let made = server.client().try_send(&Call::new("PUT", "/unread"));
    let serves = made.is_ok_and(|answer| answer.status == 200);
    let told = Command::new("kill").arg(child.id().to_string()).status();
    let ended = within_a_minute(|| child.try_wait().unwrap().is_some());
    child.kill().ok();
    assert!(came && serves, "ready: {came}, serves: {serves}");
    assert!(
        told.unwrap().success() && ended,
        "it stops when it is told to"
    );
    assert!(child.wait().unwrap().success());
}

fn within_a_minute(mut holds: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(60) {
        if holds() {
            return true;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    false
}

#[test]
#[ignore = "long: use tests/run"]
fn ignored_settings_are_named_and_admin_finds_the_server() {
    let server = Server::prepare("found").on_sqlite();
    let (data, file) = (server.data(), server.data().with_file_name("holdfast.toml"));
    let (s3, admin) = (server.s3, server.admin);
    let config = format!(
        "cluster = {{ data = {data:?}, region = 'eu-west-1', zone = 'a' }}\n\
         gateway = {{ listen = '{s3}', idle_timeout_seconds = '10m' }}\n\
         admin.listen = '{admin}'\nstorage_node.reserve_bytes = '1.5MiB'\n"
    );
    std::fs::write(&file, config).unwrap();
    let file = file.to_str().unwrap();
    let holdfast = |words: &[&str], variables: &[(&str, &str)]| {
        let mut command = Command::new(binary());
        command
            .args(words)
            .env_clear()
            .envs(variables.iter().copied());
        command.current_dir(data.parent().unwrap());
        command
    };
    let checked = holdfast(&["check-config", file, "--role", "serve"], &[]).output();
    let checked = String::from_utf8(checked.unwrap().stdout).unwrap();
    assert!(
        checked.contains("ignores cluster.zone") && checked.ends_with(": good\n"),
        "{checked}"
    );

    let mut serve = holdfast(&["serve", "--config", file], &[("HOLDFAST_LISTN", "x")]);
    let mut child = serve
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let is_up = within_a_minute(|| crate::support::http::get(admin, "/healthz").is_ok());
    let list = |flags: &[&str], variables: &[(&str, &str)]| {
        let mut command = holdfast(&["admin", "key", "list"], variables);
        command.args(flags).output().unwrap()
    };
    let foreign = [
        ("AWS_ACCESS_KEY_ID", "FOREIGNKEY"),
        ("AWS_SECRET_ACCESS_KEY", "s"),
    ];
    let by_config = list(&["--config", file], &foreign);
    let endpoint = format!("http://{admin}");
    let remote = ["--endpoint", &endpoint, "--data", "none"];
    let by_foreign = list(&remote, &foreign);
    let root_key = std::fs::read_to_string(data.join("root-key.env")).unwrap_or_default();
    let quoted = |line: &str| Some(line.strip_prefix("export ")?.split('\'').nth(1)?.to_owned());
    let values: Vec<String> = root_key.lines().filter_map(quoted).collect();
    let value = |at: usize| values.get(at).map_or("", String::as_str);
    let own = [(foreign[0].0, value(0)), (foreign[1].0, value(1))];
    let by_aws = list(&remote, &own);
    let by_wrong_region = list(&["--config", file, "--region", "us-east-1"], &[]);
    child.kill().unwrap();

    let log = String::from_utf8(child.wait_with_output().unwrap().stderr).unwrap();
    assert!(is_up, "{log}");
    for part in [
        "ignores cluster.zone: it is the zone of a gateway",
        "ignores HOLDFAST_LISTN",
    ] {
        assert!(log.contains(part), "{log}");
    }
    assert!(by_config.status.success(), "{by_config:?}");
    assert!(by_aws.status.success(), "{by_aws:?}");
    let refused = String::from_utf8(by_foreign.stderr).unwrap();
    assert!(
        refused.contains("the key FOREIGNKEY from AWS_ACCESS_KEY_ID"),
        "{refused}"
    );
    let refused = String::from_utf8(by_wrong_region.stderr).unwrap();
    assert!(refused.contains("expecting 'eu-west-1'"), "{refused}");
}
