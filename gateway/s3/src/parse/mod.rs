//! Parses a routed request (its headers, query and any XML document) into an operation.
//!
//! Every error that can be detected without the stored data is reported here, with AWS's message.

mod acl;
mod bucket;
mod claims;
mod conditions;
mod configuration;
mod encryption;
mod group;
mod history;
mod list;
mod multipart;
mod object;
mod object_attributes;
mod object_lock;
mod pin;
mod rename;
mod restore;
mod snapshot;
mod tags;
mod usage;

use super::address::Target;
use super::error::S3Error;
use super::head::Headers;
use super::header;
use super::name::{BucketName, ObjectKey, VersionId};
use super::op::{self, Operation, OperationKind, PostObjectInput, PutObjectInput};
use super::query::Query;
use super::route::Route;
use super::xml::request::{MAX_CONFIGURATION_LEN, MAX_LIST_LEN};
use crate::operations;

pub use acl::grantees;
pub use claims::{body_claims, document_claims};
pub use conditions::{Comparison, etag_condition};
pub use object_lock::has_digest;

/// How an operation uses the request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyUse {
    /// The body is ignored.
    None,
    /// The body is the content of an object or a part, and is streamed.
    Object,
    /// The body is a document, which is read completely.
    Document {
        /// Maximum length in bytes.
        max_len: usize,
    },
}

impl BodyUse {
    /// A configuration document.
    pub const CONFIGURATION: Self = Self::Document {
        max_len: MAX_CONFIGURATION_LEN,
    };
    /// A document of up to a thousand rules, with 1 KiB for each.
    pub const RULES: Self = Self::Document { max_len: 1 << 20 };
    /// A document that lists keys or parts.
    pub const LIST: Self = Self::Document {
        max_len: MAX_LIST_LEN,
    };
}

/// An operation's input that can be parsed from a request. The input type determines how the
/// operation is parsed.
pub(super) trait FromRequest: Sized {
    /// How the request body is used.
    const BODY: BodyUse = BodyUse::None;
    /// Whether the request may name a version. Other operations reject a version id, which they
    /// would otherwise silently ignore. For example, a PUT can't write a given version.
    const TAKES_A_VERSION: bool = false;

    /// Parses the request.
    fn from_request(request: &Request<'_>) -> Result<Self, S3Error>;
}

/// A routed request that is being parsed.
pub(super) struct Request<'r> {
    target: &'r Target,
    query: &'r Query,
    pub(super) headers: &'r Headers,
    /// The body, if [`FromRequest::BODY`] declares it a document.
    pub(super) document: &'r [u8],
}

macro_rules! parse {
    (
        store { $(
            $(#[$doc:meta])*
            $run:ident $name:ident($input:ident $(, $body:ident)?) $(-> $output:ident)? {
                $($more:tt)*
            }
        )* }
        dispatch { $(
            $(#[$other_doc:meta])*
            $other:ident($other_input:ident) { $($other_more:tt)* }
        )* }
    ) => {
        /// Returns how an operation uses the request body.
        pub const fn body_use(kind: OperationKind) -> BodyUse {
            match kind {
                $(OperationKind::$name => <op::$input as FromRequest>::BODY,)*
                $(OperationKind::$other => <op::$other_input as FromRequest>::BODY,)*
            }
        }

        const fn takes_a_version(kind: OperationKind) -> bool {
            match kind {
                $(OperationKind::$name => <op::$input as FromRequest>::TAKES_A_VERSION,)*
                $(OperationKind::$other => <op::$other_input as FromRequest>::TAKES_A_VERSION,)*
            }
        }

        fn parse(kind: OperationKind, request: &Request<'_>) -> Result<Operation, S3Error> {
            Ok(match kind {
                $(OperationKind::$name => Operation::$name(FromRequest::from_request(request)?),)*
                $(OperationKind::$other => Operation::$other(FromRequest::from_request(request)?),)*
            })
        }
    };
}

operations!(parse);

/// Parses a routed request. `document` is the body if [`body_use`] declares it a document, and is
/// otherwise empty.
///
/// # Errors
/// AWS's error for the first problem in the request.
pub fn operation(route: &Route, headers: &Headers, document: &[u8]) -> Result<Operation, S3Error> {
    let request = Request {
        target: &route.target,
        query: &route.query,
        headers,
        document,
    };
    let r = &request;
    if !takes_a_version(route.kind) && r.query.has("versionId") {
        let message = "This operation does not accept a version-id.";
        let version = r.query.get("versionId")?.unwrap_or_default();
        return Err(S3Error::invalid_argument(message, "versionId", version));
    }
    check_headers(route.kind, headers)?;
    parse(route.kind, r)
}

/// Forms are parsed in `post`, so a request that gets here has no form.
impl FromRequest for PostObjectInput {
    fn from_request(_: &Request<'_>) -> Result<Self, S3Error> {
        Err(
            S3Error::not_implemented("The requested operation is not implemented")
                .with("Operation", OperationKind::PostObject.name()),
        )
    }
}

/// Rejects headers that only other operations support, because this operation would silently ignore
/// them.
fn check_headers(kind: OperationKind, headers: &Headers) -> Result<(), S3Error> {
    let makes_an_object = matches!(
        kind,
        OperationKind::PutObject | OperationKind::CopyObject | OperationKind::CreateMultipartUpload
    );
    if !makes_an_object {
        encryption::refuse_on_reads(kind, headers)?;
    }
    acl::refuse_unused_headers(kind, headers)?;
    if kind != OperationKind::RenameObject {
        rename::refuse_headers(headers)?;
    }
    for (name, has_a_use) in [
        (
            header::COPY_SOURCE_RANGE,
            kind == OperationKind::UploadPartCopy,
        ),
        (header::TAGGING, makes_an_object),
        (header::WEBSITE_REDIRECT_LOCATION, makes_an_object),
        (header::OBJECT_LOCK_MODE, makes_an_object),
        (header::OBJECT_LOCK_RETAIN_UNTIL_DATE, makes_an_object),
        (header::OBJECT_LOCK_LEGAL_HOLD, makes_an_object),
    ] {
        let value = headers.get(&name)?.unwrap_or_default();
        if !has_a_use && !value.is_empty() {
            return Err(S3Error::header_not_implemented(name.as_str(), value));
        }
    }
    let name = header::BUCKET_OBJECT_LOCK_ENABLED;
    let value = headers.get(&name)?.unwrap_or_default();
    if kind != OperationKind::CreateBucket && value.eq_ignore_ascii_case("true") {
        return Err(S3Error::header_not_implemented(name.as_str(), value));
    }
    Ok(())
}

/// Builds the PutObject input of a form upload, whose fields count as headers.
///
/// # Errors
/// AWS's error for the first invalid field.
pub fn post_object(
    bucket: BucketName,
    key: ObjectKey,
    fields: &Headers,
) -> Result<PutObjectInput, S3Error> {
    object::of_form(bucket, key, fields)
}

/// Parses an object's attributes and lock from another S3 service's response to a GET or HEAD.
pub fn described_object(
    headers: &Headers,
) -> Result<(op::ObjectAttributes, op::ObjectLock), S3Error> {
    Ok((
        object::unchecked_attributes(headers)?,
        object_lock::from_headers(headers)?,
    ))
}

impl Request<'_> {
    pub(super) fn bucket(&self) -> Result<BucketName, S3Error> {
        self.target.bucket().cloned().ok_or_else(no_such_resource)
    }

    fn key(&self) -> Result<ObjectKey, S3Error> {
        self.target.key().cloned().ok_or_else(no_such_resource)
    }

    fn version_id(&self) -> Result<Option<VersionId>, S3Error> {
        self.query
            .get("versionId")?
            .map(VersionId::parse)
            .transpose()
    }

    /// Returns a query parameter, treating an empty value as absent.
    fn parameter(&self, name: &str) -> Result<Option<&str>, S3Error> {
        Ok(self.query.get(name)?.filter(|value| !value.is_empty()))
    }

    /// Parses a count of entries, capped at `max`. An absent or empty value means `max`.
    fn count(&self, name: &str, max: u32) -> Result<u32, S3Error> {
        let Some(text) = self.parameter(name)? else {
            return Ok(max);
        };
        count(name, text).map(|count| count.min(max))
    }
}

/// Parses a count from 0 to 2,147,483,647.
fn count(name: &str, text: &str) -> Result<u32, S3Error> {
    let digits = text.bytes().all(|b| b.is_ascii_digit());
    let value = if digits {
        text.parse::<u32>().ok()
    } else {
        None
    };
    value
        .filter(|count| *count <= i32::MAX as u32)
        .ok_or_else(|| {
            let message = match text.strip_prefix('-') {
                Some(rest) if rest.bytes().all(|b| b.is_ascii_digit()) => {
                    format!("Argument {name} must be an integer between 0 and 2147483647")
                }
                _ => format!("Provided {name} not an integer or within integer range"),
            };
            S3Error::invalid_argument(message, name, text)
        })
}

/// An internal error, because the routing table never selects an operation without the bucket or
/// key that it needs.
fn no_such_resource() -> S3Error {
    S3Error::new(super::error::ErrorCode::InternalError)
}

#[cfg(test)]
mod compatibility;
#[cfg(test)]
mod tests;
