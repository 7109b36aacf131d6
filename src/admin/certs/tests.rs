//! Tests the commands from their command lines, with processes that use the resulting files.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use clap::Parser;
use holdfast_net::peers::{PeerFiles, PeerIdentity, PeersConfig};
use holdfast_net::server::{
    HttpService, Limits, Refusal, RequestBody, RequestId, Transport, serve,
};
use http::{Request, Response, StatusCode};
use http_body_util::{Empty, Full};
use hyper::client::conn::http1::handshake;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::run;
use crate::cli::{AdminCommand, Cli, Command};

/// A folder with an authority or a secret, and the machines that received files from it.
struct Trial(tempfile::TempDir);

impl Trial {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Runs `holdfast admin certs WORDS`.
    fn certs(&self, words: &str) -> anyhow::Result<String> {
        let folder = self.folder();
        let line = [
            "holdfast",
            "admin",
            "certs",
            "--dir",
            folder.to_str().unwrap(),
        ];
        let cli = Cli::try_parse_from(line.into_iter().chain(words.split_whitespace()))?;
        let Command::Admin(admin) = cli.command else {
            panic!("admin is admin");
        };
        let AdminCommand::Certs(certs) = &admin.command else {
            panic!("certs is certs");
        };
        run(certs, admin.connection.json)
    }

    fn folder(&self) -> PathBuf {
        self.0.path().join("certs")
    }

    /// Copies a process's files to its machine.
    fn copy(&self, process: &str) {
        let machine = self.machine(process);
        fs::create_dir_all(&machine).unwrap();
        for file in fs::read_dir(self.folder().join(process)).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), machine.join(file.file_name())).unwrap();
        }
    }

    fn machine(&self, process: &str) -> PathBuf {
        self.0.path().join("machines").join(process)
    }

    /// Returns whether node `n1` accepts requests from gateway `g1`, using the files on their
    /// machines.
    async fn works(&self) -> bool {
        let files = |process| PeerFiles::in_folder(&self.machine(process));
        let secret = |process| self.machine(process).join("secret");
        let ways = [
            (secret("node-n1").exists()).then(|| {
                ["gateway-g1", "node-n1"].map(|it| PeersConfig::Secret { file: secret(it) })
            }),
            (files("node-n1").cert.exists())
                .then(|| ["gateway-g1", "node-n1"].map(|it| PeersConfig::Tls(files(it)))),
        ];
        let mut works = true;
        for [gateway, node] in ways.into_iter().flatten() {
            let gateway = PeerIdentity::load(&gateway, "gateway/g1".parse().unwrap()).unwrap();
            let node = PeerIdentity::load(&node, "node/n1".parse().unwrap()).unwrap();
            works &= asks(&gateway, &node).await;
        }
        works
    }
}

/// A service that accepts requests from authenticated peers.
struct Node(PeerIdentity);

impl HttpService for Node {
    type Body = Full<Bytes>;

    async fn call(&self, request: Request<RequestBody>) -> Response<Self::Body> {
        let mut answer = Response::new(Full::default());
        if self.0.admit(&request.into_parts().0).is_err() {
            *answer.status_mut() = StatusCode::FORBIDDEN;
        }
        answer
    }

    fn refuse(&self, _refusal: Refusal, _id: RequestId) -> Response<Self::Body> {
        unreachable!("one small request at a time");
    }
}

async fn asks(gateway: &PeerIdentity, node: &PeerIdentity) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let transport = Transport {
        tls: node.server_tls(),
        ..Transport::default()
    };
    let service = Arc::new(Node(node.clone()));
    let never = std::future::pending();
    let server = tokio::spawn(serve(
        listener,
        transport,
        service,
        Limits::default(),
        never,
    ));
    let wire = gateway.wire("127.0.0.1", "n1").unwrap();
    let Ok(stream) = wire.connect(&address).await else {
        return false;
    };
    let (mut sender, connection) = handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let request = Request::get("/").header("host", "n1");
    let (mut head, body) = request.body(Empty::<Bytes>::new()).unwrap().into_parts();
    gateway.sign(&mut head, "n1");
    let answer = sender.send_request(Request::from_parts(head, body)).await;
    server.abort();
    answer.unwrap().status() == StatusCode::OK
}

fn mode(file: &Path) -> u32 {
    fs::metadata(file).unwrap().permissions().mode() & 0o777
}

#[tokio::test]
async fn from_nothing_to_a_cluster_with_certificates() {
    let trial = Trial::new();
    for words in ["init", "gateway g1", "worker w1", "node n1"] {
        trial.certs(words).unwrap();
    }
    let folder = trial.folder();
    for private in ["authority-key.pem", "gateway-g1/key.pem", "node-n1/key.pem"] {
        assert_eq!(mode(&folder.join(private)), 0o600, "{private}");
    }
    assert_eq!(mode(&folder), 0o700);
    // A machine gets the authority's certificate, but not its key.
    let trusted = fs::read_to_string(folder.join("node-n1/authority.pem")).unwrap();
    assert!(trusted.contains("CERTIFICATE") && !trusted.contains("KEY"));

    trial.copy("gateway-g1");
    trial.copy("node-n1");
    assert!(trial.works().await);

    let list = trial.certs("list").unwrap();
    assert_eq!(list.matches("good").count(), 4, "{list}");
    let as_json = trial.certs("list --json").unwrap();
    let list: serde_json::Value = serde_json::from_str(&as_json).unwrap();
    let names = list
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["peer"].as_str());
    let names: Vec<_> = names.flatten().collect();
    assert_eq!(names, ["authority", "gateway/g1", "worker/w1", "node/n1"]);

    // Repeating the commands changes nothing.
    for words in ["init", "gateway g1", "node n1", "renew"] {
        trial.certs(words).unwrap();
    }
    assert_eq!(trial.certs("list --json").unwrap(), as_json);
    let renewed = trial.certs("renew --all").unwrap();
    assert_eq!(renewed.lines().count(), 3, "{renewed}");
    trial.copy("node-n1");
    assert!(trial.works().await);
}

#[tokio::test]
async fn a_secret_goes_to_gateways_and_a_key_of_its_own_to_each_node() {
    let trial = Trial::new();
    for words in ["secret", "gateway g1", "node n1", "node n2"] {
        trial.certs(words).unwrap();
    }
    let read = |name: &str| fs::read_to_string(trial.folder().join(name)).unwrap();
    assert_eq!(read("gateway-g1/secret"), read("secret"));
    let secret = read("secret");
    let secret = secret.split_whitespace().last().unwrap();
    assert!(!read("node-n1/secret").contains(secret));
    assert_eq!(mode(&trial.folder().join("node-n1/secret")), 0o600);
    assert!(!trial.folder().join("node-n1/cert.pem").exists());

    trial.copy("gateway-g1");
    trial.copy("node-n1");
    assert!(trial.works().await);
    let refused = trial.certs("revoke node/n1").unwrap_err().to_string();
    assert!(refused.contains("replace its secret"), "{refused}");
}

/// The replacement must work whichever machine gets its files first.
#[tokio::test]
async fn an_authority_and_a_secret_are_replaced_step_by_step() {
    for order in [["gateway-g1", "node-n1"], ["node-n1", "gateway-g1"]] {
        let trial = Trial::new();
        for words in ["init", "secret", "gateway g1", "node n1"] {
            trial.certs(words).unwrap();
        }
        for process in order {
            trial.copy(process);
        }
        let begun = trial.folder().join("gateway-g1");
        let read = |name: &str| fs::read_to_string(begun.join(name)).unwrap();
        let old = [read("authority.pem"), read("secret")];
        for step in ["begin", "switch", "finish"] {
            // An interrupted command can be repeated.
            trial.certs(&format!("replace {step}")).unwrap();
            for process in order {
                trial.copy(process);
                assert!(trial.works().await, "{step}, when {process} has its files");
            }
        }
        let new = [read("authority.pem"), read("secret")];
        for (old, new) in old.iter().zip(&new) {
            assert_ne!(old, new);
            assert_eq!(old.lines().count(), new.lines().count(), "only one is left");
        }
        let refused = trial.certs("replace switch").unwrap_err().to_string();
        assert!(refused.contains("replace begin"), "{refused}");
    }
}

#[tokio::test]
async fn a_revoked_gateway_commands_nobody() {
    let trial = Trial::new();
    for words in ["init", "gateway g1", "node n1"] {
        trial.certs(words).unwrap();
    }
    trial.copy("gateway-g1");
    // A stolen certificate is revoked, and the gateway gets another.
    let list: serde_json::Value =
        serde_json::from_str(&trial.certs("list --json").unwrap()).unwrap();
    let stolen = list[1]["serial"].as_str().unwrap();
    trial.certs(&format!("revoke {stolen}")).unwrap();
    trial.copy("node-n1");
    assert!(!trial.works().await);
    let renewed = trial.certs("renew").unwrap();
    assert!(
        renewed.starts_with("gateway/g1: ") && renewed.lines().count() == 1,
        "{renewed}"
    );
    trial.copy("gateway-g1");
    assert!(trial.works().await);

    // Revoking the name rejects the gateway with any certificate.
    trial.certs("revoke gateway/g1").unwrap();
    trial.certs("revoke gateway/g1").unwrap();
    trial.copy("node-n1");
    assert!(!trial.works().await);
    let list = trial.certs("list").unwrap();
    assert_eq!(list.matches("revoked").count(), 1, "{list}");
}

#[test]
fn wrong_words_change_nothing() {
    let trial = Trial::new();
    let refused = trial.certs("node n1").unwrap_err().to_string();
    assert!(refused.contains("certs init"), "{refused}");
    assert!(!trial.folder().exists());
    trial.certs("init").unwrap();
    for words in [
        "node ../n1",
        "node -",
        "revoke somebody",
        "replace switch",
        "node",
    ] {
        assert!(trial.certs(words).is_err(), "{words}");
    }
    assert_eq!(trial.certs("list").unwrap().lines().count(), 2);
}

#[tokio::test]
async fn a_machine_is_a_node_and_a_gateway_to_separate_processes() {
    for begin in ["init", "secret"] {
        let trial = Trial::new();
        for words in [begin, "machine n1", "machine m2", "gateway g1", "node n1"] {
            trial.certs(words).unwrap();
        }
        let config = |folder: &str| {
            let folder = trial.folder().join(folder);
            crate::config::PeersConfig {
                secret: (begin == "secret").then(|| folder.join("secret")),
                certs: (begin == "init").then_some(folder),
            }
        };
        for step in ["list", "replace begin", "replace switch", "replace finish"] {
            trial.certs(step).unwrap();
            for (from, to) in [("machine-m2", "node-n1"), ("gateway-g1", "machine-n1")] {
                let address = "10.0.0.1:9100".parse().unwrap();
                let node = config(to).node("n1", address).unwrap();
                let client = config(from).configured_client_identity().unwrap();
                assert!(
                    asks(&client, &node).await,
                    "{begin}, {step}: {from} to {to}"
                );
            }
        }
        config("machine-n1").require_machine("n1").unwrap();
        let refused = config("node-n1").require_machine("n1").unwrap_err();
        assert!(
            refused.to_string().contains("certs machine n1"),
            "{refused}"
        );
    }
}

#[test]
fn both_certificates_of_a_machine_are_listed_renewed_and_revoked() {
    let trial = Trial::new();
    trial.certs("init").unwrap();
    assert!(
        trial
            .certs("machine m1")
            .unwrap()
            .starts_with("machine/m1, valid until")
    );
    assert!(trial.certs("machine ../m1").is_err());
    fs::write(trial.folder().join("machine-m1.tar"), "").unwrap();
    let list = || -> Vec<serde_json::Value> {
        serde_json::from_str(&trial.certs("list --json").unwrap()).unwrap()
    };
    let first = list();
    assert_eq!(first.len(), 3);
    for (row, peer) in first[1..].iter().zip(["gateway/m1", "node/m1"]) {
        assert!(
            row["peer"] == peer && row["folder"] == "machine-m1",
            "{row}"
        );
    }
    assert_eq!(
        mode(&trial.folder().join("machine-m1/gateway-key.pem")),
        0o600
    );

    let renewed = trial.certs("renew --all").unwrap();
    assert!(
        renewed.starts_with("machine/m1: copy") && renewed.lines().count() == 1,
        "{renewed}"
    );
    let second = list();
    assert!(
        [1, 2]
            .iter()
            .all(|&at| first[at]["serial"] != second[at]["serial"])
    );

    let said = trial.certs("revoke node/m1").unwrap();
    assert!(said.contains("gateway/m1 is in the same folder"), "{said}");
    let said = trial.certs("revoke machine/m1").unwrap();
    assert_eq!(said.lines().count(), 1, "{said}");
    let revoked = fs::read_to_string(trial.folder().join("machine-m1/revoked")).unwrap();
    assert!(revoked.ends_with("\nnode/m1\ngateway/m1\n"), "{revoked}");
    let said = trial.certs("revoke machine/m2").unwrap();
    assert!(said.contains("no certificate for machine/m2"), "{said}");
}
