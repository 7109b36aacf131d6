//! Requests that are signed with the cluster's secret.

use std::assert_matches;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use http::{HeaderValue, Method};

use super::super::signature::{Stamp, sign};
use super::super::{ClusterSecret, PeerError, PeerIdentity, PeerRole, PeersConfig, SecretError};
use super::{Connection, Parts, peer, put, refused, serve_peers};

/// A cluster's secret, and a folder for the files of its processes.
pub(super) struct Cluster {
    secret: ClusterSecret,
    folder: tempfile::TempDir,
}

impl Cluster {
    pub(super) fn new() -> Self {
        Self {
            secret: ClusterSecret::generate(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn load(&self, role: PeerRole, name: &str, text: &str) -> Result<PeerIdentity, PeerError> {
        let file = self.folder.path().join(name);
        std::fs::write(&file, text).unwrap();
        PeerIdentity::load(&PeersConfig::Secret { file }, peer(role, name))
    }

    pub(super) fn client(&self, role: PeerRole, name: &str) -> PeerIdentity {
        self.load(role, name, &self.secret.line()).unwrap()
    }

    pub(super) fn node(&self, name: &str) -> PeerIdentity {
        let key = self.secret.node_key(name);
        self.load(PeerRole::Node, name, &key.line(name)).unwrap()
    }
}

#[test]
fn an_identity_shows_no_secret() {
    let cluster = Cluster::new();
    let line = cluster.secret.line();
    let secret = line.split_whitespace().last().unwrap();
    let client = cluster.client(PeerRole::Gateway, "g1");
    let presented = format!("{client:?} {:?}", signed(&client, "n1"));
    assert!(
        presented.contains("g1") && !presented.contains(&secret[..8]),
        "{presented}"
    );
    assert!(!presented.contains("holdfast-1 "), "{presented}");
}

fn signed(by: &PeerIdentity, node: &str) -> Parts {
    let mut head = put();
    by.sign(&mut head, node);
    head
}

#[tokio::test]
async fn a_node_knows_which_gateway_or_worker_signed() {
    let cluster = Cluster::new();
    let at = serve_peers(&cluster.node("n1")).await;
    for (role, name, known_as) in [
        (PeerRole::Gateway, "g1", "gateway/g1"),
        (PeerRole::Worker, "w1", "worker/w1"),
    ] {
        let client = cluster.client(role, name);
        let mut connection = Connection::open(&client, "n1", at).await.unwrap();
        for _ in 0..2 {
            let answer = connection.send(signed(&client, "n1")).await;
            assert_eq!(answer, (200, known_as.to_owned()));
        }
    }
}

#[tokio::test]
async fn a_request_that_was_changed_or_seen_before_is_refused_like_any_strangers() {
    let cluster = Cluster::new();
    let at = serve_peers(&cluster.node("n1")).await;
    let client = cluster.client(PeerRole::Gateway, "g1");
    let mut connection = Connection::open(&client, "n1", at).await.unwrap();
    let mut send = async |head| connection.send(head).await;

    let seen = signed(&client, "n1");
    assert_eq!(send(seen.clone()).await.0, 200);
    assert_eq!(send(seen).await, refused(), "a replay");
    assert_eq!(send(put()).await, refused(), "no signature");
    assert_eq!(
        send(signed(&client, "n2")).await,
        refused(),
        "another node's"
    );
    let stranger = Cluster::new().client(PeerRole::Gateway, "g1");
    assert_eq!(
        send(signed(&stranger, "n1")).await,
        refused(),
        "a stranger's"
    );

    type Change = fn(&mut Parts);
    let changes: [(&str, Change); 8] = [
        ("method", |it| it.method = Method::POST),
        ("path", |it| {
            it.uri = "/v1/fragments/8?sync=yes".parse().unwrap()
        }),
        ("query", |it| {
            it.uri = "/v1/fragments/7?sync=yet".parse().unwrap()
        }),
        ("value", |it| set(it, "holdfast-fence", "13")),
        ("new header", |it| set(it, "holdfast-force", "1")),
        ("lost header", |it| drop(it.headers.remove("holdfast-blob"))),
        ("second value", |it| {
            let second = HeaderValue::from_static("b2");
            it.headers.append("holdfast-blob", second);
        }),
        ("second signature", |it| {
            let first = it.headers["authorization"].clone();
            it.headers.append("authorization", first);
        }),
    ];
    for (what, change) in changes {
        let mut head = signed(&client, "n1");
        change(&mut head);
        assert_eq!(send(head).await, refused(), "{what}");
    }
    // Headers that proxies add do not affect the signature.
    let mut head = signed(&client, "n1");
    set(&mut head, "x-forwarded-for", "10.0.0.1");
    assert_eq!(send(head).await.0, 200);
}

fn set(head: &mut Parts, name: &'static str, value: &'static str) {
    head.headers.insert(name, HeaderValue::from_static(value));
}

#[test]
fn every_character_of_a_signature_counts() {
    let cluster = Cluster::new();
    let (node, client) = (cluster.node("n1"), cluster.client(PeerRole::Gateway, "g1"));
    let head = signed(&client, "n1");
    let good = head.headers["authorization"].to_str().unwrap().to_owned();
    for at in 0..good.len() {
        let mut changed = good.clone().into_bytes();
        changed[at] = if changed[at] == b'1' { b'2' } else { b'1' };
        let mut head = head.clone();
        let value = HeaderValue::from_bytes(&changed).unwrap();
        head.headers.insert("authorization", value);
        assert!(node.admit(&head).is_err(), "character {at} of {good}");
    }
    let mut shorter = head.clone();
    shorter
        .headers
        .insert("content-length", HeaderValue::from_static("4"));
    assert!(node.admit(&shorter).is_err(), "another length of the body");
    assert!(node.admit(&head).is_ok());
}

#[test]
fn an_old_signature_and_one_of_tomorrow_are_refused() {
    let cluster = Cluster::new();
    let node = cluster.node("n1");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let tomorrow = now + Duration::from_secs(86_400);
    let before_start = now - Duration::from_secs(5);
    for (time, is_good) in [(now, true), (tomorrow, false), (before_start, false)] {
        let stamp = Stamp {
            from: peer(PeerRole::Gateway, "g1"),
            time_ms: time.as_millis() as u64 + 1,
            nonce: 1,
        };
        let mut head = put();
        sign(&mut head, &cluster.secret.node_key("n1"), "n1", &stamp);
        assert_eq!(node.admit(&head).is_ok(), is_good, "{time:?}");
    }
}

#[test]
fn a_stolen_nodes_key_is_good_for_that_node_alone() {
    let cluster = Cluster::new();
    let stolen = cluster.secret.node_key("n1");
    // A node signs nothing by itself.
    let head = signed(&cluster.node("n1"), "n2");
    assert!(!head.headers.contains_key("authorization"));
    // Other nodes accept neither its key nor its name.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let try_as = |key, role| {
        let stamp = Stamp {
            from: peer(role, "n1"),
            time_ms: now.as_millis() as u64 + 1_000,
            nonce: 1,
        };
        let mut head = put();
        sign(&mut head, key, "n2", &stamp);
        cluster.node("n2").admit(&head).is_ok()
    };
    assert!(!try_as(&stolen, PeerRole::Gateway));
    let own = cluster.secret.node_key("n2");
    assert!(!try_as(&own, PeerRole::Node), "nodes do not obey nodes");
    assert!(try_as(&own, PeerRole::Gateway));
}

#[test]
fn the_secret_changes_while_requests_go_on() {
    let cluster = Cluster::new();
    let (node, client) = (cluster.node("n1"), cluster.client(PeerRole::Gateway, "g1"));
    let next = ClusterSecret::generate();
    let (old_key, new_key) = (cluster.secret.node_key("n1"), next.node_key("n1"));
    let write = |name: &str, lines: [&str; 2]| {
        std::fs::write(cluster.folder.path().join(name), lines.concat()).unwrap();
    };
    let works = || node.admit(&signed(&client, "n1")).is_ok();

    write("n1", [&old_key.line("n1"), &new_key.line("n1")]);
    node.reload().unwrap();
    assert!(works(), "the node accepts both");
    write("g1", [&next.line(), ""]);
    client.reload().unwrap();
    assert!(works(), "the gateway signs with the new one");
    write("n1", ["", "half a li"]);
    assert!(node.reload().is_err());
    assert!(works(), "a bad file changes nothing");
    write("n1", [&new_key.line("n1"), ""]);
    node.reload().unwrap();
    assert!(works(), "the old one is forgotten");
    write("g1", [&cluster.secret.line(), ""]);
    client.reload().unwrap();
    assert!(!works(), "and good for nothing");
}

/// Time is simulated, and advances when all tasks are waiting.
#[tokio::test(start_paused = true)]
async fn a_running_process_finds_its_new_secret_by_itself() {
    let cluster = Cluster::new();
    let (node, client) = (cluster.node("n1"), cluster.client(PeerRole::Gateway, "g1"));
    let watching = tokio::spawn(node.clone().watch());
    let next = ClusterSecret::generate();
    let file = cluster.folder.path().join("n1");
    std::fs::write(file, next.node_key("n1").line("n1").as_str()).unwrap();
    std::fs::write(cluster.folder.path().join("g1"), next.line().as_str()).unwrap();
    client.reload().unwrap();
    let taken = async {
        while node.admit(&signed(&client, "n1")).is_err() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    let an_hour = Duration::from_secs(3600);
    tokio::time::timeout(an_hour, taken).await.unwrap();
    watching.abort();
}

#[test]
fn a_process_without_its_secret_does_not_start() {
    let cluster = Cluster::new();
    let refused = cluster.load(PeerRole::Node, "n1", &cluster.secret.line());
    let PeerError::Secret { source, .. } = refused.unwrap_err() else {
        panic!("the file can be read");
    };
    assert_eq!(source, SecretError::NotForNodes);
    assert!(cluster.load(PeerRole::Gateway, "g1", "").is_err());
    let file = Path::new("/nowhere/secret").to_owned();
    let missing = PeerIdentity::load(&PeersConfig::Secret { file }, peer(PeerRole::Gateway, "g1"));
    assert_matches!(missing, Err(PeerError::Unreadable { .. }));
}
