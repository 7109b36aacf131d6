//! Tests the record of the values that `holdfast admin apply` has applied.

use http::StatusCode;
use serde_json::json;

use super::server::{Server, Signing, drives, signed};

#[tokio::test]
async fn what_was_applied_is_kept_and_changed_by_name() {
    let server = Server::start(drives(0)).await;
    let path = "/admin/v1/applied";
    let change = |body: &str| server.send(signed("PATCH", path, body, &Signing::default()));
    assert_eq!(server.get(path).await.1, json!({"applied": {}}));
    change(r#"{"applied": {"node/n1": "", "node/n2": "", "bucket/b/policy": "p"}}"#).await;
    let (status, now) = change(r#"{"applied": {"node/n1": null, "bucket/b/policy": "q"}}"#).await;
    let expected = json!({"applied": {"node/n2": "", "bucket/b/policy": "q"}});
    assert_eq!((status, &now), (StatusCode::OK, &expected));
    assert_eq!(server.get(path).await.1, expected);
    for body in ["", r#"{"applied": 1}"#, r#"{"nodes": {}}"#] {
        assert_eq!(change(body).await.0, StatusCode::BAD_REQUEST, "{body}");
    }
}

#[tokio::test]
async fn concurrent_changes_keep_each_others_entries() {
    let server = Server::start(drives(0)).await;
    let path = "/admin/v1/applied";
    let changes = (0..20).map(|number| {
        let body = json!({"applied": {format!("node/n{number}"): ""}}).to_string();
        server.send(signed("PATCH", path, &body, &Signing::default()))
    });
    for (status, body) in futures::future::join_all(changes).await {
        assert_eq!(status, StatusCode::OK, "{body}");
    }
    let record = server.get(path).await.1;
    assert_eq!(record["applied"].as_object().unwrap().len(), 20, "{record}");
}
