//! Tests with AWS's documented examples, URLs and a form signed by botocore 1.43, and tampered
//! requests.

use std::assert_matches;

use http::Request;
use http::request::Parts;

use super::Version2;
use crate::address::Addressing;
use crate::sigv4::tests::{ACCESS_KEY, credential, verifier_at};
use crate::sigv4::{AuthError, PolicyClaim, claimed_access_key, is_signed};

/// 27 March 2007, 19:36:42 UTC.
const NOW_MS: u64 = 1_175_024_202_000;
const DATE: &str = "Tue, 27 Mar 2007 19:36:42 +0000";
const PATH_STYLE: (&str, &str) = ("host", "s3.example.com");
const JOHN: (&str, &str) = ("host", "johnsmith.s3.example.com");
const TEXT: (&str, &str) = ("content-type", "text/plain");

const GET: &str = "/a%20b%2B%C3%A9/~x.txt?versionId=v1\
                   &response-content-disposition=attachment%3B%20filename%3D%22a%20%26%20b.txt%22";
const GET_SIGNATURE: &str = "14xVD0IbhERsa7rdPnBiQpWD1%2BI%3D";
const PUT: &str = "/k?content-type=text%2Fplain&x-amz-acl=public-read&x-amz-meta-a=b%20c";
const PUT_SIGNATURE: &str = "tcq6ZNTRlGEbJEav55%2BTX3H1LzI%3D";
const LIST_SIGNATURE: &str = "GRlI3jWgIcAmxgO6Rjw4SHPJr3Q%3D";

fn head(method: &str, target: &str, headers: &[(&str, &str)]) -> Parts {
    let mut request = Request::builder().method(method).uri(target);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    request.body(()).unwrap().into_parts().0
}

fn in_header(method: &str, target: &str, headers: &[(&str, &str)], signature: &str) -> Parts {
    let authorization = format!("AWS {ACCESS_KEY}:{signature}");
    head(
        method,
        target,
        &[headers, &[("authorization", authorization.as_str())]].concat(),
    )
}

/// Builds a presigned request that is valid for an hour from `NOW_MS`.
fn in_url(method: &str, target: &str, headers: &[(&str, &str)], signature: &str) -> Parts {
    let target =
        format!("{target}&AWSAccessKeyId={ACCESS_KEY}&Signature={signature}&Expires=1175027802");
    head(method, &target, headers)
}

fn verify_at(now_ms: u64, head: &Parts) -> Result<(), AuthError> {
    assert!(is_signed(head));
    let addressing = Addressing::new(["s3.example.com".to_owned()]);
    let credential = (claimed_access_key(head).as_deref() == Some(ACCESS_KEY)).then(credential);
    let verifier = verifier_at(now_ms).with_version_2(Version2::Accepted);
    verifier
        .verify(head, &["us-east-1"], &addressing, credential.as_ref())
        .map(drop)
}

/// Returns the name of the error variant with which the request is refused.
fn refusal(now_ms: u64, head: &Parts) -> String {
    let error = format!("{:?}", verify_at(now_ms, head).unwrap_err());
    error
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect()
}

#[test]
fn the_examples_of_aws_are_accepted() {
    let upload = [
        ("host", "static.johnsmith.net.s3.example.com:8080"),
        ("x-amz-acl", "public-read"),
        ("content-type", "application/x-download"),
        ("content-md5", "4gJE4saaMU4BqNR0kLY+lw=="),
        ("X-Amz-Meta-ReviewedBy", "joe@johnsmith.net"),
        ("X-Amz-Meta-ReviewedBy", "jane@johnsmith.net"),
        ("X-Amz-Meta-FileChecksum", "0x02661779"),
        ("X-Amz-Meta-ChecksumAlgorithm", "crc32"),
        ("content-encoding", "gzip"),
    ];
    let jpeg = [JOHN, ("content-type", "image/jpeg")];
    let (puppy, list) = (
        "/photos/puppy.jpg",
        "/?prefix=photos&max-keys=50&marker=puppy",
    );
    for (method, target, headers, time, signature) in [
        (
            "GET",
            puppy,
            &[JOHN][..],
            "19:36:42",
            "bWq2s1WEIj+Ydj0vQ697zp+IXMU=",
        ),
        (
            "PUT",
            puppy,
            &jpeg[..],
            "21:15:45",
            "MyyxeRY7whkBe+bq8fHCL/2kKUg=",
        ),
        (
            "GET",
            list,
            &[JOHN][..],
            "19:42:41",
            "htDYFYduRNen8P9ZfE/s9SuKy0U=",
        ),
        (
            "GET",
            "/?acl",
            &[JOHN][..],
            "19:44:46",
            "c2WLPFtWHVgbEmeEG93a4cG37dM=",
        ),
        (
            "GET",
            "/?acl=",
            &[JOHN][..],
            "19:44:46",
            "c2WLPFtWHVgbEmeEG93a4cG37dM=",
        ),
        (
            "PUT",
            "/db-backup.dat.gz",
            &upload[..],
            "21:06:08",
            "ilyl83RwaSoYIEdixDQcA4OnAnc=",
        ),
    ] {
        let date = format!("Tue, 27 Mar 2007 {time} +0000");
        let head = in_header(
            method,
            target,
            &[headers, &[("date", date.as_str())]].concat(),
            signature,
        );
        let now_ms = if time.starts_with("21") {
            NOW_MS + 95 * 60_000
        } else {
            NOW_MS
        };
        verify_at(now_ms, &head).unwrap_or_else(|error| panic!("{method} {target}: {error}"));
    }
}

#[test]
fn x_amz_date_replaces_the_date_line() {
    for (date, signature) in [
        (DATE, "VSMY34CexKBFKAt7zT96LhoTc54="),
        (
            "Tue, 27 Mar 2007 19:36:42 UTC",
            "rfpSNYQVl6pAYpFSW6ESwUE+Xjo=",
        ),
    ] {
        let headers = [PATH_STYLE, ("date", "ignored"), ("x-amz-date", date)];
        verify_at(
            NOW_MS,
            &in_header("DELETE", "/films/k", &headers, signature),
        )
        .unwrap();
    }
}

#[test]
fn the_urls_of_botocore_are_accepted_in_both_styles() {
    for (method, target, signature) in [
        ("GET", GET, GET_SIGNATURE),
        ("PUT", PUT, PUT_SIGNATURE),
        ("GET", "?encoding-type=url", LIST_SIGNATURE),
        (
            "GET",
            "?list-type=2&prefix=p&encoding-type=url",
            LIST_SIGNATURE,
        ),
        (
            "PUT",
            "/k?uploadId=u&partNumber=2",
            "vETAbtEqvbYqgkyo7lIaYM6FEvU%3D",
        ),
        ("POST", "/k?uploads", "rpu3%2BhpecPH8fMzQBl%2BfxiqmyQA%3D"),
        ("GET", "?acl", "NxTIT9F5x8E1QMvwbKWxVFpfTis%3D"),
    ] {
        let in_host = format!("/{}", target.trim_start_matches('/'));
        for (host, path) in [
            (PATH_STYLE, format!("/films{target}")),
            (("host", "films.s3.example.com"), in_host),
        ] {
            let headers = if target == PUT {
                vec![host, TEXT]
            } else {
                vec![host]
            };
            let verified = verify_at(NOW_MS, &in_url(method, &path, &headers, signature));
            verified.unwrap_or_else(|error| panic!("{method} {path}: {error}"));
        }
    }
}

#[test]
fn a_url_serves_no_other_request() {
    let put = |more: &str, header: (&str, &str)| {
        let head = in_url(
            "PUT",
            &format!("/films{PUT}{more}"),
            &[PATH_STYLE, TEXT, header],
            PUT_SIGNATURE,
        );
        refusal(NOW_MS, &head)
    };
    let harmless = ("accept", "*/*");
    for word in crate::route::SUBRESOURCES
        .iter()
        .filter(|word| **word != "list-type")
    {
        assert_eq!(
            put(&format!("&{word}"), harmless),
            "ParameterNotSigned",
            "{word}"
        );
    }
    assert_eq!(put("&X-Amz-Copy-Source=b/k", harmless), "SignatureMismatch");
    assert_eq!(put("", ("x-amz-copy-source", "b/k")), "SignatureMismatch");
    assert_eq!(put("", ("x-amz-acl", "private")), "SignatureMismatch");
    assert_eq!(put("", ("x-holdfast-group", "1")), "HeadersNotSigned");
    assert_eq!(put("&x-amz-security-token=t", harmless), "InvalidToken");
    assert_eq!(put("&Expires=9175027802", harmless), "Version2Malformed");
    assert_eq!(put("", ("authorization", "AWS a:b")), "SeveralMechanisms");

    let get = |method, target: &str| {
        refusal(
            NOW_MS,
            &in_url(method, target, &[PATH_STYLE], GET_SIGNATURE),
        )
    };
    assert_eq!(get("DELETE", &format!("/films{GET}")), "SignatureMismatch");
    assert_eq!(get("GET", &format!("/other{GET}")), "SignatureMismatch");
    // Both have the string to sign of the original request.
    let hidden_version = format!(
        "/films{}%26versionId%3Dv1",
        GET.replace("versionId=v1&", "")
    );
    assert_eq!(get("GET", &hidden_version), "Version2Malformed");
    let merged = format!(
        "/films{}",
        PUT.replace("&x-amz-meta-a=", "%0Ax-amz-meta-a:")
    );
    let merged = in_url("PUT", &merged, &[PATH_STYLE, TEXT], PUT_SIGNATURE);
    assert_eq!(refusal(NOW_MS, &merged), "Version2Malformed");
}

#[test]
fn signatures_expire() {
    let url = in_url("GET", "/films?prefix=a", &[PATH_STYLE], LIST_SIGNATURE);
    verify_at(NOW_MS + 3_600_000, &url).unwrap();
    assert_eq!(refusal(NOW_MS + 3_600_001, &url), "Version2Expired");
    let signature = "bWq2s1WEIj+Ydj0vQ697zp+IXMU=";
    let dated = in_header(
        "GET",
        "/photos/puppy.jpg",
        &[JOHN, ("date", DATE)],
        signature,
    );
    assert_eq!(refusal(NOW_MS + 901_000, &dated), "TimeTooSkewed");
    let undated = in_header("GET", "/photos/puppy.jpg", &[JOHN], signature);
    assert_eq!(refusal(NOW_MS, &undated), "DateMissing");
}

#[test]
fn it_is_refused_unless_enabled_and_the_refusal_names_the_setting() {
    let url = in_url("GET", "/films?prefix=a", &[PATH_STYLE], LIST_SIGNATURE);
    let refused =
        verifier_at(NOW_MS).verify(&url, &[], &Addressing::default(), Some(&credential()));
    assert!(refused.unwrap_err().to_string().contains("--signature-v2"));
}

#[test]
fn the_form_of_botocore_is_accepted() {
    let form = PolicyClaim {
        policy: Some(
            "eyJleHBpcmF0aW9uIjogIjIwMjYtMTItMjZUMjA6MjI6MzFaIiwgImNvbmRpdGlvbnMiOiBbeyJidWNrZXQiOiAi\
             ZmlsbXMifSwgeyJrZXkiOiAiayJ9XX0=",
        ),
        access_key_v2: Some(ACCESS_KEY),
        signature_v2: Some("jue47KH29B2TQoOBnjQ1pImMXYA="),
        ..PolicyClaim::default()
    };
    let (off, on) = (
        verifier_at(NOW_MS),
        verifier_at(NOW_MS).with_version_2(Version2::DownloadsAndForms),
    );
    let credential = credential();
    assert_eq!(form.access_key().as_deref(), Some(ACCESS_KEY));
    on.verify_form(form, Some(&credential)).unwrap();
    assert_matches!(
        off.verify_form(form, Some(&credential)),
        Err(AuthError::SignatureV2)
    );
    assert_matches!(
        on.verify_form(form, None),
        Err(AuthError::UnknownAccessKey { .. })
    );
    let changed = PolicyClaim {
        policy: Some("e30="),
        ..form
    };
    assert_matches!(
        on.verify_form(changed, Some(&credential)),
        Err(AuthError::SignatureMismatch { .. })
    );
}
