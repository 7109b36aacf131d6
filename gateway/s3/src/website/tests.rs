//! Tests of paths, redirects and error pages on an in-memory bucket.

use futures::FutureExt;
use http::header::{HOST, IF_NONE_MATCH, LOCATION};
use http::{HeaderValue, Method, Request};
use http_body_util::BodyExt;

use super::*;
use crate::response::full;
use crate::xml::website::website_configuration;

/// Each object contains its key. Keys below `private/` are refused; those below `down/` fail.
struct Bucket<'r>(&'r Parts);

const KEYS: [&str; 6] = [
    "index.html",
    "404.html",
    "a b/index.html",
    "docs/index.html",
    "/example.net/index.html",
    "moved",
];

impl Objects for Bucket<'_> {
    async fn read(&self, key: ObjectKey, read: Read) -> Outcome {
        match key.as_str() {
            name if name.starts_with("private/") => {
                return Err(S3Error::new(ErrorCode::AccessDenied));
            }
            name if name.starts_with("down/") => {
                return Err(S3Error::new(ErrorCode::ServiceUnavailable));
            }
            name if !KEYS.contains(&name) => return Err(S3Error::no_such_key(&key)),
            _ => {}
        }
        if read == Read::AsRequested && self.0.headers.contains_key(IF_NONE_MATCH) {
            return Err(S3Error::new(ErrorCode::NotModified));
        }
        let mut response = Response::new(full(key.as_str().to_owned()));
        if key.as_str() == "moved" {
            let location = HeaderValue::from_static("/docs/");
            response
                .headers_mut()
                .insert(header::WEBSITE_REDIRECT_LOCATION, location);
        }
        Ok(response)
    }

    fn report(&self, _: &S3Error) {}
}

const INDEX: &str = "<IndexDocument><Suffix>index.html</Suffix></IndexDocument>";

/// Requests a path. Returns the status, and the `Location` or else the body.
fn visit_with(configuration: &str, path: &str, headers: &[(&str, &str)]) -> (u16, String) {
    let document = format!("<WebsiteConfiguration>{configuration}</WebsiteConfiguration>");
    let configuration = website_configuration(document.as_bytes()).unwrap();
    let mut request = Request::get(path).header(HOST, "site.example:9000");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let (head, ()) = request.body(()).unwrap().into_parts();
    let outcome = serve(&configuration, &head, &Bucket(&head))
        .now_or_never()
        .unwrap();
    let (parts, body) = outcome
        .unwrap_or_else(|error| error_page(&error, &Method::GET, "id"))
        .into_parts();
    let body = body.collect().now_or_never().unwrap().unwrap().to_bytes();
    let shown = parts
        .headers
        .get(LOCATION)
        .map_or(&body[..], HeaderValue::as_bytes);
    (
        parts.status.as_u16(),
        String::from_utf8(shown.to_vec()).unwrap(),
    )
}

fn expect(configuration: &str, cases: &[(&str, u16, &str)]) {
    for &(path, status, shown) in cases {
        assert_eq!(
            visit_with(configuration, path, &[]),
            (status, shown.to_owned()),
            "{path}"
        );
    }
}

#[test]
fn paths_lead_to_documents_and_folders() {
    let configuration = format!("{INDEX}<ErrorDocument><Key>404.html</Key></ErrorDocument>");
    expect(
        &configuration,
        &[
            ("/", 200, "index.html"),
            ("/?acl", 200, "index.html"),
            ("/a%20b/", 200, "a b/index.html"),
            ("/a%20b?x=1", 302, "/a%20b/?x=1"),
            ("//example.net", 302, "/%2Fexample.net/"),
            ("/moved", 301, "/docs/"),
            ("/none", 404, "404.html"),
            ("/none/", 404, "404.html"),
            ("/private/a", 403, "404.html"),
        ],
    );
    // An outage must not be reported as a missing page.
    assert_eq!(visit_with(&configuration, "/down", &[]).0, 503);
}

#[test]
fn a_stored_redirect_wins_over_conditions() {
    let cached = [("if-none-match", "*")];
    assert_eq!(visit_with(INDEX, "/", &cached), (304, String::new()));
    assert_eq!(
        visit_with(INDEX, "/moved", &cached),
        (301, "/docs/".to_owned())
    );
}

#[test]
fn the_first_matching_rule_redirects() {
    let rule = |condition: &str, redirect: &str| {
        format!(
            "<RoutingRule><Condition>{condition}</Condition><Redirect>{redirect}</Redirect></RoutingRule>"
        )
    };
    let prefix = |prefix: &str| format!("<KeyPrefixEquals>{prefix}</KeyPrefixEquals>");
    let rules = [
        rule(
            &prefix("old/one"),
            "<ReplaceKeyWith>ö ne</ReplaceKeyWith><HttpRedirectCode>307</HttpRedirectCode>",
        ),
        rule(
            &prefix("old/"),
            "<ReplaceKeyPrefixWith></ReplaceKeyPrefixWith>",
        ),
        rule(&prefix("safe/"), "<Protocol>https</Protocol>"),
        rule(
            "<HttpErrorCodeReturnedEquals>404</HttpErrorCodeReturnedEquals>",
            "<HostName>app.example</HostName><ReplaceKeyPrefixWith>#!/</ReplaceKeyPrefixWith>",
        ),
    ];
    let configuration = format!("{INDEX}<RoutingRules>{}</RoutingRules>", rules.concat());
    expect(
        &configuration,
        &[
            ("/old/one?x=1", 307, "/%C3%B6%20ne"),
            ("/old/a%3Fb?x=1", 301, "/a%3Fb?x=1"),
            ("/old//example.net", 301, "/%2Fexample.net"),
            ("/old/%5Cexample.net%0D%0A", 301, "/%5Cexample.net%0D%0A"),
            ("/safe/a", 301, "https://site.example/safe/a"),
            ("/none", 301, "http://app.example/#!/none"),
            ("/docs/", 200, "docs/index.html"),
        ],
    );
    assert_eq!(visit_with(&configuration, "/private/a", &[]).0, 403);
}

#[test]
fn all_requests_can_go_to_another_host() {
    let all = "<RedirectAllRequestsTo><HostName>b.example</HostName><Protocol>https</Protocol></RedirectAllRequestsTo>";
    expect(
        all,
        &[
            ("/", 301, "https://b.example/"),
            ("/a%20b?x=1", 301, "https://b.example/a%20b?x=1"),
        ],
    );
}

#[test]
fn the_default_error_page_escapes_the_key() {
    let configuration = format!("{INDEX}<ErrorDocument><Key>absent</Key></ErrorDocument>");
    let (status, page) = visit_with(&configuration, "/%3Cb%3E", &[]);
    assert_eq!(status, 404);
    assert!(page.contains("<li>Key: &lt;b&gt;</li>"), "{page}");
    assert!(page.contains("<li>ErrorDocument: NoSuchKey</li>"), "{page}");
}
