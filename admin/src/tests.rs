//! Tests the admin API through the requests that clients send.

mod access;
mod applied;
mod buckets;
mod keys;
mod manual;
mod probes;
mod rights;
mod server;
mod tables;

use holdfast_admin_api::api;
use serde_json::json;

use self::server::{Server, Signing, default_policy, drives, signed};

/// Returns whether the tests of generated files should rewrite those files.
fn is_update() -> bool {
    std::env::var("HOLDFAST_UPDATE").is_ok_and(|value| value == "1")
}

/// Returns a sample request for each route: its method, and its path with each placeholder filled
/// in.
fn samples() -> impl Iterator<Item = (&'static str, String)> {
    let fill = |segment: &'static str| match segment {
        "{key}" => "OTHERKEY",
        one if one.starts_with('{') => "films",
        one => one,
    };
    api::routes().map(move |route| {
        let path: Vec<&str> = route.path.split('/').map(fill).collect();
        (route.method.as_str(), path.join("/"))
    })
}

#[tokio::test]
async fn each_route_answers_whoever_may_ask() {
    let server = Server::start(drives(0)).await;
    for (method, path) in samples() {
        let request = signed(method, &path, "{}", &Signing::default());
        let (status, answer) = server.send(request).await;
        assert!(status != 500, "{method} {path}: {answer}");
        let message = answer["error"]["message"].as_str().unwrap_or_default();
        let unknown = format!("there is no {method} ");
        assert!(!message.starts_with(&unknown), "{message}");
    }
}

#[tokio::test]
async fn a_status_says_how_it_is() {
    let server = Server::start(drives(1)).await;
    server
        .admin
        .metadata
        .put_policy(default_policy())
        .await
        .unwrap();
    server
        .admin
        .metadata
        .create_bucket("films", "default", None)
        .await
        .unwrap();
    let (status, body) = server.get("/admin/v1/status").await;
    assert_eq!(status, 200);
    assert_eq!(body["version"], "0.1.0");
    assert_eq!(body["layout"], "4+2");
    assert_eq!(body["buckets"], 1);
    assert_eq!(body["objects"], json!({"count": 0, "bytes": 0}));
    assert_eq!(body["at_risk"]["fewest_spares"], 1);
    assert_eq!(body["readiness"]["writes"], true);
    assert_eq!(
        body["space"],
        json!({"capacity_bytes": 5_000_000, "free_bytes": 2_000_000})
    );
    assert_eq!(body["drives"][0]["state"], "missing");
    assert_eq!(body["drives"][0]["reason"], "it was pulled");
    assert_eq!(body["drives"][1]["free_bytes"], 400_000);
    let drives = server.get("/admin/v1/drives").await.1;
    assert_eq!(drives["drives"], body["drives"]);
}
