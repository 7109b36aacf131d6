//! A request as its handler sees it: parameters, body and caller.

use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts as _, RawPathParams, Request};
use holdfast_admin_api::endpoint::Endpoint;
use holdfast_identity::Identity;
use http::StatusCode;
use percent_encoding::percent_decode_str;
use serde::Serialize;

use super::Reply;
use crate::http::access::{Caller, VerifiedRequest};
use crate::http::error::AdminError;
use crate::http::open::UnsignedAccess;
use crate::http::response::{FullResponse, json};

/// A routed request, before it is converted to the type of its endpoint.
pub(crate) struct Incoming {
    segments: Vec<(String, String)>,
    query: String,
    pub(crate) checked: VerifiedRequest,
}

impl<S: Send + Sync> FromRequest<S> for Incoming {
    type Rejection = AdminError;

    async fn from_request(request: Request, state: &S) -> Reply<Self> {
        let mut head = request.into_parts().0;
        let Some(checked) = head.extensions.remove::<VerifiedRequest>() else {
            return Err(AdminError::internal(
                "the request was not authorized before it reached its handler",
            ));
        };
        let path = RawPathParams::from_request_parts(&mut head, state).await;
        let path = path.map_err(|refused| AdminError::invalid(refused.body_text()))?;
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Ok(Self {
            segments: path.iter().map(owned).collect(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            checked,
        })
    }
}

impl Incoming {
    /// Records the body's fields and the parameters named in `query` in the audit log.
    pub(crate) fn audit_arguments(&self, query: &[&str]) {
        let Some(caller) = self
            .checked
            .caller
            .as_ref()
            .filter(|it| it.trail.is_recording())
        else {
            return;
        };
        if let Ok(serde_json::Value::Object(fields)) = serde_json::from_slice(&self.checked.body) {
            for (name, value) in fields {
                caller.trail.argument(&name, value);
            }
        }
        for name in query {
            caller.trail.argument(name, self.parameter(name).into());
        }
    }

    /// Returns the `{bucket}` segment of the route's path, if there is one.
    pub(crate) fn bucket(&self) -> Option<&str> {
        let found = self.segments.iter().find(|(name, _)| name == "bucket");
        found.map(|(_, value)| value.as_str())
    }

    fn segment(&self, placeholder: &str) -> String {
        let found = self.segments.iter().find(|(name, _)| name == placeholder);
        let (_, value) = found.expect("an endpoint names the placeholders of its own path");
        value.clone()
    }

    /// Returns a decoded query parameter. A parameter without a value is an empty string.
    fn parameter(&self, name: &str) -> Option<String> {
        self.query
            .split('&')
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .find(|(found, _)| *found == name)
            .map(|(_, value)| percent_decode_str(value).decode_utf8_lossy().into_owned())
    }
}

/// An authorized request for the endpoint `E`.
pub(crate) struct Call<E> {
    /// The parameters of the path and the query.
    pub(crate) params: E,
    checked: VerifiedRequest,
}

impl<E: Endpoint> Call<E> {
    pub(crate) fn new(incoming: Incoming) -> Self {
        let (path, query) = (
            |name: &str| incoming.segment(name),
            |name: &str| incoming.parameter(name),
        );
        let params = E::parse(&path, &query);
        let checked = incoming.checked;
        Self { params, checked }
    }

    /// Returns the signer of the request. Fails only for a probe that needs no signature.
    pub(crate) fn caller(&self) -> Reply<&Caller> {
        let caller = self.checked.caller.as_ref();
        caller.ok_or_else(|| AdminError::denied("the request is not signed"))
    }

    /// Returns the identity of [`Self::caller`].
    pub(crate) fn identity(&self) -> Reply<&Arc<Identity>> {
        Ok(&self.caller()?.identity)
    }

    /// Returns how much a probe's response may reveal.
    pub(crate) fn unsigned_access(&self) -> UnsignedAccess {
        self.checked.unsigned_access
    }

    pub(crate) fn body(&self) -> Reply<E::Request> {
        self.checked.json()
    }

    /// Records the body in the audit log, for a route whose body names the request's target. The
    /// body must not hold a secret.
    pub(crate) fn audit_body(&self) {
        if let Some(caller) = &self.checked.caller {
            caller
                .trail
                .detail(String::from_utf8_lossy(&self.checked.body));
        }
    }

    /// Parses an optional body. An empty body gives the default value.
    pub(crate) fn body_or_default(&self) -> Reply<E::Request>
    where
        E::Request: Default,
    {
        if self.checked.body.is_empty() {
            return Ok(Default::default());
        }
        self.body()
    }

    pub(crate) fn respond(&self, reply: impl IntoResponseOf<E::Response>) -> FullResponse {
        reply.into_response_of(E::OPTIONS.status)
    }
}

/// A type that a handler may return for an endpoint whose response is a `V`. Only the probes return
/// a type other than `V`.
pub(crate) trait IntoResponseOf<V> {
    fn into_response_of(self, status: StatusCode) -> FullResponse;
}

impl<V: Serialize> IntoResponseOf<V> for V {
    fn into_response_of(self, status: StatusCode) -> FullResponse {
        json(status, &self)
    }
}

/// Parses the query parameter `limit`, which is 1 to `max`.
pub(crate) fn page_limit(limit: Option<&str>, default: usize, max: usize) -> Reply<usize> {
    let Some(text) = limit else {
        return Ok(default);
    };
    let limit = text.parse().ok().filter(|limit| (1..=max).contains(limit));
    limit.ok_or_else(|| AdminError::invalid(format!("`limit` must be 1 to {max}")))
}

#[cfg(test)]
mod tests {

    use axum::Router;
    use axum::body::{Body, to_bytes};
    use axum::routing::get;
    use bytes::Bytes;
    use holdfast_admin_api::api::ListDeadLetters;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn parameters_are_decoded() {
        let echo = async |incoming: Incoming| {
            let params = Call::<ListDeadLetters>::new(incoming).params;
            format!("{} {:?} {:?}", params.webhook, params.after, params.limit)
        };
        let router: Router = Router::new().route("/{webhook}", get(echo));
        for (target, expected) in [
            ("/AB%2FC", "AB/C None None"),
            ("/a?after=a%2Db&limit", r#"a Some("a-b") Some("")"#),
        ] {
            let request = http::Request::get(target).extension(VerifiedRequest {
                body: Bytes::new(),
                unsigned_access: UnsignedAccess::Signed,
                caller: None,
            });
            let request = request.body(Body::empty()).unwrap();
            let response = router.clone().oneshot(request).await.unwrap();
            assert_eq!(to_bytes(response.into_body(), 100).await.unwrap(), expected);
        }
    }

    #[test]
    fn page_limit_rejects_values_out_of_range() {
        assert_eq!(page_limit(None, 5, 7), Ok(5));
        assert_eq!(page_limit(Some("7"), 5, 7), Ok(7));
        for bad in ["0", "8", "", "x"] {
            assert_eq!(page_limit(Some(bad), 5, 7).unwrap_err().status, 400);
        }
    }
}
