//! Tests authentication, and what unauthenticated clients can learn.

use bytes::Bytes;
use http::header::{AUTHORIZATION, HeaderValue};
use http_body_util::Full;
use serde_json::json;

use super::samples;
use super::server::{NOW_SECS, ROOT, Server, Signing, drives, signed, unsigned};
use crate::http::auth;

#[tokio::test]
async fn nobody_gets_in_without_the_right_signature() {
    let server = Server::start(drives(0)).await;
    for (method, path) in samples() {
        let path = path.as_str();
        let wrong = [
            ("anonymous", unsigned(method, path)),
            (
                "s3's scope",
                signed(
                    method,
                    path,
                    "",
                    &Signing {
                        service: "s3",
                        ..Signing::default()
                    },
                ),
            ),
            (
                "another region",
                signed(
                    method,
                    path,
                    "",
                    &Signing {
                        region: "eu-1",
                        ..Signing::default()
                    },
                ),
            ),
            (
                "a wrong secret",
                signed(
                    method,
                    path,
                    "",
                    &Signing {
                        key: (ROOT.0, "wrong-secret"),
                        ..Signing::default()
                    },
                ),
            ),
            (
                "an unknown key",
                signed(
                    method,
                    path,
                    "",
                    &Signing {
                        key: ("NOBODY", ROOT.1),
                        ..Signing::default()
                    },
                ),
            ),
            (
                "an hour ago",
                signed(
                    method,
                    path,
                    "",
                    &Signing {
                        at_secs: NOW_SECS - 3600,
                        ..Signing::default()
                    },
                ),
            ),
        ];
        for (why, request) in wrong {
            let (status, body) = server.send(request).await;
            if path == "/healthz" || (path == "/readyz" && why == "anonymous") {
                assert_eq!(status, 200, "{why}: a word for anybody");
                continue;
            }
            assert_eq!(status, 403, "{why}: {method} {path}: {body}");
            assert!(
                body["error"]["code"].is_string(),
                "{why}: {method} {path}: {body}"
            );
        }
    }
    assert!(
        server
            .admin
            .metadata
            .key("OTHERKEY")
            .await
            .unwrap()
            .is_some(),
        "nothing was removed"
    );
    assert_eq!(
        server.admin.metadata.keys().await.unwrap().len(),
        2,
        "nothing was made"
    );
}

#[tokio::test]
async fn what_is_not_there_is_not_told_to_strangers() {
    let server = Server::start(drives(0)).await;
    let (status, _) = server.send(unsigned("GET", "/admin/v1/nothing")).await;
    assert_eq!(status, 403);
    let local = server
        .send_from(unsigned("GET", "/admin/v1/nothing"), "127.0.0.1:1")
        .await;
    assert_eq!(local.0, 403);
    let (status, body) = server.get("/admin/v1/nothing").await;
    assert_eq!(
        (status.as_u16(), &body["error"]["code"]),
        (404, &json!("NotFound"))
    );
}

#[tokio::test]
async fn a_body_that_was_not_signed_is_refused() {
    let server = Server::start(drives(0)).await;
    let mut request = signed("POST", "/admin/v1/keys", "{}", &Signing::default());
    *request.body_mut() = Full::new(Bytes::from_static(b"{\"description\":\"x\"}"));
    let (status, body) = server.send(request).await;
    assert_eq!(status, 403, "{body}");
    assert_eq!(body["error"]["code"], "XAmzContentSHA256Mismatch");

    let mut request = signed("POST", "/admin/v1/keys", "{}", &Signing::default());
    let unsigned = HeaderValue::from_static("UNSIGNED-PAYLOAD");
    request
        .headers_mut()
        .insert("x-amz-content-sha256", unsigned);
    assert_eq!(server.send(request).await.0, 403);

    let long = "x".repeat(auth::MAX_BODY_LEN + 1);
    let request = signed("POST", "/admin/v1/keys", &long, &Signing::default());
    assert_eq!(server.send(request).await.0, 400);
    assert_eq!(server.admin.metadata.keys().await.unwrap().len(), 2);
}

#[tokio::test]
async fn two_authorizations_are_none() {
    let server = Server::start(drives(0)).await;
    let mut request = signed("GET", "/admin/v1/status", "", &Signing::default());
    let again = request.headers()[AUTHORIZATION].clone();
    request.headers_mut().append(AUTHORIZATION, again);
    assert_eq!(server.send(request).await.0, 403);
}

#[tokio::test]
async fn what_is_not_in_the_table_is_not_there() {
    let server = Server::start(drives(0)).await;
    for (method, path) in [
        ("GET", "/"),
        ("POST", "/healthz"),
        ("GET", "/healthz/"),
        ("GET", "//healthz"),
        ("GET", "/admin/v1"),
        ("GET", "/admin/v2/status"),
        ("PUT", "/admin/v1/status"),
        ("DELETE", "/admin/v1/keys"),
        ("DELETE", "/admin/v1/keys/"),
        ("GET", "/admin/v1/keys/KEY"),
        ("GET", "/admin/v1/keys/KEY/rate-limit"),
        ("PUT", "/admin/v1/policies/video"),
        ("GET", "/admin/v1/buckets/films/reencode/pause"),
        ("POST", "/admin/v1/buckets/films/reencode/stop"),
        ("POST", "/admin/v1/webhooks/a/test/b"),
    ] {
        let request = signed(method, path, "", &Signing::default());
        let (status, body) = server.send(request).await;
        assert_eq!(status, 404, "{method} {path}");
        let message = format!("there is no {method} {path}");
        assert_eq!(body["error"]["message"], message);
    }
}
