//! Tests bucket names in the host when no domain is configured, and headers in a signed query.

use std::assert_matches;

use holdfast_s3::op::WriteCondition;

use super::store::THERE;
use super::*;

async fn ask(bench: &Bench, method: &str, host: &str, path: &str) -> Answer {
    let uri = format!("http://{host}{path}");
    let location = SignatureLocation::Headers;
    let request = signed_for(ACCESS_KEY, location, method, &uri, &[], b"");
    bench.send(request).await
}

#[tokio::test]
async fn a_bucket_that_is_there_is_found_below_localhost() {
    let bench = Bench::new();
    let host = format!("{THERE}.localhost:9000");
    let put = ask(&bench, "PUT", &host, "/empty.flag").await;
    assert_eq!(put.status, 200, "{}", put.body);
    let Operation::PutObject(input) = bench.store.last() else {
        panic!("{:?}", bench.store.last());
    };
    assert_eq!(input.bucket.as_str(), THERE);
    assert_eq!(input.key.as_str(), "empty.flag");
    ask(&bench, "DELETE", &host, "/archive").await;
    assert_matches!(bench.store.last(), Operation::DeleteObject(_));
    ask(&bench, "GET", &host, "/").await;
    assert_matches!(bench.store.last(), Operation::ListObjects(_));

    // No bucket has this name, so the host is the server's and the path names the bucket.
    ask(&bench, "DELETE", "s3.localhost:9000", "/archive").await;
    assert_matches!(bench.store.last(), Operation::DeleteBucket(_));
    ask(&bench, "GET", "s3.localhost:9000", "/").await;
    assert_matches!(bench.store.last(), Operation::ListBuckets(_));
    // The exception is a request that makes no sense in path style.
    ask(&bench, "PUT", "new-one.localhost:9000", "/").await;
    let Operation::CreateBucket(input) = bench.store.last() else {
        panic!("{:?}", bench.store.last());
    };
    assert_eq!(input.bucket.as_str(), "new-one");
}

#[tokio::test]
async fn what_may_be_an_object_is_not_made_deleted_or_listed_as_a_bucket() {
    let bench = Bench::new();
    let host = format!("{THERE}.example.com");
    for method in ["PUT", "DELETE", "GET"] {
        let refused = ask(&bench, method, &host, "/archive").await;
        assert_eq!((refused.status, refused.code()), (400, "InvalidRequest"));
        assert!(
            refused.body.contains("--domain example.com"),
            "{}",
            refused.body
        );
    }
    assert!(bench.store.received().is_empty());
    ask(&bench, "GET", &host, "/archive?list-type=2").await;
    assert_matches!(bench.store.last(), Operation::ListObjectsV2(_));
    // Every other host is path style.
    ask(&bench, "DELETE", &host, "/bucket/key").await;
    assert_matches!(bench.store.last(), Operation::DeleteObject(_));
    ask(&bench, "DELETE", "store.example.com", "/archive").await;
    assert_matches!(bench.store.last(), Operation::DeleteBucket(_));
}

#[tokio::test]
async fn a_condition_in_a_signed_query_holds() {
    let bench = Bench::new();
    let put = async |uri: &str| {
        let location = SignatureLocation::QueryParams;
        bench
            .send(signed(location, "PUT", uri, &[], b"hello"))
            .await
    };
    let answer = put("/bucket/k?If-None-Match=%2A").await;
    assert_eq!(answer.status, 200, "{}", answer.body);
    let Operation::PutObject(input) = bench.store.last() else {
        panic!("{:?}", bench.store.last());
    };
    assert_eq!(input.condition, WriteCondition::IfAbsent);
    let received = bench.store.received().len();
    let refused = put("/bucket/k?If-Something=1").await;
    assert_eq!((refused.status, refused.code()), (501, "NotImplemented"));
    assert_eq!(bench.store.received().len(), received);
}
