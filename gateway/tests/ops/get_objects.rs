//! Tests GetObjects: order, authorization of each key, damaged data and the read-ahead limit.

use std::sync::Arc;

use futures::TryStreamExt;
use holdfast_gateway::pipeline::service::S3Service;
use holdfast_identity::{Account, Identity, KeyLimit, Principal};
use holdfast_s3::error::ErrorCode;
use holdfast_s3::op::{GetObjectsInput, GetObjectsOutput, ObjectToGet, ObjectsPiece};
use holdfast_types::DriveState;

use crate::lab::{Lab, bucket, bytes_of, noise, object_key};

type Entry = Result<Vec<u8>, ErrorCode>;

async fn open(lab: &Lab, keys: &[&str]) -> GetObjectsOutput {
    let object = |key: &&str| ObjectToGet {
        key: object_key(key),
        range: None,
    };
    let input = GetObjectsInput {
        bucket: bucket("films"),
        objects: keys.iter().map(object).collect(),
    };
    lab.gateway.get_objects(&lab.context, input).await.unwrap()
}

async fn entries(mut output: GetObjectsOutput) -> Vec<Entry> {
    let mut entries = Vec::new();
    while let Some(piece) = output.try_next().await.unwrap() {
        match piece {
            ObjectsPiece::Buffered(objects) => {
                for (_, outcome) in objects {
                    entries.push(outcome.map(|it| it.bytes.concat()).map_err(|it| it.code()));
                }
            }
            ObjectsPiece::Streamed(_, object) => entries.push(Ok(bytes_of(*object).await.unwrap())),
        }
    }
    entries
}

#[tokio::test]
async fn each_key_is_authorized_by_itself() {
    let mut lab = Lab::new().await;
    lab.put("public/a", b"a").await.unwrap();
    lab.put("secret", b"b").await.unwrap();
    let policy = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:GetObject"],
        "Resource":["arn:aws:s3:::films/public/*"]}]}"#;
    Arc::make_mut(&mut lab.context).principal = Principal::Signed(Arc::new(Identity {
        key_limit: Some(KeyLimit::from_root_key_policy(policy)),
        ..Identity::root(Account::first(), "limited")
    }));
    let output = open(&lab, &["secret", "public/a", "absent", "public/absent"]).await;
    let denied = Err(ErrorCode::AccessDenied);
    let expected = [
        denied.clone(),
        Ok(b"a".to_vec()),
        denied,
        Err(ErrorCode::NoSuchKey),
    ];
    assert_eq!(entries(output).await, expected);
}

#[tokio::test]
async fn a_damaged_copy_is_replaced_by_another() {
    let lab = Lab::new().await;
    let bytes = noise(1, 1000);
    lab.put("k", &bytes).await.unwrap();
    let places = lab.places("k").await;
    lab.drives.rot(places[0]);
    lab.drives.set_state(places[1], DriveState::Missing);
    assert_eq!(entries(open(&lab, &["k"]).await).await, [Ok(bytes)]);
    lab.drives.wipe(places[2]);
    let expected = [
        Err(ErrorCode::ServiceUnavailable),
        Err(ErrorCode::NoSuchKey),
    ];
    assert_eq!(entries(open(&lab, &["k", "absent"]).await).await, expected);
}

#[tokio::test]
async fn only_one_window_is_read_ahead() {
    let lab = Lab::new().await;
    let bytes = noise(1, 4096);
    lab.put("k", &bytes).await.unwrap();
    lab.drives.take_blocks_read();
    let mut output = open(&lab, &["k"; 600]).await;
    output.try_next().await.unwrap();
    assert_eq!(lab.drives.take_blocks_read(), 256);
    assert_eq!(entries(output).await, vec![Ok(bytes); 600 - 256]);
}

#[tokio::test]
async fn an_object_that_grows_after_the_lookup_keeps_its_place() {
    let lab = Lab::new().await;
    lab.put("small", b"small").await.unwrap();
    lab.put("grows", &noise(1, 5000)).await.unwrap();
    let output = open(&lab, &["small", "grows", "small"]).await;
    let grown = noise(2, 50_000);
    lab.put("grows", &grown).await.unwrap();
    let small = Ok(b"small".to_vec());
    assert_eq!(entries(output).await, [small.clone(), Ok(grown), small]);
}
