//! Header names as AWS spells them over HTTP/1.
//!
//! Programs in C, such as htslib and HDF5, compare `ETag` and `Content-Length` by case. hyper writes
//! names in lower case, unless a response has a private extension with other spellings. Only
//! hyper's parser creates that extension, so it parses a template request here. Its option
//! `title_case_headers` would write `Etag`, and change the names of user metadata.

use std::future::pending;

use futures::FutureExt;
use http::{Extensions, HeaderName, Request, Response};
use http_body_util::Empty;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

/// The header lines of the template for most responses. Only the names matter. A name needs one
/// line for each time that it can occur in a response.
const USUAL_LINES: &str = "\
    Accept-Ranges: x\r\n\
    Connection: x\r\n\
    Content-Length: 0\r\n\
    Content-Range: x\r\n\
    Content-Type: x\r\n\
    Date: x\r\n\
    ETag: x\r\n\
    Last-Modified: x\r\n\
    Transfer-Encoding: chunked\r\n\
    Vary: x\r\n\
    Vary: x\r\n";

/// Rare names get a second template, because each line costs time in every response that uses the
/// template. Names in neither template stay in lower case.
const RARE_LINES: &str = "\
    Access-Control-Allow-Credentials: x\r\n\
    Access-Control-Allow-Headers: x\r\n\
    Access-Control-Allow-Methods: x\r\n\
    Access-Control-Allow-Origin: x\r\n\
    Access-Control-Expose-Headers: x\r\n\
    Access-Control-Max-Age: x\r\n\
    Allow: x\r\n\
    Cache-Control: x\r\n\
    Content-Disposition: x\r\n\
    Content-Encoding: x\r\n\
    Content-Language: x\r\n\
    Content-Security-Policy: x\r\n\
    Expires: x\r\n\
    Location: x\r\n\
    Retry-After: x\r\n\
    X-Content-Type-Options: x\r\n";

thread_local! {
    // Each thread has its own templates. Cloning one increments a reference count for each name,
    // and threads would contend for shared counts.
    static USUAL_TEMPLATE: Extensions = parse_template(USUAL_LINES);
    static FULL_TEMPLATE: Extensions = parse_template(&[USUAL_LINES, RARE_LINES].concat());
}

/// Makes hyper write the names of this response as AWS does.
pub(super) fn spell_as_aws<B>(response: &mut Response<B>) {
    let has_only_usual_names = response.headers().keys().all(is_usual);
    let template = if has_only_usual_names {
        &USUAL_TEMPLATE
    } else {
        &FULL_TEMPLATE
    };
    response
        .extensions_mut()
        .extend(template.with(Extensions::clone));
}

/// Whether the name is in [`USUAL_LINES`] or stays in lower case.
fn is_usual(name: &HeaderName) -> bool {
    match name.as_str() {
        "accept-ranges" | "connection" | "content-length" | "content-range" | "content-type"
        | "date" | "etag" | "last-modified" | "vary" => true,
        other => other.starts_with("x-amz-") || other.starts_with("x-holdfast-"),
    }
}

fn parse_template(lines: &str) -> Extensions {
    let head = format!("PUT / HTTP/1.1\r\n{lines}\r\n");
    let parsed = Mutex::new(Extensions::new());
    let service = service_fn(|request: Request<Incoming>| {
        *parsed.lock() = request.into_parts().0.extensions;
        pending::<Result<Response<Empty<Bytes>>, !>>()
    });
    let stream = TokioIo::new(tokio::io::join(head.as_bytes(), Vec::new()));
    // The whole head is in memory, so the first poll calls the service.
    let _unanswered = http1::Builder::new()
        .preserve_header_case(true)
        .header_read_timeout(None)
        .serve_connection(stream, service)
        .now_or_never();
    parsed.into_inner()
}
