//! The routes there are: each is a row in the file of its topic, beside the function that answers it
//! and the types that it reads and writes. axum finds a request's row; the rows are a table of ours
//! because the manual is held to it, and axum does not say which routes it has.

use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequest, FromRequestParts as _, RawPathParams, Request, State};
use axum::response::{IntoResponse, Response as AnyResponse};
use axum::routing::{MethodFilter, on};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Response, StatusCode, Uri};
use http_body_util::Full;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::AdminError;
use crate::open::Openness;
use crate::{
    Admin, applied, backups, bandwidth, buckets, clock, drives, keys, master_keys, nodes, policies,
    probes, quotas, rate_limits, read_modes, reencodes, regions, status, verification, webhooks,
    workers,
};

/// A row of the table.
pub(crate) struct Route {
    pub(crate) method: Method,
    /// `{name}` stands for one segment.
    pub(crate) path: &'static str,
    pub(crate) answer: for<'a> fn(&'a Admin, &'a Asked) -> BoxFuture<'a, Answered>,
}

/// What a route makes of a request.
pub(crate) type Answered = Result<Response<Full<Bytes>>, AdminError>;

/// Rows of the table: `METHOD "path" => function`, where the function is
/// `async fn(&Admin, &Asked) -> Answered`.
macro_rules! routes {
    ($($method:ident $path:literal => $answer:path,)*) => {
        &[$(crate::route::Route {
            method: http::Method::$method,
            path: $path,
            answer: |admin, asked| Box::pin($answer(admin, asked)),
        },)*]
    };
}
pub(crate) use routes;

/// The whole table, by topic.
const TABLE: [&[Route]; 21] = [
    probes::ROUTES,
    status::ROUTES,
    clock::ROUTES,
    drives::ROUTES,
    nodes::ROUTES,
    workers::ROUTES,
    buckets::ROUTES,
    quotas::ROUTES,
    rate_limits::ROUTES,
    read_modes::ROUTES,
    policies::ROUTES,
    reencodes::ROUTES,
    keys::ROUTES,
    master_keys::ROUTES,
    webhooks::ROUTES,
    webhooks::dead_letters::ROUTES,
    backups::ROUTES,
    verification::ROUTES,
    applied::ROUTES,
    regions::ROUTES,
    bandwidth::ROUTES,
];

/// All rows.
pub(crate) fn all() -> impl Iterator<Item = &'static Route> {
    TABLE.into_iter().flatten()
}

/// The table as axum serves it. What is not in it is 404, a wrong method too.
///
/// # Panics
/// If two rows are for the same requests.
pub(crate) fn router(admin: Arc<Admin>) -> Router {
    let mut router = Router::new();
    for route in all() {
        let method = MethodFilter::try_from(route.method.clone()).expect("axum knows the method");
        let answer = async |State(admin): State<Arc<Admin>>, asked: Asked| {
            (route.answer)(&admin, &asked).await
        };
        router = router.route(route.path, on(method, answer));
    }
    router
        .fallback(nothing)
        .method_not_allowed_fallback(nothing)
        .with_state(admin)
}

async fn nothing(method: Method, uri: Uri) -> AdminError {
    AdminError::not_found(format!("there is no {method} {}", uri.path()))
}

impl IntoResponse for AdminError {
    /// Hands the error itself on: [`Api`](crate::Api) logs it and writes it with the request's id.
    fn into_response(self) -> AnyResponse {
        let mut response = AnyResponse::default();
        response.extensions_mut().insert(self);
        response
    }
}

/// What a request asks of its route. All of it was signed, unless the route is open.
pub(crate) struct Asked {
    placeholders: Vec<(String, String)>,
    query: String,
    body: Bytes,
    /// How much of an answer it may have.
    pub(crate) openness: Openness,
}

/// What was made sure of before a request's route was looked for.
#[derive(Clone)]
pub(crate) struct Checked {
    pub(crate) body: Bytes,
    pub(crate) openness: Openness,
}

impl<S: Send + Sync> FromRequest<S> for Asked {
    type Rejection = AdminError;

    async fn from_request(request: Request, state: &S) -> Result<Self, AdminError> {
        let mut head = request.into_parts().0;
        let Some(Checked { body, openness }) = head.extensions.remove() else {
            return Err(AdminError::internal("a request was not checked"));
        };
        let path = RawPathParams::from_request_parts(&mut head, state).await;
        let path = path.map_err(|refused| AdminError::invalid(refused.body_text()))?;
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Ok(Self {
            placeholders: path.iter().map(owned).collect(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            body,
            openness,
        })
    }
}

impl Asked {
    /// What stands at a placeholder of the route's path.
    ///
    /// # Panics
    /// If the path has no such placeholder.
    pub(crate) fn at(&self, placeholder: &str) -> &str {
        let mut all = self.placeholders.iter();
        let found = all.find(|(name, _)| name == placeholder);
        &found
            .expect("a route asks for placeholders of its own path")
            .1
    }

    /// A parameter of the query; without a value it is empty.
    pub(crate) fn parameter(&self, name: &str) -> Option<String> {
        self.query
            .split('&')
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .find(|(found, _)| *found == name)
            .map(|(_, value)| percent_decode_str(value).decode_utf8_lossy().into_owned())
    }

    /// `limit`, which is 1 to `most`, and `otherwise` where it is not given.
    pub(crate) fn limit(&self, otherwise: usize, most: usize) -> Result<usize, AdminError> {
        let Some(text) = self.parameter("limit") else {
            return Ok(otherwise);
        };
        let limit = text.parse().ok();
        let limit = limit.filter(|limit| (1..=most).contains(limit));
        limit.ok_or_else(|| AdminError::invalid(format!("limit is 1 to {most}")))
    }

    /// The body.
    pub(crate) fn body<T: DeserializeOwned>(&self) -> Result<T, AdminError> {
        serde_json::from_slice(&self.body)
            .map_err(|error| AdminError::invalid(format!("the body can't be read: {error}")))
    }

    /// The body, which may be left out.
    pub(crate) fn body_if_any<T: DeserializeOwned + Default>(&self) -> Result<T, AdminError> {
        if self.body.is_empty() {
            return Ok(T::default());
        }
        self.body()
    }
}

/// The answer to an order that has nothing more to say.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoneView {
    /// What was done, in words for an operator.
    pub done: String,
}

/// The answer to a DELETE.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedView {
    /// What is gone.
    pub deleted: String,
}

/// 200 with this.
pub(crate) fn ok(view: &impl Serialize) -> Answered {
    Ok(json(StatusCode::OK, view))
}

/// 201 with this.
pub(crate) fn created(view: &impl Serialize) -> Answered {
    Ok(json(StatusCode::CREATED, view))
}

/// 200 with a [`DoneView`].
pub(crate) fn done(words: impl Into<String>) -> Answered {
    ok(&DoneView { done: words.into() })
}

/// 200 with a [`DeletedView`].
pub(crate) fn deleted(what: &str) -> Answered {
    let deleted = what.to_owned();
    ok(&DeletedView { deleted })
}

/// An answer with this status.
pub(crate) fn json(status: StatusCode, view: &impl Serialize) -> Response<Full<Bytes>> {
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

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::routing::get;
    use tower::ServiceExt as _;

    use super::*;

    #[tokio::test]
    async fn what_stands_at_a_placeholder_is_decoded() {
        let router: Router = Router::new().route(
            "/keys/{key}/limit",
            get(async |asked: Asked| asked.at("key").to_owned()),
        );
        let checked = Checked {
            body: Bytes::new(),
            openness: Openness::Signed,
        };
        let request = http::Request::get("/keys/AB%2FC/limit").extension(checked);
        let response = router.oneshot(request.body(Body::empty()).unwrap()).await;
        let body = to_bytes(response.unwrap().into_body(), 100).await.unwrap();
        assert_eq!(body, "AB/C");
    }

    #[test]
    fn a_query_is_decoded() {
        let asked = Asked {
            placeholders: Vec::new(),
            query: "after=a%2Db&writes&limit=7".to_owned(),
            body: Bytes::new(),
            openness: Openness::Signed,
        };
        assert_eq!(asked.parameter("after").as_deref(), Some("a-b"));
        assert_eq!(asked.parameter("writes").as_deref(), Some(""));
        assert_eq!(asked.parameter("reads"), None);
        assert_eq!(asked.limit(5, 7), Ok(7));
        assert_eq!(asked.limit(5, 6).unwrap_err().status, 400);
    }
}
