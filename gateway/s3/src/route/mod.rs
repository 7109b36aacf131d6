//! Determines a request's operation from an allow-list. There is no fallback operation.
//!
//! The sub-resource names in the query (an entry's `words`) must be exactly those of one table
//! entry. For example, `DELETE /b?acl` is not treated as DeleteBucket with an extra parameter. It
//! would be DeleteBucketAcl, which S3 does not have, so it gets 501. An unknown parameter also gets
//! 501 if it could select a future AWS operation. That is any unknown parameter of a write, and an
//! unknown parameter of a read that has no value. `names.rs` lists the exceptions.
//!
//! Routing uses only the method, the path, the query and the presence of `x-amz-copy-source`. It
//! must be cheap, because it runs before the signature is verified.

mod names;
mod past;
mod table;

use http::HeaderValue;
use http::Method;
use http::header::ALLOW;
use http::request::Parts;

use super::address::{Addressing, Target};
use super::error::{ErrorCode, S3Error};
use super::header;
use super::op::OperationKind;
use super::query::Query;

pub use table::{Entry, Level, OPERATIONS, OTHER_ENDPOINTS, SUBRESOURCES, Verb};

/// A request's operation and target, determined before its headers and body are parsed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The operation.
    pub kind: OperationKind,
    /// The addressed resource.
    pub target: Target,
    /// The query.
    pub query: Query,
}

impl Route {
    /// Determines the operation of a request.
    ///
    /// # Errors
    /// `NotImplemented` for an unsupported operation, `MethodNotAllowed` for a method that S3 does
    /// not have on this resource, or the error for an invalid path.
    pub fn of(head: &Parts, addressing: &Addressing) -> Result<Self, S3Error> {
        let target = Target::of(head, addressing)?;
        let query = Query::parse(head.uri.query().unwrap_or_default())?;
        let level = level(&target);
        let verb = verb(&head.method).ok_or_else(|| method_not_allowed(&head.method, level))?;
        let is_copy = has_copy_source(head, &query);
        let kind = find(verb, level, &query, is_copy, &head.method)?;
        if let Some(name) = names::unsupported_parameter(head, verb, level, &query) {
            return Err(not_implemented(name));
        }
        // SDKs name the intended operation in `x-id`, which must agree with the route.
        if let Some(requested) = query
            .get("x-id")?
            .filter(|requested| *requested != kind.name())
        {
            return Err(not_implemented(requested));
        }
        if kind == OperationKind::ListObjectsV2 && query.get("list-type")? != Some("2") {
            let value = query.get("list-type")?.unwrap_or_default();
            return Err(S3Error::invalid_argument(
                "Invalid List Type",
                "list-type",
                value,
            ));
        }
        Ok(Self {
            kind,
            target,
            query,
        })
    }
}

/// Returns whether the operation creates, deletes or lists a bucket and is selected by its HTTP
/// method alone. Such a request is ambiguous: `PUT /a` is CreateBucket in path style, but PutObject
/// if the host name contains a bucket. ListObjectsV2 is excluded, because its query identifies it.
pub const fn is_bare_bucket(kind: OperationKind) -> bool {
    matches!(
        kind,
        OperationKind::CreateBucket | OperationKind::DeleteBucket | OperationKind::ListObjects
    )
}

const fn level(target: &Target) -> Level {
    match target {
        Target::Service => Level::Service,
        Target::Bucket(_) => Level::Bucket,
        Target::Object(..) => Level::Object,
    }
}

fn verb(method: &Method) -> Option<Verb> {
    match *method {
        Method::GET => Some(Verb::Get),
        Method::HEAD => Some(Verb::Head),
        Method::PUT => Some(Verb::Put),
        Method::POST => Some(Verb::Post),
        Method::DELETE => Some(Verb::Delete),
        _ => None,
    }
}

/// Returns whether the request has a copy source, in a header or hoisted into the query by a
/// presigner.
fn has_copy_source(head: &Parts, query: &Query) -> bool {
    head.headers.contains_key(header::COPY_SOURCE)
        || query
            .iter()
            .any(|(name, _)| name.eq_ignore_ascii_case("x-amz-copy-source"))
}

fn find(
    verb: Verb,
    level: Level,
    query: &Query,
    is_copy: bool,
    method: &Method,
) -> Result<OperationKind, S3Error> {
    let subresources: Vec<&str> = query
        .iter()
        .map(|(name, _)| name)
        .filter(|name| is_subresource(name))
        .collect();
    let is_selected = |entry: &&Entry| {
        entry.verb == verb
            && entry.level == level
            // A copy source matters only for a PUT of an object, and is ignored elsewhere.
            && (entry.copies == is_copy || verb != Verb::Put || level != Level::Object)
            && entry.words.iter().all(|word| query.has(word))
            && subresources.iter().all(|word| entry.words.contains(word) || entry.optional.contains(word))
    };
    if let Some(entry) = OPERATIONS.iter().find(is_selected) {
        return entry.built.ok_or_else(|| not_implemented(entry.name));
    }
    let exists = OPERATIONS
        .iter()
        .any(|entry| entry.verb == verb && entry.level == level);
    if subresources.is_empty() && !exists {
        return Err(method_not_allowed(method, level));
    }
    let requested = if subresources.is_empty() {
        method.as_str().to_owned()
    } else {
        subresources.join("&")
    };
    Err(not_implemented(&requested))
}

/// Returns whether `name` is a sub-resource, ignoring case. `?ACL` then matches no entry and gets
/// 501, whereas ignoring it would run an unintended operation.
fn is_subresource(name: &str) -> bool {
    SUBRESOURCES
        .iter()
        .any(|word| word.eq_ignore_ascii_case(name))
}

fn not_implemented(what: &str) -> S3Error {
    S3Error::not_implemented("The requested operation is not implemented")
        .with("Operation", what.to_owned())
}

fn method_not_allowed(method: &Method, level: Level) -> S3Error {
    let (resource, allowed) = match level {
        Level::Service => ("SERVICE", "GET"),
        Level::Bucket => ("BUCKET", "GET, HEAD, PUT, POST, DELETE"),
        Level::Object => ("OBJECT", "GET, HEAD, PUT, POST, DELETE"),
    };
    S3Error::new(ErrorCode::MethodNotAllowed)
        .with("Method", method.as_str())
        .with("ResourceType", resource)
        .with_header(ALLOW, HeaderValue::from_static(allowed))
}

#[cfg(test)]
mod tests;
