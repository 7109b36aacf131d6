//! Tests creating, importing, limiting, listing and deleting access keys.

use holdfast_metadata::model::AccessKey;
use http::StatusCode;
use serde_json::{Value, json};

use super::samples;
use super::server::{NOW_SECS, ROOT, Server, Signing, drives, signed};

#[tokio::test]
async fn a_limited_key_is_for_s3_alone_and_shows_its_limits() {
    let server = Server::start(drives(0)).await;
    let create =
        |body: &str| server.send(signed("POST", "/admin/v1/keys", body, &Signing::default()));
    for (body, may) in [
        (r#"{"s3_only": true}"#, "S3"),
        (r#"{"read_only": true}"#, "reads"),
        (r#"{"buckets": ["films", "photos"]}"#, "S3: films, photos"),
        (
            r#"{"read_only": true, "buckets": ["films"]}"#,
            "reads: films",
        ),
    ] {
        let (status, made) = create(body).await;
        assert_eq!(status, 201, "{made}");
        let pair = ["access_key", "secret_key"].map(|half| made[half].as_str().unwrap());
        let by_it = Signing {
            key: (pair[0], pair[1]),
            ..Signing::default()
        };
        for (method, path) in samples() {
            let (status, refused) = server.send(signed(method, &path, "", &by_it)).await;
            let code = &refused["error"]["code"];
            // The health check is open to everyone.
            let expected = match path.as_str() {
                "/healthz" => (200, &Value::Null),
                _ => (403, &json!("AccessDenied")),
            };
            assert_eq!((status.as_u16(), code), expected, "{method} {path}");
        }
        let (_, listed) = server.get("/admin/v1/keys").await;
        let keys = listed["keys"].as_array().unwrap();
        let found = keys.iter().find(|key| key["access_key"] == pair[0]);
        assert_eq!(found.unwrap()["may"], may);
        assert_eq!(found.unwrap()["policy"]["Version"], "2012-10-17");
        assert_eq!(found.unwrap()["disabled"], false);
    }
    let (status, refused) = create(r#"{"buckets": ["films", "Not A Bucket"]}"#).await;
    assert_eq!(status, 400);
    let message = refused["error"]["message"].as_str().unwrap();
    assert!(message.contains("`Not A Bucket`"), "{message}");
}

#[tokio::test]
async fn a_key_is_made_used_listed_and_removed() {
    let server = Server::start(drives(0)).await;
    let create =
        |body: &str| server.send(signed("POST", "/admin/v1/keys", body, &Signing::default()));
    let (status, made) = create(r#"{"description": "backups"}"#).await;
    assert_eq!(status, 201);
    let access_key = made["access_key"].as_str().unwrap().to_owned();
    let secret_key = made["secret_key"].as_str().unwrap().to_owned();

    let by_it = Signing {
        key: (&access_key, &secret_key),
        ..Signing::default()
    };
    let (status, listed) = server
        .send(signed("GET", "/admin/v1/keys", "", &by_it))
        .await;
    assert_eq!(status, 200);
    let keys = listed["keys"].as_array().unwrap();
    let found = keys
        .iter()
        .find(|key| key["access_key"] == made["access_key"])
        .unwrap();
    assert_eq!(found["description"], "backups");
    assert_eq!(found["created_ms"], NOW_SECS * 1000);
    assert_eq!(
        (&found["may"], &found["policy"]),
        (&json!("all"), &Value::Null)
    );
    let root = keys.iter().find(|key| key["access_key"] == ROOT.0).unwrap();
    assert_eq!(root["root"], true);
    let text = listed.to_string();
    assert!(
        !text.contains(&secret_key) && !text.contains(ROOT.1),
        "no secret is listed"
    );

    let path = format!("/admin/v1/keys/{access_key}");
    let delete = || server.send(signed("DELETE", &path, "", &Signing::default()));
    assert_eq!(
        delete().await,
        (StatusCode::OK, json!({"deleted": access_key}))
    );
    let (status, refused) = server
        .send(signed("GET", "/admin/v1/keys", "", &by_it))
        .await;
    assert_eq!(
        (status.as_u16(), &refused["error"]["code"]),
        (403, &json!("InvalidAccessKeyId"))
    );
    assert_eq!(delete().await.0, 404);
}

#[tokio::test]
async fn a_given_pair_is_imported_once() {
    let server = Server::start(drives(0)).await;
    let body = r#"{"access_key": "minioadmin", "secret_key": "minioadmin"}"#;
    let create =
        |body: &str| server.send(signed("POST", "/admin/v1/keys", body, &Signing::default()));
    let (status, made) = create(body).await;
    assert_eq!(status, 201);
    assert_eq!(
        made,
        json!({"access_key": "minioadmin", "secret_key": "minioadmin"})
    );
    assert_eq!(create(body).await.0, 409);
    for bad in [
        "",
        "{",
        r#"{"acess_key": "a"}"#,
        r#"{"access_key": "onlyhalf"}"#,
        r#"{"access_key": "a b", "secret_key": "longenough"}"#,
        r#"{"access_key": "abc", "secret_key": "short"}"#,
        r#"{"description": "root key"}"#,
    ] {
        let (status, answer) = create(bad).await;
        assert_eq!(status, 400, "{bad}: {answer}");
        assert!(
            !answer.to_string().contains("longenough"),
            "no secret is repeated"
        );
    }
}

#[tokio::test]
async fn the_root_key_can_not_be_removed() {
    let server = Server::start(drives(0)).await;
    let path = format!("/admin/v1/keys/{}", ROOT.0);
    let (status, _) = server
        .send(signed("DELETE", &path, "", &Signing::default()))
        .await;
    assert_eq!(status, 409);
    assert_eq!(server.get("/admin/v1/keys").await.0, 200, "it still works");
}

#[tokio::test]
async fn a_key_expires_with_the_key_that_made_it() {
    let server = Server::start(drives(0)).await;
    let (key, expires_ms) = (("expiring", "a-secret-for-tests"), Some(4_000_000_000_000));
    let metadata = &server.admin.metadata;
    let maker = AccessKey {
        expires_ms,
        ..AccessKey::root(key.0, key.1, "", 5)
    };
    metadata.create_key(maker).await.unwrap();
    let by_it = Signing {
        key,
        ..Signing::default()
    };
    let (_, made) = server
        .send(signed("POST", "/admin/v1/keys", "{}", &by_it))
        .await;
    let made = metadata.key(made["access_key"].as_str().unwrap()).await;
    assert_eq!(made.unwrap().unwrap().expires_ms, expires_ms);
}
