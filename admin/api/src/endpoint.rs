//! One type per route of the admin API.
//!
//! Each topic module declares its routes with `endpoints!`. The router, authorization, a gateway's
//! choice of worker, the command line's requests, `docs/admin-routes.md` and `docs/openapi.json`
//! are all derived from that declaration.

pub(crate) mod declare;
pub mod route;

use std::marker::PhantomData;

use http::{Method, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) use self::declare::endpoints;

/// A route of the admin API. A value holds the path and query parameters of one request.
pub trait Endpoint: Sized {
    /// The HTTP method.
    const METHOD: Method;
    /// The path, in which `{name}` stands for one segment.
    const PATH: &'static str;
    /// The action that a policy must allow: `admin:` and the name of the type.
    const ACTION: &'static str;
    /// The names of the query parameters.
    const QUERY: &'static [&'static str];
    /// The doc comment of the type.
    const DESCRIPTION: &'static str;
    /// The route's options, such as its success status and the rights that it requires.
    const OPTIONS: Options;

    /// The body of a request; `()` if there is none.
    type Request: Serialize + DeserializeOwned;
    /// The body of a successful response.
    type Response: Serialize + DeserializeOwned;

    /// Builds the value from two functions that look up a decoded path or query parameter by name.
    fn parse(path: &dyn Fn(&str) -> String, query: &dyn Fn(&str) -> Option<String>) -> Self;

    /// Returns the path and the query, percent-encoded.
    fn target(&self) -> String;

    /// Builds the request for a route that takes no body.
    fn request(&self) -> ApiRequest<Self::Response>
    where
        Self: Endpoint<Request = ()>,
    {
        ApiRequest::new(self, Vec::new())
    }

    /// Builds the request with `body`.
    fn with(&self, body: &Self::Request) -> ApiRequest<Self::Response> {
        let body = serde_json::to_vec(body).expect("requests are maps with text keys");
        ApiRequest::new(self, body)
    }
}

/// The options of a route. Each method can be given as an option in `endpoints!`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// The status of a successful response.
    pub status: StatusCode,
    /// Whether only a caller with all rights may use the route.
    pub needs_all_rights: bool,
    /// The worker to which a gateway forwards the request.
    pub worker: WorkerChoice,
    is_slow: bool,
}

impl Options {
    pub(crate) const DEFAULT: Self = Self {
        status: StatusCode::OK,
        needs_all_rights: false,
        worker: WorkerChoice::Any,
        is_slow: false,
    };

    /// Sets the success status to 201.
    pub(crate) const fn created(mut self) -> Self {
        self.status = StatusCode::CREATED;
        self
    }

    /// Sets the success status to 202.
    pub(crate) const fn accepted(mut self) -> Self {
        self.status = StatusCode::ACCEPTED;
        self
    }

    /// Requires all rights of the caller, because the route could be used to gain any right or to
    /// lock others out.
    pub(crate) const fn all_rights(mut self) -> Self {
        self.needs_all_rights = true;
        self
    }

    /// Sets the worker to which a gateway forwards the request.
    pub(crate) const fn worker(mut self, worker: WorkerChoice) -> Self {
        self.worker = worker;
        self
    }

    /// Allows the response to take up to an hour.
    pub(crate) const fn slow(mut self) -> Self {
        self.is_slow = true;
        self
    }
}

/// Selects the workers of a cluster that can handle a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerChoice {
    /// The first reachable worker.
    Any,
    /// Every live worker gets the request, because any of them may hold the lease (the exclusive
    /// right to run a background task).
    All,
    /// The holder of the lease for webhook deliveries.
    Notifier,
    /// The holder of this region's lease for repair.
    Repairer,
    /// The worker that started the verification. The gateway finds it by trying each worker.
    Verifier,
}

/// A request that is ready to be signed and sent. A successful response holds a `V`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiRequest<V = ()> {
    /// The HTTP method.
    pub method: Method,
    /// The path and the query, percent-encoded.
    pub path: String,
    /// JSON, or empty.
    pub body: Vec<u8>,
    /// Whether the client should wait up to an hour for the response.
    pub is_slow: bool,
    response: PhantomData<fn() -> V>,
}

impl<V> ApiRequest<V> {
    fn new<E: Endpoint>(endpoint: &E, body: Vec<u8>) -> Self {
        Self {
            method: E::METHOD,
            path: endpoint.target(),
            body,
            is_slow: E::OPTIONS.is_slow,
            response: PhantomData,
        }
    }

    /// Drops the response type, for a client that reads only the status of the response.
    pub fn untyped(self) -> ApiRequest {
        ApiRequest {
            method: self.method,
            path: self.path,
            body: self.body,
            is_slow: self.is_slow,
            response: PhantomData,
        }
    }
}

impl<E: Endpoint<Request = ()>> From<E> for ApiRequest<E::Response> {
    fn from(endpoint: E) -> Self {
        endpoint.request()
    }
}

/// Fills the placeholders of `template` and appends the query parameters that have a value.
pub(crate) fn target(
    template: &str,
    path: &[(&str, &str)],
    query: &[(&str, Option<&str>)],
) -> String {
    let encode = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
    let mut target = template.to_owned();
    for (name, value) in path {
        target = target.replace(&format!("{{{name}}}"), &encode(value));
    }
    let mut separator = "?";
    for (name, value) in query {
        if let Some(value) = value {
            target.extend([separator, name, "=", &encode(value)]);
            separator = "&";
        }
    }
    target
}

/// The characters to percent-encode: all except those that Signature Version 4 leaves unencoded.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api;

    #[test]
    fn parameters_are_encoded_and_absent_ones_left_out() {
        let letters = api::ListDeadLetters::new("a/{b} c");
        let path = "/admin/v1/webhooks/a%2F%7Bb%7D%20c/dead-letters";
        assert_eq!(letters.request().path, path);
        let page = letters.after(Some("0&1")).limit(Some(7)).request();
        assert_eq!(page.path, format!("{path}?after=0%261&limit=7"));
        assert_eq!((page.method, page.body), (Method::GET, Vec::new()));
    }
}
