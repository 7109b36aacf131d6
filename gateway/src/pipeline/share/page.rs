//! The frame of the pages that a link's recipient sees. Each is one document that loads nothing.

use holdfast_model::share::ShareLink;
use holdfast_model::timestamp::Timestamp;
use holdfast_s3::error::S3Error;
use holdfast_s3::response::{ResponseBody, full};
use http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderValue, Response};
use quick_xml::escape::escape;

const STYLE: &str = include_str!("page.css");

/// Returns a page. `title` is text, and `content` is HTML.
pub(super) fn html(title: &str, content: &str, script: Option<&str>) -> Response<ResponseBody> {
    let (title, nonce) = (escape(title), hex::encode(rand::random::<[u8; 16]>()));
    let script =
        script.map(|it| format!("<script type=\"module\" nonce=\"{nonce}\">{it}</script>"));
    let mut response = Response::new(full(format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{title}</title><link rel=\"icon\" href=\"data:,\"><style nonce=\"{nonce}\">{STYLE}</style>\n\
         <main><h1><bdi>{title}</bdi></h1>{content}</main>{}</html>\n",
        script.unwrap_or_default()
    )));
    let policy = format!(
        "default-src 'none'; script-src 'nonce-{nonce}'; style-src 'nonce-{nonce}'; img-src data:; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    let policy = HeaderValue::try_from(policy).expect("the policy is ASCII");
    let headers = response.headers_mut();
    headers.insert(CONTENT_SECURITY_POLICY, policy);
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/html; charset=utf-8"),
    );
    response
}

pub(super) fn error(error: &S3Error, request_id: &str) -> Response<ResponseBody> {
    let message = escape(error.text());
    let content = format!("<p>{message}</p><p><small>Request {request_id}</small></p>");
    let mut response = html("That did not work", &content, None);
    *response.status_mut() = error.status();
    response.headers_mut().extend(error.headers().cloned());
    response
}

pub(super) fn expiry(link: &ShareLink) -> String {
    let time = Timestamp::from_ms(link.expires_ms).iso8601();
    let time = time.replace('T', " at ");
    format!("<p><small>This link expires on {time:.19} UTC.</small></p>")
}

/// Formats a size as the console does.
pub(super) fn size(bytes: u64) -> String {
    let power = bytes.max(1).ilog2() / 10;
    let value = bytes as f64 / (1_u64 << (10 * power)) as f64;
    let unit = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power as usize];
    let digits = usize::from(power > 0 && value < 100.0);
    format!("{value:.digits$} {unit}")
}
