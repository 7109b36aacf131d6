//! MinIO's extensions of S3. Listings with metadata are supported. The other extensions look like
//! ordinary requests, so they are rejected explicitly. Ignoring them would report success for a
//! different operation than the client requested.

use std::collections::BTreeMap;

use http::HeaderMap;

use crate::encode::fits_xml;
use crate::error::S3Error;
use crate::op::OperationKind::{DeleteObject, GetObject, ListBuckets, ListObjects, PutObject};
use crate::route::Route;
use crate::sigv4::encode_query_component;
use crate::xml::XmlWriter;

/// Rejects unsupported extensions. Call this before authentication, because `mc watch` signs its
/// repeated parameters in an order that S3 does not accept.
///
/// # Errors
/// `NotImplemented`.
pub fn refuse_extensions(route: &Route, headers: &HeaderMap) -> Result<(), S3Error> {
    let is_set = |name: &str| headers.get(name).is_some_and(|it| it == "true");
    let (name, advice) = match route.kind {
        PutObject if is_set("x-amz-meta-snowball-auto-extract") => {
            ("Snowball extraction", "Upload each file separately.")
        }
        DeleteObject if is_set("x-minio-force-delete") => (
            "forced delete",
            "Use `mc rm --recursive --versions --force`.",
        ),
        ListBuckets | ListObjects if route.query.has("events") => (
            "ListenBucketNotification (`mc watch`)",
            "Send the bucket's notifications to a webhook.",
        ),
        ListObjects if route.query.has("replication-metrics") => {
            ("replication metrics", "Use `holdfast admin link list`.")
        }
        GetObject if route.query.has("lambdaArn") => {
            ("Object Lambda", "Transform the object in the client.")
        }
        _ if is_set("x-minio-extract") => ("ZIP extraction", "Download the whole archive."),
        _ => return Ok(()),
    };
    Err(unsupported(name, advice))
}

/// Returns the error for the unsupported extension `name`.
pub fn unsupported(name: &str, advice: &str) -> S3Error {
    S3Error::not_implemented(format!(
        "This is Holdfast, which does not support MinIO's {name}. {advice}"
    ))
}

/// The fields that `metadata=true` adds to an entry of a listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListedMetadata {
    /// Stored headers, such as `content-type`.
    pub headers: BTreeMap<String, String>,
    /// User metadata, by lower-case name without `x-amz-meta-`.
    pub user: BTreeMap<String, String>,
    /// The object's tags.
    pub tags: BTreeMap<String, String>,
}

impl ListedMetadata {
    pub(crate) fn write(&self, xml: &mut XmlWriter) {
        let headers = self
            .headers
            .iter()
            .map(|(name, value)| (name.clone(), value));
        let user = self
            .user
            .iter()
            .map(|(name, value)| (user_header(name), value));
        xml.element("UserMetadata", |xml| {
            for (name, value) in headers.chain(user) {
                // A header name may contain characters that are invalid in an XML element name.
                let is_element = name
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
                if is_element && fits_xml(value) {
                    xml.leaf(&name, value);
                }
            }
        });
        if !self.tags.is_empty() {
            let pairs = self.tags.iter().map(|(name, value)| {
                [name, value]
                    .map(|it| encode_query_component(it.as_bytes()))
                    .join("=")
            });
            xml.leaf("UserTags", &pairs.collect::<Vec<_>>().join("&"));
        }
    }
}

/// Returns the header name in Go's capitalization, such as `X-Amz-Meta-Mc-Attrs`, which MinIO's
/// clients look up.
fn user_header(name: &str) -> String {
    let mut header = "X-Amz-Meta-".to_owned();
    for letter in name.chars() {
        let is_initial = header.ends_with('-');
        header.push(if is_initial {
            letter.to_ascii_uppercase()
        } else {
            letter
        });
    }
    header
}
