//! The encoding and the headers of admin responses.

use axum::body::Body;
use bytes::Bytes;
use holdfast_net::server::RequestId;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};
use http_body_util::Full;
use serde::Serialize;

pub(crate) fn with_common_headers(
    mut response: Response<Body>,
    request_id: RequestId,
) -> Response<Body> {
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if let Ok(id) = HeaderValue::from_str(&request_id.to_string()) {
        headers.insert("x-holdfast-request-id", id);
    }
    response
}

/// A response whose body is fully in memory.
pub(crate) type FullResponse = Response<Full<Bytes>>;

pub(crate) fn json(status: StatusCode, view: &impl Serialize) -> FullResponse {
    let mut text =
        serde_json::to_vec(view).expect("views are maps with text keys and plain values");
    text.push(b'\n');
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
