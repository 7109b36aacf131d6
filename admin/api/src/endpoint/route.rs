//! Routes, which describe endpoints as plain values so that they can be listed in one table, and
//! the responses that many endpoints share.

use http::Method;
use serde::{Deserialize, Serialize};

use crate::api;
use crate::endpoint::{Endpoint, Options};

/// A body that the OpenAPI document can describe. Only the test that writes the document compiles the schemas.
#[cfg(not(test))]
pub trait Described {}
#[cfg(not(test))]
impl<T> Described for T {}
#[cfg(test)]
use schemars::JsonSchema as Described;

/// A type-erased [`Endpoint`].
#[allow(missing_docs, reason = "the fields are the constants of the endpoint")]
pub struct Route {
    pub method: Method,
    pub path: &'static str,
    pub action: &'static str,
    pub options: Options,
    pub description: &'static str,
    pub query: &'static [&'static str],
    #[cfg(test)]
    pub describe: fn(&mut schemars::SchemaGenerator) -> serde_json::Value,
}

impl Route {
    /// Returns the route of `E`.
    pub const fn of<E: Endpoint<Request: Described, Response: Described>>() -> Self {
        Self {
            method: E::METHOD,
            path: E::PATH,
            action: E::ACTION,
            options: E::OPTIONS,
            description: E::DESCRIPTION,
            query: E::QUERY,
            #[cfg(test)]
            describe: crate::openapi::operation::<E>,
        }
    }

    /// Returns the route that the router would choose. A literal segment takes precedence over a
    /// placeholder.
    pub fn find(method: &Method, path: &str) -> Option<&'static Self> {
        let method = match *method {
            Method::HEAD => Method::GET,
            _ => method.clone(),
        };
        let found = api::routes().filter(|route| route.method == method && route.matches(path));
        found.min_by_key(|route| route.path.matches('{').count())
    }

    /// Returns the bucket named in `path`, if this route's path names a bucket.
    pub fn bucket_in<'p>(&self, path: &'p str) -> Option<&'p str> {
        let rest = path.strip_prefix("/admin/v1/buckets/");
        rest.filter(|_| self.path.starts_with("/admin/v1/buckets/{"))?
            .split('/')
            .next()
    }

    fn matches(&self, path: &str) -> bool {
        let (pattern, actual) = (self.path.split('/'), path.split('/'));
        let fits = |(pattern, actual): (&str, &str)| {
            pattern == actual || (pattern.starts_with('{') && !actual.is_empty())
        };
        pattern.clone().count() == actual.clone().count() && pattern.zip(actual).all(fits)
    }
}

/// The response to a command that has no other result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DoneView {
    /// What was done, as a message for an operator.
    pub done: String,
    /// The parts of the change that have no effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// The response to a DELETE.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DeletedView {
    /// The name of what was deleted.
    pub deleted: String,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint::WorkerChoice;

    #[test]
    fn a_gateway_finds_the_worker_for_a_request() {
        use WorkerChoice::{All, Any, Notifier, Repairer, Verifier};
        for (method, path, expected) in [
            (Method::POST, "workers/repair/run", Some(All)),
            (Method::POST, "workers/run/pause", Some(Any)),
            (Method::GET, "webhooks/a/dead-letters", Some(Notifier)),
            (Method::HEAD, "repair", Some(Repairer)),
            (Method::DELETE, "verify", Some(Verifier)),
            (Method::POST, "verify", Some(Any)),
            (Method::POST, "workers//run", None),
            (Method::GET, "repair/more", None),
        ] {
            let route = Route::find(&method, &format!("/admin/v1/{path}"));
            assert_eq!(route.map(|it| it.options.worker), expected, "{path}");
        }
    }
}
