//! Tests access keys with limited permissions.

use aws_sigv4::http_request::SignatureLocation;

use http::Request;

use super::store::THERE;
use super::{Answer, Bench, Operation, signed_by, signed_for};

/// A read-only key.
pub(super) const READER: &str = "AKIAREADEREXAMPLE";
/// A key with full access to the bucket `films`.
pub(super) const OF_FILMS: &str = "AKIAFILMSEXAMPLE";

async fn ask(bench: &Bench, key: &str, line: &str, headers: &[(&str, &str)]) -> Answer {
    let (method, uri) = line.split_once(' ').unwrap();
    let location = match headers.is_empty() {
        true => SignatureLocation::QueryParams,
        false => SignatureLocation::Headers,
    };
    let request = signed_by(key, location, method, uri, headers, b"");
    bench.send(request).await
}

#[tokio::test]
async fn what_a_key_may_not_do_is_refused_before_the_store_is_asked() {
    let bench = Bench::new();
    let copy_of = |source| [("x-amz-copy-source", source)];
    for (key, line, headers) in [
        (READER, "PUT /films/k", &[][..]),
        (READER, "DELETE /films/k", &[]),
        (READER, "DELETE /films", &[]),
        (READER, "PUT /new", &[]),
        (READER, "POST /films/k?uploads", &[]),
        (READER, "POST /films?delete", &[]),
        (READER, "PUT /films?versioning", &[]),
        (READER, "PUT /films/k", &copy_of("/films/a")),
        (OF_FILMS, "GET /photos/k", &[]),
        (OF_FILMS, "PUT /photos/k", &[]),
        (OF_FILMS, "GET /photos", &[]),
        (OF_FILMS, "HEAD /films-old", &[]),
        (OF_FILMS, "PUT /photos", &[]),
        (OF_FILMS, "POST /photos?delete", &[]),
        (OF_FILMS, "PUT /films/k", &copy_of("/photos/a")),
        (
            OF_FILMS,
            "PUT /films/k?partNumber=1&uploadId=u",
            &copy_of("/photos/a"),
        ),
    ] {
        let answer = ask(&bench, key, line, headers).await;
        assert_eq!(answer.status, 403, "{key} {line}: {}", answer.body);
        let is_head = line.starts_with("HEAD");
        assert!(
            is_head || answer.code() == "AccessDenied",
            "{}",
            answer.body
        );
    }
    assert!(bench.store.received().is_empty());
}

#[tokio::test]
async fn what_a_key_may_do_reaches_the_store() {
    let bench = Bench::new();
    let copy = [("x-amz-copy-source", "/films/a")];
    for (key, line, headers) in [
        (READER, "GET /films/k", &[][..]),
        (READER, "HEAD /photos/k", &[]),
        (READER, "GET /films?list-type=2", &[]),
        (READER, "GET /", &[]),
        (OF_FILMS, "PUT /films/k", &[]),
        (OF_FILMS, "PUT /films/k", &copy),
        (OF_FILMS, "GET /films?list-type=2", &[]),
        (OF_FILMS, "PUT /films", &[]),
        (OF_FILMS, "GET /", &[]),
    ] {
        let answer = ask(&bench, key, line, headers).await;
        assert_ne!(answer.status, 403, "{key} {line}: {}", answer.body);
    }
}

#[tokio::test]
async fn a_key_does_not_learn_of_buckets_that_are_not_its() {
    let bench = Bench::new();
    let region = |answer: Answer| answer.header("x-amz-bucket-region").map(str::to_owned);
    for host in [THERE, "not-there"] {
        let uri = format!("http://{host}.example.com/films");
        let location = SignatureLocation::Headers;
        let request = signed_for(OF_FILMS, location, "GET", &uri, &[], b"");
        bench.send(request).await;
        assert!(
            matches!(bench.store.last(), Operation::ListObjects(_)),
            "{host}"
        );

        let stranger = Request::builder().uri("/");
        let stranger = stranger.header("host", format!("{host}.localhost:9000"));
        let answer = bench.send(stranger.body(Vec::new()).unwrap()).await;
        assert_eq!(answer.code(), "AccessDenied");
        assert_eq!(region(answer).as_deref(), Some("us-east-1"), "{host}");
    }
}

#[tokio::test]
async fn the_refusal_says_what_is_missing() {
    let bench = Bench::new();
    let answer = ask(&bench, OF_FILMS, "PUT /photos/k", &[]).await;
    for part in ["s3:PutObject on arn:aws:s3:::photos/k", "S3: films"] {
        assert!(answer.body.contains(part), "{}", answer.body);
    }
}
