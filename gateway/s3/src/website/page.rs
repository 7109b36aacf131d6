//! The default HTML error page, for sites without an error document.

use std::fmt::Write;

use http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};
use quick_xml::escape::escape;

use crate::error::S3Error;
use crate::response::{ResponseBody, bare, full, reason_phrase};

/// Returns the response for `error`. All text is escaped, because keys come from the URL.
pub fn error_page(error: &S3Error, method: &Method, request_id: &str) -> Response<ResponseBody> {
    let mut response = bare(error.status());
    if let Some(phrase) = reason_phrase(error) {
        response.extensions_mut().insert(phrase);
    }
    let headers = response.headers_mut();
    for (name, value) in error.headers() {
        headers.insert(name, value.clone());
    }
    if error.status() == StatusCode::NOT_MODIFIED {
        return response;
    }
    headers.insert(
        CONTENT_TYPE,
        HeaderValue::from_static("text/html; charset=utf-8"),
    );
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    insert_error_headers(headers, error);
    if method != Method::HEAD {
        *response.body_mut() = full(html(error, request_id));
    }
    response
}

/// Adds AWS's headers that name the error, which a custom document or a HEAD response would
/// otherwise not show.
pub(super) fn insert_error_headers(headers: &mut HeaderMap, error: &S3Error) {
    headers.insert(
        "x-amz-error-code",
        HeaderValue::from_static(error.code().as_str()),
    );
    headers.insert(
        "x-amz-error-message",
        HeaderValue::from_static(error.code().message()),
    );
}

fn html(error: &S3Error, request_id: &str) -> String {
    let title = error.status();
    let mut page = format!(
        "<!DOCTYPE html>\n<html>\n<head><title>{title}</title></head>\n<body>\n<h1>{title}</h1>\n<ul>\n"
    );
    let items = [("Code", error.code().as_str()), ("Message", error.text())];
    for (name, text) in items
        .into_iter()
        .chain(error.extras())
        .chain([("RequestId", request_id)])
    {
        let _infallible = writeln!(page, "<li>{name}: {}</li>", escape(text));
    }
    page + "</ul>\n</body>\n</html>\n"
}
