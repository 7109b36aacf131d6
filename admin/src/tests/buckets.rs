//! Tests the lists of buckets and policies, and the quotas and rate limits of buckets and keys.

use holdfast_metadata::model::{NamedRateLimit, RateLimit, RateLimited};
use http::StatusCode;
use serde_json::{Value, json};

use super::server::{Server, Signing, default_policy, drives, signed};

#[tokio::test]
async fn policies_and_buckets_are_listed() {
    let server = Server::start(drives(0)).await;
    server
        .admin
        .metadata
        .put_policy(default_policy())
        .await
        .unwrap();
    for name in ["b-1", "b-2", "b-3"] {
        server
            .admin
            .metadata
            .create_bucket(name, "default", None)
            .await
            .unwrap();
    }
    let (_, policies) = server.get("/admin/v1/policies").await;
    assert_eq!(
        policies,
        json!({"policies": [{
            "name": "default", "layout": "4+2", "copies_up_to_bytes": 65536,
            "small_layout": "copies:3", "protect": "drive", "drive_class": "default", "generation": 1,
            "quorum": null, "rules": [], "regions": [], "commit": "async",
            "filters": [], "objective_seconds": null,
        }]})
    );
    let names = |body: &Value| -> Vec<String> {
        let buckets = body["buckets"].as_array().unwrap();
        buckets
            .iter()
            .map(|bucket| bucket["name"].as_str().unwrap().to_owned())
            .collect()
    };
    let (_, first) = server.get("/admin/v1/buckets?limit=2").await;
    assert_eq!(
        (names(&first), &first["next"]),
        (vec!["b-1".to_owned(), "b-2".to_owned()], &json!("b-2"))
    );
    assert_eq!(first["buckets"][0]["policy"], "default");
    assert_eq!(first["buckets"][0]["versioning"], "unversioned");
    let (_, last) = server.get("/admin/v1/buckets?after=b-2&limit=2").await;
    assert_eq!(
        (names(&last), &last["next"]),
        (vec!["b-3".to_owned()], &Value::Null)
    );
}

#[tokio::test]
async fn a_bucket_is_given_a_quota_and_shows_it() {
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
        .create_bucket("b-1", "default", None)
        .await;
    made.unwrap();
    let (_, listed) = server.get("/admin/v1/buckets").await;
    let none = json!({"bytes": null, "objects": null});
    assert_eq!(listed["buckets"][0]["quota"], none);
    assert_eq!(listed["buckets"][0]["counted"], Value::Null);
    let set = |path: &str, body: &str| server.send(signed("PUT", path, body, &Signing::default()));
    let (status, shown) = set("/admin/v1/buckets/b-1/quota", r#"{"bytes": 100}"#).await;
    assert_eq!(status, 200);
    assert_eq!(shown["quota"], json!({"bytes": 100, "objects": null}));
    assert_eq!(shown["counted"], json!({"count": 0, "bytes": 0}));
    let (_, listed) = server.get("/admin/v1/buckets").await;
    assert_eq!(listed["buckets"][0], shown);
    for (path, body, expected) in [
        ("/admin/v1/buckets/b-1/quota", r#"{"bytes": -1}"#, 400),
        ("/admin/v1/buckets/b-1/quota", r#"{"byte": 1}"#, 400),
        (
            "/admin/v1/buckets/b-1/quota",
            r#"{"objects": 18446744073709551615}"#,
            400,
        ),
        ("/admin/v1/buckets/b-1/quota", "", 400),
        ("/admin/v1/buckets/nowhere/quota", "{}", 404),
    ] {
        assert_eq!(set(path, body).await.0, expected, "{path} {body}");
    }
    let (status, shown) = set("/admin/v1/buckets/b-1/quota", "{}").await;
    assert_eq!((status, &shown["quota"]), (StatusCode::OK, &none));
}

#[tokio::test]
async fn a_bucket_and_a_key_are_given_rate_limits_which_hold_at_once() {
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
        .create_bucket("b-1", "default", None)
        .await;
    made.unwrap();
    let now = tokio::time::Instant::now();
    let admit = || {
        let limits = server.admin.rate_limits.limits();
        limits.admit("OTHERKEY", Some("b-1"), now)
    };
    assert!(admit().unwrap().is_none());
    let set = |path: &str, body: &str| server.send(signed("PUT", path, body, &Signing::default()));
    let none = json!({"requests_per_second": null, "bytes_per_second": null});
    let (bucket, key) = (
        "/admin/v1/buckets/b-1/rate-limit",
        "/admin/v1/keys/OTHERKEY/rate-limit",
    );
    let (status, shown) = set(bucket, r#"{"requests_per_second": 9}"#).await;
    assert_eq!(status, 200);
    let nine = json!({"requests_per_second": 9, "bytes_per_second": null});
    assert_eq!(
        (&shown["rate_limit"], &shown["rate_refused"]),
        (&nine, &json!(0))
    );
    let (status, shown) = set(key, r#"{"requests_per_second": 1, "bytes_per_second": 5}"#).await;
    assert_eq!(
        (status, shown["access_key"].as_str()),
        (StatusCode::OK, Some("OTHERKEY"))
    );
    admit().unwrap();
    let refused = admit().unwrap_err();
    assert_eq!(refused.of, RateLimited::Key);
    let (_, listed) = server.get("/admin/v1/buckets").await;
    assert_eq!(listed["buckets"][0]["rate_limit"], nine);
    let (_, listed) = server.get("/admin/v1/keys").await;
    let rates: Vec<_> = (0..2)
        .map(|n| {
            (
                &listed["keys"][n]["rate_limit"],
                &listed["keys"][n]["rate_refused"],
            )
        })
        .collect();
    let both = json!({"requests_per_second": 1, "bytes_per_second": 5});
    assert_eq!(rates, [(&both, &json!(1)), (&none, &json!(0))]);
    // A limit that another process sets takes effect here after the next reload.
    let other = NamedRateLimit {
        of: RateLimited::Key,
        name: "OTHERKEY".to_owned(),
        limit: RateLimit::default(),
    };
    server.admin.metadata.set_rate_limit(other).await.unwrap();
    assert!(admit().is_err());
    server.admin.rate_limits.read().await.unwrap();
    admit().unwrap();
    for (path, body, expected) in [
        (bucket, r#"{"requests_per_second": 0}"#, 400),
        (key, r#"{"bytes_per_second": 0}"#, 400),
        (key, r#"{"bytes_per_second": -1}"#, 400),
        (key, r#"{"bytes_per_second": 9223372036854775808}"#, 400),
        (key, r#"{"bytes": 1}"#, 400),
        (key, "", 400),
        (
            "/admin/v1/buckets/nowhere/rate-limit",
            r#"{"bytes_per_second": 1}"#,
            404,
        ),
        (
            "/admin/v1/keys/NOBODY/rate-limit",
            r#"{"bytes_per_second": 1}"#,
            404,
        ),
        ("/admin/v1/keys/NOBODY/rate-limit", "{}", 404),
    ] {
        assert_eq!(set(path, body).await.0, expected, "{path} {body}");
    }
    let (status, shown) = set(bucket, "{}").await;
    assert_eq!((status, &shown["rate_limit"]), (StatusCode::OK, &none));
    assert!(admit().unwrap().is_none());
}
