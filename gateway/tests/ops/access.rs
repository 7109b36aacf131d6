//! Tests access decisions that depend on stored state: an object's tags, a missing key, a bucket's
//! id.

use std::sync::Arc;

use holdfast_gateway::access::{Question, explain};
use holdfast_gateway::pipeline::service::S3Service;
use holdfast_identity::Principal;
use holdfast_metadata::identity::BucketAccessChange;
use holdfast_s3::error::ErrorCode;
use holdfast_s3::op::{PutObjectInput, TagSet, Tagged};

use crate::lab::{Lab, body, get_input, put_input};

const POLICY: &str = r#"{"Version":"2012-10-17","Statement":[
    {"Sid":"Tagged","Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::films/*",
     "Condition":{"StringEquals":{"s3:ExistingObjectTag/public":"yes"}}},
    {"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::films",
     "Condition":{"StringLike":{"s3:prefix":"listed/*"}}}]}"#;

#[tokio::test]
async fn tags_decide_a_read_and_a_missing_key_is_404_only_where_it_may_be_listed() {
    let mut lab = Lab::new().await;
    lab.put("private", b"a").await.unwrap();
    let mut input: PutObjectInput = put_input("tagged");
    let tags = [("public".to_owned(), "yes".to_owned())];
    input.attributes.tags = TagSet::new(tags, Tagged::Object).unwrap();
    lab.gateway
        .put_object(&lab.context, input, body(b"b"))
        .await
        .unwrap();
    let films = lab.metadata.bucket("films").await.unwrap().id;
    let publish = BucketAccessChange::All(vec![
        BucketAccessChange::Block(None),
        BucketAccessChange::Policy(Some(POLICY.to_owned())),
    ]);
    lab.metadata
        .change_bucket_access(films, publish)
        .await
        .unwrap();

    Arc::make_mut(&mut lab.context).principal = Principal::Anonymous;
    for (key, refusal) in [
        ("tagged", None),
        ("private", Some(ErrorCode::AccessDenied)),
        ("absent", Some(ErrorCode::AccessDenied)),
        ("listed/absent", Some(ErrorCode::NoSuchKey)),
    ] {
        let head = lab.gateway.head_object(&lab.context, get_input(key)).await;
        assert_eq!(head.as_ref().err().map(|it| it.code()), refusal, "{key}");
        if let Ok(output) = head {
            assert!(
                output.head.attributes.tags.is_empty(),
                "tags need their own right"
            );
        }
        let question = Question {
            principal: Principal::Anonymous,
            region: "us-east-1",
            is_like_minio: false,
            action: "headobject",
            bucket: Some("films"),
            key: Some(key),
            version_id: None,
            conditions: &[],
        };
        let explained = explain(&lab.metadata, question).await.unwrap();
        assert_eq!(explained.allowed, refusal.is_none(), "{key}");
        assert!(
            explained.steps[0].reason.contains("Tagged"),
            "{explained:?}"
        );
    }
}

#[tokio::test]
async fn a_write_does_not_reach_a_later_bucket_of_the_same_name() {
    let mut lab = Lab::new().await;
    let loaded = lab.metadata.request_context(None, Some("films")).await;
    lab.metadata.delete_bucket("films").await.unwrap();
    lab.make_bucket("films", None).await.unwrap();
    Arc::make_mut(&mut lab.context).bucket = loaded.unwrap().bucket;
    let refused = lab.put("k", b"a").await.unwrap_err();
    assert_eq!(refused.code(), ErrorCode::NoSuchBucket);
}

#[tokio::test]
async fn an_explanation_agrees_with_a_real_request() {
    const DENIES: &str = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Deny","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::films/*",
         "Condition":{"NumericGreaterThan":{"s3:signatureAge":600000}}},
        {"Effect":"Deny","Principal":"*","Action":["s3:PutObjectTagging","s3:ListBucket"],
         "Resource":["arn:aws:s3:::films","arn:aws:s3:::films/*"]}]}"#;
    let lab = Lab::new().await;
    lab.put("k", b"a").await.unwrap();
    let films = lab.metadata.bucket("films").await.unwrap().id;
    let change = BucketAccessChange::Policy(Some(DENIES.to_owned()));
    lab.metadata
        .change_bucket_access(films, change)
        .await
        .unwrap();
    for (action, key, condition, allowed) in [
        ("GetObject", "k", None, true),
        ("GetObject", "absent", None, false),
        ("PutObject", "k", None, true),
        (
            "PutObject",
            "k",
            Some(("s3:RequestObjectTag/a", "b")),
            false,
        ),
        (
            "PutObject",
            "k",
            Some(("s3:x-amz-acl", "public-read")),
            false,
        ),
    ] {
        let condition = condition.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let question = Question {
            principal: lab.context.principal.clone(),
            action,
            region: "us-east-1",
            is_like_minio: false,
            bucket: Some("films"),
            key: Some(key),
            version_id: None,
            conditions: condition.as_slice(),
        };
        let explained = explain(&lab.metadata, question).await.unwrap();
        assert_eq!(explained.allowed, allowed, "{condition:?}: {explained:?}");
    }
}
