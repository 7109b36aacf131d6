//! What a proxy may change in a signed request, and what it may not.

use super::client::{CLIENT, Client, PRESIGNER, verdict};

const MISMATCH: &str = "403 SignatureDoesNotMatch";

/// The client signs the header `signed`. The proxy removes it, and then adds `added`.
async fn through_proxy(signed: (&'static str, &str), added: &[(&'static str, &str)]) -> String {
    let mut names = [CLIENT.signed, &[signed.0]].concat();
    names.sort_unstable();
    let client = Client {
        signed: names.leak(),
        ..CLIENT
    };
    let mut request = client.header("PUT", "/b/k", &[signed]);
    request.headers_mut().unwrap().remove(signed.0);
    for (name, value) in added {
        request = request.header(*name, *value);
    }
    verdict(request).await
}

#[tokio::test]
async fn headers_of_one_hop_may_be_dropped_or_rewritten() {
    let length = [("content-length", "5")];
    let cdn = [("accept-encoding", "gzip, br"), ("x-amz-cf-id", "abc")];
    for (signed, added) in [
        (("expect", "100-continue"), &[][..]),
        (("expect", "100-Continue"), &[]),
        (("transfer-encoding", "chunked"), &length),
        (("content-length", "0"), &[]),
        (("accept-encoding", "identity"), &cdn),
    ] {
        assert_eq!(through_proxy(signed, added).await, "ok", "{signed:?}");
    }
}

#[tokio::test]
async fn a_signed_length_and_other_headers_still_bind() {
    let (longer, chunked) = (
        [("content-length", "6")],
        [("transfer-encoding", "chunked")],
    );
    for (signed, added) in [
        (("content-length", "0"), &longer[..]),
        (("content-length", "0"), &chunked),
        (("content-length", "5"), &longer),
        (("content-length", "5"), &chunked),
        (("content-length", "5"), &[]),
        (("if-none-match", "*"), &[]),
    ] {
        let verdict = through_proxy(signed, added).await;
        assert_eq!(verdict, MISMATCH, "{signed:?} {added:?}");
    }
}

#[tokio::test]
async fn only_a_default_port_may_be_added_or_removed() {
    for (signed, received, expected) in [
        ("s3.example:443", "s3.example", "ok"),
        ("s3.example", "s3.example:443", "ok"),
        ("[::1]:80", "[::1]", "ok"),
        ("s3.example:9000", "s3.example", MISMATCH),
        ("s3.example", "s3.example:9000", MISMATCH),
        ("s3.example:443", "other.example", MISMATCH),
    ] {
        let link = PRESIGNER.presigned("GET", "/b/k", &[]);
        let link = link.uri_ref().unwrap().to_string();
        let (target, _) = link.split_once("&X-Amz-Signature=").unwrap();
        let headers = [(http::header::HOST, signed.parse().unwrap())];
        let headers = headers.into_iter().collect();
        let signature = PRESIGNER.signature("GET", target, &headers, "UNSIGNED-PAYLOAD");
        let request = super::request("GET", &format!("{target}&X-Amz-Signature={signature}"));
        let verdict = verdict(request.header("host", received)).await;
        assert_eq!(verdict, expected, "{signed} {received}");
    }
}
