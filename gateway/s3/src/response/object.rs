//! The responses of GetObject and HeadObject: an object's headers and content.

use std::ops::Range;

use futures::TryStreamExt;
use http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE,
    CONTENT_LENGTH, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, EXPIRES,
    LAST_MODIFIED, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};

use super::headers::{HeadersExt, metadata_value};
use super::{ResponseBody, bare};
use crate::header;
use crate::op::{
    ChecksumMode, ContentHeaders, GetObjectInput, GetObjectOutput, HeadObjectOutput, ObjectHead,
    ResponseOverrides, Select,
};

/// The response of GetObject.
pub fn get_object(input: &GetObjectInput, output: GetObjectOutput) -> Response<ResponseBody> {
    let mut response = head(input, &output.head, output.range.as_ref());
    *response.body_mut() = StreamBody::new(output.body.map_ok(Frame::data)).boxed_unsync();
    response
}

/// The response of HeadObject, which is that of GetObject without the body.
pub fn head_object(input: &GetObjectInput, output: &HeadObjectOutput) -> Response<ResponseBody> {
    head(input, &output.head, output.range.as_ref())
}

fn head(
    input: &GetObjectInput,
    object: &ObjectHead,
    range: Option<&Range<u64>>,
) -> Response<ResponseBody> {
    let mut response = bare(StatusCode::OK);
    let headers = response.headers_mut();
    // A typical response has a dozen headers, including those that the pipeline and the server add.
    headers.reserve(12);
    headers.insert(ACCEPT_RANGES, HeaderValue::from_static("bytes"));
    headers.put(ETAG, &object.etag.quoted());
    headers.put(LAST_MODIFIED, &object.last_modified.http_date());
    headers.put_version(object.version_id.as_ref());
    content(headers, &object.attributes.content, &input.overrides);
    metadata(headers, object);
    if !object.storage_class.is_standard() {
        headers.put(header::STORAGE_CLASS, object.storage_class.as_str());
    }
    if let Some(restore) = &object.restore {
        headers.put(header::RESTORE, restore);
    }
    let tags = object.attributes.tags.len();
    if tags > 0 {
        headers.put(header::TAGGING_COUNT, &tags.to_string());
    }
    headers.put_encryption(object.encryption.as_ref());
    headers.put_expiration(object.expiration.as_ref());
    if let Some(replication) = object.replication {
        headers.put(header::REPLICATION_STATUS, replication.as_str());
    }
    if !object.durable_in.is_empty() {
        headers.put(header::DURABLE_IN, &object.durable_in.join(","));
    }
    headers.put_if(header::SERVED_FROM, object.served_from.as_deref());
    if let Some(retention) = object.lock.retention {
        headers.put(header::OBJECT_LOCK_MODE, retention.mode.as_str());
        let until = retention.until.iso8601_exact();
        headers.put(header::OBJECT_LOCK_RETAIN_UNTIL_DATE, &until);
    }
    if let Some(hold) = object.lock.legal_hold {
        headers.put(header::OBJECT_LOCK_LEGAL_HOLD, hold.as_str());
    }
    if let Some(parts) = object.parts_count {
        headers.put(header::MP_PARTS_COUNT, &parts.to_string());
    }
    let len = range.map_or(object.object_len, |range| range.end - range.start);
    // No stored checksum covers a partial range, but a part may have its own.
    let is_part = matches!(input.select, Select::Part(_));
    if input.checksum_mode == ChecksumMode::Enabled && (len == object.object_len || is_part) {
        headers.put_object_checksum(object.checksum.as_ref());
    }
    if input.customer_key.is_some() {
        // A cache must not serve these bytes to a client that has the URL but not the key.
        headers.append(VARY, header::CUSTOMER_KEY.into());
    }
    headers.insert(CONTENT_LENGTH, HeaderValue::from(len));
    // Content-Range can't describe an empty part, so that is a 200.
    if let Some(range) = range.filter(|range| !range.is_empty()) {
        let last = range.end - 1;
        headers.put(
            CONTENT_RANGE,
            &format!("bytes {}-{last}/{}", range.start, object.object_len),
        );
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    response
}

fn content(headers: &mut HeaderMap, stored: &ContentHeaders, overrides: &ResponseOverrides) {
    let mut put = |name: HeaderName, chosen: &Option<String>, stored: &Option<String>| {
        headers.put_if(name, chosen.as_deref().or(stored.as_deref()));
    };
    let default_type = Some(ContentHeaders::DEFAULT_CONTENT_TYPE.to_owned());
    let content_type = stored.content_type.clone().or(default_type);
    put(CONTENT_TYPE, &overrides.content_type, &content_type);
    put(
        CACHE_CONTROL,
        &overrides.cache_control,
        &stored.cache_control,
    );
    put(
        CONTENT_DISPOSITION,
        &overrides.content_disposition,
        &stored.content_disposition,
    );
    put(
        CONTENT_ENCODING,
        &overrides.content_encoding,
        &stored.content_encoding,
    );
    put(
        CONTENT_LANGUAGE,
        &overrides.content_language,
        &stored.content_language,
    );
    put(EXPIRES, &overrides.expires, &stored.expires);
    if overrides.forbids_scripts {
        // Forbid scripts and forms individually. The `sandbox` directive would do that too, but
        // browsers may then refuse to show a PDF.
        headers.put(
            CONTENT_SECURITY_POLICY,
            "script-src 'none'; form-action 'none'",
        );
    }
    let redirect = stored.website_redirect_location.as_deref();
    headers.put_if(header::WEBSITE_REDIRECT_LOCATION, redirect);
}

/// Adds the user metadata. Entries that can't be written as headers are counted in
/// `x-amz-missing-meta`, as at AWS.
fn metadata(headers: &mut HeaderMap, object: &ObjectHead) {
    let mut missing = 0_u32;
    for (name, value) in object.attributes.metadata.iter() {
        let name = format!("{}{name}", header::USER_METADATA_PREFIX);
        match (
            HeaderName::from_bytes(name.as_bytes()),
            metadata_value(value),
        ) {
            (Ok(name), Some(value)) => drop(headers.insert(name, value)),
            _ => missing += 1,
        }
    }
    if missing > 0 {
        headers.put(header::MISSING_META, &missing.to_string());
    }
}
