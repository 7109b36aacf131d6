//! Fuzzes Signature Version 2. An accepted mutation must have the same meaning as the signed
//! request.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use holdfast_identity::{Account, Identity};
use holdfast_s3::address::Addressing;
use holdfast_s3::op::OperationKind;
use holdfast_s3::route::Route;
use holdfast_s3::sigv4::{Credential, SecretKey, Version2, encode_query_component};
use sha1::Sha1;

use super::fuzz;
use super::signing::{head, verifier};

const SECRET: &str = "fuzz-secret";
const DATE: &str = "Fri, 20 Nov 2026 08:00:00 GMT";
const TARGET: &str = "/bucket/key?partNumber=1&uploadId=u";
const WORDS: [&str; 10] = [
    "&",
    "%26",
    "%0A",
    "=",
    "&acl",
    "&retention",
    "&versionId=1",
    "&x-amz-copy-source=b/k",
    "x-amz-date:",
    "Expires=",
];

fn signature(date_line: &str) -> String {
    let mut mac = Hmac::<Sha1>::new_from_slice(SECRET.as_bytes()).unwrap();
    mac.update(format!("PUT\n\n\n{date_line}\n{TARGET}").as_bytes());
    STANDARD.encode(mac.finalize().into_bytes())
}

#[test]
fn version_2_signatures() {
    let in_url = encode_query_component(signature("4102444800").as_bytes());
    let seeds = [
        format!(
            "PUT {TARGET}\nhost:h\ndate:{DATE}\nauthorization:AWS K:{}\n",
            signature(DATE)
        ),
        format!("PUT {TARGET}&AWSAccessKeyId=K&Expires=4102444800&Signature={in_url}\nhost:h\n"),
    ]
    .map(String::into_bytes);
    let credential = Credential {
        secret: SecretKey::new(SECRET),
        identity: Arc::new(Identity::root(Account::first(), "K")),
    };
    let (verifier, addressing) = (
        verifier().with_version_2(Version2::Accepted),
        Addressing::default(),
    );
    let signed = Route::of(&head(&seeds[0]).unwrap(), &addressing).unwrap();
    fuzz("version 2 signatures", &seeds, &WORDS, |input| {
        let Some(head) = head(input) else {
            return false;
        };
        let accepted = verifier
            .verify(&head, &[], &addressing, Some(&credential))
            .is_ok();
        if accepted && let Ok(route) = Route::of(&head, &addressing) {
            assert_eq!(
                (route.kind, &route.target),
                (OperationKind::UploadPart, &signed.target)
            );
            assert_eq!(route.query.get("uploadId").unwrap(), Some("u"));
        }
        accepted
    });
}
