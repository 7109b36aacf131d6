//! The rights and limits of a renewer.
//!
//! A certificate of `-N` seconds began an hour ago and expired `N` seconds ago.

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use super::{Cluster, Connection, put, refused, serial, serve_peers};
use crate::peers::{Authority, Issued, PeerIdentity, RenewalError};

impl Cluster {
    fn worker(&self) -> PeerIdentity {
        let worker = self.join("worker/w1");
        let renewer = self.authority.create_renewer().unwrap();
        std::fs::write(self.files("worker/w1").renewer(), renewer.as_str()).unwrap();
        worker.reload().unwrap();
        worker
    }

    fn join_with(&self, peer: &str, issued: &Issued) -> PeerIdentity {
        PeerIdentity::load(&self.write(peer, issued), peer.parse().unwrap()).unwrap()
    }
}

fn renew(worker: &PeerIdentity, peer: &str, issued: &Issued) -> Result<String, RenewalError> {
    worker.renew(&peer.parse().unwrap(), &issued.certificate, None)
}

#[tokio::test]
async fn an_expired_node_is_reached_only_for_its_renewal() {
    let cluster = Cluster::new("c1");
    let (worker, expired) = (cluster.worker(), cluster.issue_for("node/n1", -60));
    let node = cluster.join_with("node/n1", &expired);
    let at = serve_peers(&node).await;
    let error = Connection::open(&worker, "n1", at).await.err().unwrap();
    assert!(error.to_string().contains("node/n1 expired on"), "{error}");
    assert!(
        Connection::open(&worker.for_renewal(), "n1", at)
            .await
            .is_ok()
    );

    node.accept_renewal(&renew(&worker, "node/n1", &expired).unwrap())
        .unwrap();
    // Neither the file nor an older chain displaces the renewal.
    node.reload().unwrap();
    node.accept_renewal(&expired.certificate).unwrap();
    assert!(Connection::open(&worker, "n1", at).await.is_ok());
    let of_another_key = renew(&worker, "node/n1", &cluster.issue("node/n1")).unwrap();
    assert!(node.accept_renewal(&of_another_key).is_err());
}

#[tokio::test]
async fn revoking_a_certificate_revokes_its_renewals() {
    let cluster = Cluster::new("c1");
    let (worker, node) = (cluster.worker(), cluster.join("node/n1"));
    let issued = cluster.issue_for("gateway/g1", -60);
    let gateway = cluster.join_with("gateway/g1", &issued);
    gateway
        .accept_renewal(&renew(&worker, "gateway/g1", &issued).unwrap())
        .unwrap();
    let at = serve_peers(&node).await;
    let mut connection = Connection::open(&gateway, "n1", at).await.unwrap();
    assert_eq!(connection.send(put()).await.0, 200);

    for (name, process) in [("node/n1", &node), ("worker/w1", &worker)] {
        cluster.revoke(name, &serial(&issued));
        process.reload().unwrap();
    }
    assert_eq!(connection.send(put()).await, refused());
    let error = renew(&worker, "gateway/g1", &issued).unwrap_err();
    assert!(error.to_string().contains("revoked"), "{error}");
}

#[test]
fn a_renewal_is_for_the_same_peer_of_the_same_authority_and_in_time() {
    let cluster = Cluster::new("c1");
    let worker = cluster.worker();
    for (issued, cause) in [
        (cluster.issue_for("node/n2", -60), "not that of node/n1"),
        (
            Cluster::new("c1").issue_for("node/n1", -60),
            "UnknownIssuer",
        ),
        (cluster.issue_for("node/n1", -2000), "too long ago"),
    ] {
        let error = renew(&worker, "node/n1", &issued).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    let not_due = cluster.issue("node/n1");
    assert_eq!(
        renew(&worker, "node/n1", &not_due).unwrap(),
        not_due.certificate
    );
}

#[tokio::test]
async fn a_renewer_certifies_no_new_key() {
    let cluster = Cluster::new("c1");
    let at = serve_peers(&cluster.join("node/n1")).await;
    let renewer = Authority::open(&cluster.authority.create_renewer().unwrap()).unwrap();
    let original = cluster.issue("gateway/g1").certificate;
    let new = renewer.issue(&"gateway/g1".parse().unwrap()).unwrap();
    let foreign = Cluster::new("c1").issue("gateway/g1");
    let der = CertificateDer::from_pem_slice(foreign.certificate.as_bytes()).unwrap();
    for (certificate, key) in [
        (new.certificate.clone(), new.key.clone()),
        (new.certificate + &original, new.key),
        (
            renewer.extend(&der).unwrap() + &foreign.certificate,
            foreign.key,
        ),
    ] {
        let presented = Issued { certificate, key };
        let mut connection = cluster.stranger("node/n1", at, Some(&presented)).await;
        assert_eq!(connection.send(put()).await, refused());
    }
}

#[tokio::test]
async fn an_intermediate_issues_until_it_is_revoked() {
    let cluster = Cluster::new("c1");
    let node = cluster.join("node/n1");
    let at = serve_peers(&node).await;
    let intermediate = Authority::open(&cluster.authority.create_intermediate().unwrap()).unwrap();
    let issued = intermediate.issue(&"gateway/g1".parse().unwrap()).unwrap();
    let mut connection = cluster.stranger("node/n1", at, Some(&issued)).await;
    assert_eq!(connection.send(put()).await.0, 200);
    cluster.revoke("node/n1", &intermediate.certificate().serial);
    node.reload().unwrap();
    assert_eq!(connection.send(put()).await, refused());
}
