//! Tests of peer authentication by certificates.

mod renewal;

use std::assert_matches;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, SanType};
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::super::{
    Authority, Issued, Peer, PeerCertificate, PeerError, PeerFiles, PeerIdentity, PeersConfig,
};
use super::{Connection, SocketAddr, put, refused, serve_peers};
use crate::trust::Trust;
use crate::wire::{Wire, server_name};

/// An authority, and a folder of files for each process.
pub(super) struct Cluster {
    authority: Authority,
    folder: tempfile::TempDir,
}

impl Cluster {
    pub(super) fn new(name: &str) -> Self {
        Self {
            authority: Authority::open(&Authority::create(name).unwrap()).unwrap(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn files(&self, peer: &str) -> PeerFiles {
        PeerFiles::in_folder(&self.folder.path().join(peer))
    }

    /// Writes a process's certificate, and its other files if they do not exist yet.
    fn write(&self, peer: &str, issued: &Issued) -> PeersConfig {
        let files = self.files(peer);
        if !files.authority.exists() {
            std::fs::create_dir_all(files.cert.parent().unwrap()).unwrap();
            std::fs::write(&files.authority, self.authority.pem()).unwrap();
            std::fs::write(files.revoked.as_ref().unwrap(), "# nobody\n").unwrap();
        }
        std::fs::write(&files.cert, &issued.certificate).unwrap();
        std::fs::write(&files.key, issued.key.as_str()).unwrap();
        PeersConfig::Tls(files)
    }

    fn issue(&self, peer: &str) -> Issued {
        self.authority.issue(&peer.parse().unwrap()).unwrap()
    }

    fn issue_for(&self, peer: &str, seconds: i64) -> Issued {
        let life = time::Duration::seconds(seconds);
        let peer: Peer = peer.parse().unwrap();
        self.authority.issue_for(&peer, life).unwrap()
    }

    pub(super) fn join(&self, peer: &str) -> PeerIdentity {
        let config = self.write(peer, &self.issue(peer));
        PeerIdentity::load(&config, peer.parse().unwrap()).unwrap()
    }

    fn revoke(&self, at: &str, whom: &str) {
        std::fs::write(self.files(at).revoked.unwrap(), whom).unwrap();
    }

    /// Connects to a node with the given certificate or none, without the checks of our own client.
    async fn stranger(&self, node: &str, at: SocketAddr, shows: Option<&Issued>) -> Connection {
        let trust = Trust::of_file(&self.files(node).cert).unwrap();
        let config = ClientConfig::builder_with_provider(Arc::new(crate::wire::crypto_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(trust));
        let config = match shows {
            None => config.with_no_client_auth(),
            Some(Issued { certificate, key }) => {
                let chain = CertificateDer::pem_slice_iter(certificate.as_bytes());
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
                config
                    .with_client_auth_cert(chain.map(Result::unwrap).collect(), key)
                    .unwrap()
            }
        };
        let name = server_name("127.0.0.1").unwrap();
        let wire = Wire::Tls(TlsConnector::from(Arc::new(config)), name);
        Connection::over(&wire, at).await.unwrap()
    }
}

fn serial(issued: &Issued) -> String {
    PeerCertificate::read_pem(&issued.certificate)
        .unwrap()
        .serial
}

#[tokio::test]
async fn a_node_knows_which_gateway_or_worker_asks() {
    let cluster = Cluster::new("c1");
    let at = serve_peers(&cluster.join("node/n1")).await;
    for name in ["gateway/g1", "worker/w1"] {
        let client = cluster.join(name);
        let mut connection = Connection::open(&client, "n1", at).await.unwrap();
        for _ in 0..2 {
            assert_eq!(connection.send(put()).await, (200, name.to_owned()));
        }
        let left = client.certificate_seconds_left().unwrap();
        assert!((364 * 86_400..=365 * 86_400).contains(&left), "{left}");
    }
}

#[tokio::test]
async fn a_plain_admin_listener_also_accepts_tls() {
    let (cluster, other) = (Cluster::new("c1"), Cluster::new("c2"));
    let listen = async |name| {
        let server = cluster.join(name);
        super::serve_with(&server, crate::server::Tls::beside_plain(&server)).await
    };
    let (gateway, node) = (listen("gateway/g1").await, listen("node/n1").await);
    let mut plain = Connection::over(&Wire::Plain, gateway).await.unwrap();
    assert_eq!(plain.send(put()).await, refused());

    cluster.join("worker/w1");
    let client = PeerIdentity::of_folder(&cluster.folder.path().join("worker/w1")).unwrap();
    let wire = client.admin_wire().unwrap();
    let mut encrypted = Connection::over(&wire, gateway).await.unwrap();
    assert_eq!(encrypted.send(put()).await, (200, "worker/w1".to_owned()));
    assert!(Connection::over(&wire, node).await.is_err());
    let stranger = other.join("worker/w1").admin_wire().unwrap();
    assert!(Connection::over(&stranger, gateway).await.is_err());
}

#[tokio::test]
async fn every_stranger_gets_the_same_refusal() {
    let cluster = Cluster::new("c1");
    let node = cluster.join("node/n1");
    cluster.revoke("node/n1", "gateway/g9\n");
    node.reload().unwrap();
    let at = serve_peers(&node).await;
    let (namesake, other) = (Cluster::new("c1"), Cluster::new("c2"));
    let strangers = [
        ("shows nothing", None),
        ("another node", Some(cluster.issue("node/n2"))),
        ("the node itself", Some(cluster.issue("node/n1"))),
        ("another cluster", Some(other.issue("gateway/g1"))),
        (
            "a cluster of the same name",
            Some(namesake.issue("gateway/g1")),
        ),
        (
            "an ended certificate",
            Some(cluster.issue_for("gateway/g1", -60)),
        ),
        ("revoked", Some(cluster.issue("gateway/g9"))),
    ];
    for (what, shows) in strangers {
        let mut stranger = cluster.stranger("node/n1", at, shows.as_ref()).await;
        assert_eq!(stranger.send(put()).await, refused(), "{what}");
    }
    let good = cluster.issue("gateway/g1");
    let mut peer = cluster.stranger("node/n1", at, Some(&good)).await;
    assert_eq!(peer.send(put()).await.0, 200);
}

/// Certificates as cert-manager issues them: the names are right, and one authority serves two
/// clusters.
#[tokio::test]
async fn clusters_are_apart_though_a_companys_authority_signs_for_both() {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let company = params.self_signed(&key).unwrap().pem();
    let company_key = Issuer::new(params, key);
    let issue = |uri: &str| {
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(uri.try_into().unwrap())];
        let key = KeyPair::generate().unwrap();
        Issued {
            certificate: params.signed_by(&key, &company_key).unwrap().pem(),
            key: key.serialize_pem().into(),
        }
    };
    let cluster = Cluster::new("unused");
    let config = cluster.write("node/n1", &issue("spiffe://c1/node/n1"));
    std::fs::write(cluster.files("node/n1").authority, company).unwrap();
    let node = PeerIdentity::load(&config, "node/n1".parse().unwrap()).unwrap();
    let at = serve_peers(&node).await;
    for (uri, status) in [
        ("spiffe://c1/gateway/g1", 200),
        ("spiffe://c2/gateway/g1", 403),
        // Valid for client authentication, but it names a node.
        ("spiffe://c1/node/n2", 403),
        ("spiffe://c1", 403),
    ] {
        let mut peer = cluster.stranger("node/n1", at, Some(&issue(uri))).await;
        assert_eq!(peer.send(put()).await.0, status, "{uri}");
    }
}

#[tokio::test]
async fn a_client_talks_to_the_node_that_it_meant_and_to_no_other() {
    let cluster = Cluster::new("c1");
    let client = cluster.join("gateway/g1");
    let n1 = serve_peers(&cluster.join("node/n1")).await;
    let gateway = serve_peers(&cluster.join("gateway/g2")).await;
    let foreign = serve_peers(&Cluster::new("c1").join("node/n1")).await;
    assert!(Connection::open(&client, "n1", n1).await.is_ok());
    for (expected, at, reason) in [
        ("n2", n1, "expected node/n2, but the peer is node/n1"),
        (
            "g2",
            gateway,
            "expected node/g2, but the peer is gateway/g2",
        ),
        ("n1", foreign, "UnknownIssuer"),
    ] {
        let refused = Connection::open(&client, expected, at).await.err().unwrap();
        assert!(refused.to_string().contains(reason), "{refused}");
    }
    cluster.revoke("gateway/g1", "node/n1");
    client.reload().unwrap();
    assert!(Connection::open(&client, "n1", n1).await.is_err());
}

#[tokio::test]
async fn a_revoked_peer_is_refused_on_the_connection_that_it_has() {
    let cluster = Cluster::new("c1");
    let node = cluster.join("node/n1");
    let at = serve_peers(&node).await;
    let issued = cluster.issue("gateway/g1");
    let mut connection = cluster.stranger("node/n1", at, Some(&issued)).await;
    assert_eq!(connection.send(put()).await.0, 200);

    let stolen = serial(&issued).to_uppercase();
    cluster.revoke("node/n1", &format!("# stolen\n{stolen} # in May\n"));
    node.reload().unwrap();
    assert_eq!(connection.send(put()).await, refused());
    // The gateway continues with another certificate.
    let renewed = cluster.issue("gateway/g1");
    let mut connection = cluster.stranger("node/n1", at, Some(&renewed)).await;
    assert_eq!(connection.send(put()).await.0, 200);

    // An invalid revocation list changes nothing, and a bad certificate does not block a valid
    // list.
    cluster.revoke("node/n1", "gateway/g1 and others\n");
    assert_matches!(node.reload(), Err(PeerError::Revoked { line: 1, .. }));
    assert_eq!(connection.send(put()).await.0, 200);
    cluster.revoke("node/n1", "gateway/g1\n");
    std::fs::write(cluster.files("node/n1").cert, "nothing").unwrap();
    assert!(node.reload().is_err());
    assert_eq!(connection.send(put()).await, refused());
}

#[tokio::test]
async fn a_certificate_that_ends_counts_on_an_open_connection() {
    let cluster = Cluster::new("c1");
    let at = serve_peers(&cluster.join("node/n1")).await;
    let short = cluster.issue_for("gateway/g1", 2);
    let mut connection = cluster.stranger("node/n1", at, Some(&short)).await;
    assert_eq!(connection.send(put()).await.0, 200);
    let ends = async {
        while connection.send(put()).await != refused() {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(WAIT, ends).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_certificates_and_the_authority_change() {
    let cluster = Cluster::new("c1");
    let peers = ["node/n1", "gateway/g1"];
    let [node, client] = peers.map(|it| cluster.join(it));
    let at = serve_peers(&node).await;
    let (stop, asked) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicUsize::new(0)),
    );
    let asking = tokio::spawn({
        let (client, stop, asked) = (client.clone(), Arc::clone(&stop), Arc::clone(&asked));
        async move {
            let mut kept = (
                client.generation(),
                Connection::open(&client, "n1", at).await.unwrap(),
            );
            while !stop.load(Ordering::Relaxed) {
                if kept.0 != client.generation() {
                    kept = (
                        client.generation(),
                        Connection::open(&client, "n1", at).await.unwrap(),
                    );
                }
                assert_eq!(kept.1.send(put()).await.0, 200);
                let mut new = Connection::open(&client, "n1", at).await.unwrap();
                assert_eq!(new.send(put()).await.0, 200);
                asked.fetch_add(1, Ordering::Relaxed);
            }
        }
    });
    let goes_on = async || {
        let so_far = asked.load(Ordering::Relaxed);
        while asked.load(Ordering::Relaxed) < so_far + 5 {
            assert!(!asking.is_finished(), "a request failed");
            sleep(Duration::from_millis(5)).await;
        }
    };
    let reload = || [&node, &client].map(|it| it.reload().unwrap());

    goes_on().await;
    for peer in peers {
        cluster.write(peer, &cluster.issue(peer));
    }
    reload();
    goes_on().await;

    // Another authority: trusted beside the old one, then used, then trusted alone.
    let next = Cluster::new("c1");
    let trust = |authorities: &[&Authority]| {
        let pem: String = authorities.iter().map(|it| it.pem()).collect();
        for peer in peers {
            std::fs::write(cluster.files(peer).authority, &pem).unwrap();
        }
    };
    trust(&[&cluster.authority, &next.authority]);
    reload();
    goes_on().await;
    for peer in peers {
        cluster.write(peer, &next.issue(peer));
    }
    reload();
    goes_on().await;
    trust(&[&next.authority]);
    reload();
    goes_on().await;
    assert_eq!(client.generation(), 4);

    stop.store(true, Ordering::Relaxed);
    timeout(WAIT, asking).await.unwrap().unwrap();
    let old = cluster.issue("gateway/g1");
    let mut late = cluster.stranger("node/n1", at, Some(&old)).await;
    assert_eq!(late.send(put()).await, refused());
}

#[test]
fn a_process_without_a_good_certificate_of_its_own_does_not_start() {
    let cluster = Cluster::new("c1");
    let start = |config: &PeersConfig| {
        let refused = PeerIdentity::load(config, "node/n1".parse().unwrap());
        refused.unwrap_err().to_string()
    };
    let config = cluster.write("node/n1", &cluster.issue("node/n2"));
    assert!(start(&config).contains("it was issued to node/n2, but this process is node/n1"));
    let config = cluster.write("node/n1", &Cluster::new("c1").issue("node/n1"));
    assert!(
        start(&config).contains("UnknownIssuer"),
        "{}",
        start(&config)
    );

    let config = cluster.write("node/n1", &cluster.issue("node/n1"));
    let mut files = cluster.files("node/n1");
    files.revoked = Some(PathBuf::from("/nowhere/revoked"));
    assert!(start(&PeersConfig::Tls(files)).contains("/nowhere/revoked"));
    assert!(PeerIdentity::load(&config, "node/n1".parse().unwrap()).is_ok());
}

/// A timeout that only a failure reaches.
const WAIT: Duration = Duration::from_secs(20);
