//! Tests the pipeline's decisions on bucket policies and anonymous requests.

use http::Request;

use super::store::MISSING;
use super::{Answer, Bench, HOST};

fn statement(effect: &str, action: &str, condition: &str) -> String {
    format!(
        r#"{{"Effect":"{effect}","Principal":"*","Action":"{action}",
            "Resource":["arn:aws:s3:::bucket","arn:aws:s3:::bucket/*"]{condition}}}"#
    )
}

async fn unsigned(bench: &Bench, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
    let (method, uri) = line.split_once(' ').unwrap();
    let mut request = Request::builder()
        .method(method)
        .uri(uri)
        .header("host", HOST)
        .header("content-length", body.len());
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    bench.send(request.body(body.into()).unwrap()).await
}

#[tokio::test]
async fn an_anonymous_client_gets_only_the_granted_actions() {
    let bench = Bench::new();
    let allow = |action| statement("Allow", action, "");
    let both = [allow("s3:PutObject"), allow("s3:GetObject")].join(",");
    bench.store.set_policy(&both);
    for (line, headers, status) in [
        ("PUT /bucket/k", &[][..], 200),
        ("GET /bucket/k", &[], 200),
        ("GET /bucket/k?versionId=null", &[], 403),
        ("GET /bucket/k?response-content-type=text/html", &[], 400),
        ("GET /bucket/backup", &[], 403),
        ("GET /bucket", &[], 403),
        ("DELETE /bucket/k", &[], 403),
        ("PUT /bucket/k", &[("x-amz-tagging", "a=b")], 403),
        ("PUT /bucket/k?x-amz-acl=public-read", &[], 403),
        ("PUT /bucket/k", &[("x-amz-copy-source", "/other/k")], 403),
        (
            "PUT /bucket/k",
            &[("x-amz-copy-source", "/bucket/backup")],
            403,
        ),
        (
            "GET /bucket/k",
            &[("x-amz-expected-bucket-owner", "100000000001")],
            200,
        ),
        (
            "GET /bucket/k",
            &[("x-amz-expected-bucket-owner", "100000000002")],
            403,
        ),
        // Authorization comes before header validation.
        ("PUT /other/k", &[("x-amz-mfa", "1")], 403),
    ] {
        let answer = unsigned(&bench, line, headers, "").await;
        assert_eq!(answer.status, status, "{line} {headers:?}: {}", answer.body);
    }
    let missing = unsigned(&bench, &format!("GET /{MISSING}/k"), &[], "").await;
    assert_eq!((missing.status, missing.code()), (404, "NoSuchBucket"));
}

#[tokio::test]
async fn a_deny_binds_the_root_key_and_is_not_quoted_to_the_client() {
    let bench = Bench::new();
    let without_tls = r#","Sid":"OnlyTls","Condition":{"Bool":{"aws:SecureTransport":"false"}}"#;
    bench
        .store
        .set_policy(&statement("Deny", "s3:*", without_tls));
    let answer = bench.ask("PUT", "/bucket/k", &[], "hello").await;
    assert_eq!((answer.status, answer.code()), (403, "AccessDenied"));
    assert!(!answer.body.contains("OnlyTls"), "{}", answer.body);
    assert!(bench.store.received().is_empty());
}

#[tokio::test]
async fn a_condition_on_request_tags_sees_the_document() {
    let bench = Bench::new();
    let is_red = r#","Condition":{"StringEquals":{"s3:RequestObjectTag/color":"red"}}"#;
    bench
        .store
        .set_policy(&statement("Deny", "s3:PutObjectTagging", is_red));
    // 501 means that the request reached the test store, which does not implement tags.
    for (color, status) in [("red", 403), ("blue", 501)] {
        let document = format!(
            "<Tagging><TagSet><Tag><Key>color</Key><Value>{color}</Value></Tag></TagSet></Tagging>"
        );
        let answer = bench.ask("PUT", "/bucket/k?tagging", &[], &document).await;
        assert_eq!(answer.status, status, "{color}: {}", answer.body);
    }
}

#[tokio::test]
async fn the_age_of_a_forms_signature_counts_from_its_date() {
    let bench = Bench::new();
    for (operator, status) in [("NumericGreaterThan", 204), ("NumericLessThan", 403)] {
        let age = format!(r#","Condition":{{"{operator}":{{"s3:signatureAge":172800000}}}}"#);
        bench.store.set_policy(&statement("Deny", "s3:*", &age));
        let answer = super::forms::draft().send(&bench).await;
        assert_eq!(answer.status, status, "{operator}: {}", answer.body);
    }
}
