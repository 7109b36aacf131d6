//! Tests the routes that need no signature: health, readiness and metrics.

use http::StatusCode;
use http::header::AUTHORIZATION;
use serde_json::json;

use super::server::{Server, default_policy, drives, unsigned};

#[tokio::test]
async fn strangers_get_a_word_of_health_and_the_same_machine_all_of_it() {
    let server = Server::start(drives(0)).await;
    for peer in ["127.0.0.1:4000", "[::1]:4000", "[::ffff:127.0.0.1]:4000"] {
        let (status, body) = server.send_from(unsigned("GET", "/healthz"), peer).await;
        assert_eq!(
            (status.as_u16(), body),
            (200, json!({"healthy": true})),
            "{peer}"
        );
        let (status, body) = server.send_from(unsigned("GET", "/readyz"), peer).await;
        let ready = json!({"ready": true, "reads": true, "writes": true, "reasons": []});
        assert_eq!((status.as_u16(), body), (200, ready), "{peer}");
        let (status, body) = server.send_from(unsigned("GET", "/metrics"), peer).await;
        assert_eq!(status, 200);
        assert!(
            body.as_str()
                .unwrap()
                .contains("holdfast_s3_requests_in_flight 0")
        );
        let (status, _) = server
            .send_from(unsigned("GET", "/admin/v1/status"), peer)
            .await;
        assert_eq!(status, 403, "the API proper is never open");
    }
    let mut no_peer = unsigned("GET", "/metrics");
    no_peer.extensions_mut().clear();
    assert_eq!(server.api.handle(no_peer).await.status(), 403);

    let server = Server::start(drives(2)).await;
    let word = json!({"ready": true, "reads": true, "writes": false, "reasons": []});
    let strange = server.send(unsigned("GET", "/readyz")).await;
    assert_eq!(strange, (StatusCode::OK, word), "and no reason");
    let (status, _) = server.send(unsigned("GET", "/readyz?writes")).await;
    assert_eq!(status, 503);
    assert_eq!(server.send(unsigned("HEAD", "/readyz")).await.0, 200);
    let (_, signed) = server.get("/readyz").await;
    assert!(signed["reasons"].to_string().contains("is missing"));
}

#[tokio::test]
async fn metrics_are_for_a_token_and_for_named_networks() {
    let server = Server::start(drives(0)).await;
    server
        .admin
        .metadata
        .put_policy(default_policy())
        .await
        .unwrap();
    let made = server
        .admin
        .metadata
        .create_bucket("films", "default", None);
    made.await.unwrap();
    let ask = async |peer: &str, token: &str| {
        let mut request = unsigned("GET", "/metrics");
        if !token.is_empty() {
            let value = format!("Bearer {token}").parse().unwrap();
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        server.send_from(request, peer).await
    };
    let (near, far) = ("198.51.100.9:1", "192.0.2.7:1");
    assert_eq!(ask(far, "").await.0, 403);
    assert_eq!(ask(far, "t0ken").await.0, 403, "there is no such file yet");
    let file = server.folder.path().join("token");
    std::fs::write(&file, "t0ken\n").unwrap();
    for (peer, token, expected) in [
        (far, "t0ken", 200),
        (far, "t0kem", 403),
        (far, "t0ke", 403),
        (near, "", 200),
        (near, "wrong", 200),
    ] {
        let (status, page) = ask(peer, token).await;
        assert_eq!(status, expected, "{peer} {token}: {page}");
        let shown = page
            .to_string()
            .contains("holdfast_bucket_objects{bucket=\\\"films\\\"} 0");
        assert_eq!(shown, expected == 200, "{page}");
    }
    std::fs::write(&file, "another").unwrap();
    assert_eq!(ask(far, "t0ken").await.0, 403, "a new one counts at once");
    // The token is valid only for the metrics.
    let mut request = unsigned("GET", "/admin/v1/status");
    let value = "Bearer another".parse().unwrap();
    request.headers_mut().insert(AUTHORIZATION, value);
    assert_eq!(server.send(request).await.0, 403);
}

#[tokio::test]
async fn readiness_says_why_not() {
    let server = Server::start(drives(2)).await;
    let ask = |path: &'static str| server.send_from(unsigned("GET", path), "127.0.0.1:1");
    let (status, body) = ask("/readyz").await;
    assert_eq!(status, 200, "reads go on");
    assert_eq!(body["writes"], false);
    let (status, body) = ask("/readyz?writes").await;
    assert_eq!(status, 503);
    assert_eq!(body["ready"], false);
    let reasons = body["reasons"].to_string();
    assert!(reasons.contains("is missing: it was pulled"), "{reasons}");
    assert!(
        reasons.contains("writes need 5 drives online, but only 4 are"),
        "{reasons}"
    );

    let server = Server::start(drives(3)).await;
    let (status, body) = server
        .send_from(unsigned("GET", "/readyz"), "127.0.0.1:1")
        .await;
    assert_eq!((status.as_u16(), &body["reads"]), (503, &json!(false)));
}

#[tokio::test]
async fn unsigned_findings_are_for_this_machine_and_listed_networks() {
    let server = Server::start(drives(1)).await;
    let get = |path, peer| server.send_from(unsigned("GET", path), peer);
    for peer in ["127.0.0.1:1", "198.51.100.7:1"] {
        let (_, body) = get("/readyz?findings", peer).await;
        assert_eq!(body["findings"][0]["code"], "drive-offline", "{body}");
    }
    for (path, peer) in [
        ("/readyz?findings", "203.0.113.9:1"),
        ("/readyz", "127.0.0.1:1"),
    ] {
        let (status, body) = get(path, peer).await;
        assert_eq!((status.as_u16(), body.get("findings")), (200, None));
    }
}
