//! This store as a [`Remote`], so that one of its own buckets is a destination like any other.

use std::sync::Arc;

use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt};
use holdfast_identity::AccountId;
use holdfast_net::server::Scheme;
use holdfast_s3_client::{Body, Client, Error, Transport};
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::BodyExt;

use super::Remote;
use crate::access::{self, Facts};
use crate::ops::Gateway;
use crate::ops::copy_bytes::digested;
use crate::s3::address::Addressing;
use crate::s3::dispatch::{Asked, dispatch};
use crate::s3::error::{ErrorCode, S3Error};
use crate::s3::head::Headers;
use crate::s3::parse::{self, BodyUse};
use crate::s3::response::{self, ResponseBody};
use crate::s3::route::Route;

const PARALLEL: usize = 8;

/// Runs requests without a connection or a signature, on the buckets of one account.
struct Local {
    gateway: Gateway,
    account: AccountId,
}

impl Gateway {
    pub(in crate::ops) fn local_remote(&self, account: AccountId) -> Arc<Remote> {
        Remote::new(
            Client::new(Local {
                gateway: self.clone(),
                account,
            }),
            PARALLEL,
            None,
        )
    }
}

#[async_trait]
impl Transport for Local {
    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Error> {
        let (mut head, body) = request.into_parts();
        // It never leaves the process.
        head.extensions.insert(Scheme::Https);
        let response = self
            .run(&head, body)
            .await
            .unwrap_or_else(|error| response::error(&error, false, "", "", ""));
        Ok(response.map(|body| {
            body.into_data_stream()
                .map_err(|error| Error::connection(&error))
                .boxed()
        }))
    }
}

impl Local {
    async fn run(&self, head: &Parts, body: Body) -> Result<Response<ResponseBody>, S3Error> {
        let route = Route::of(head, &Addressing::new(Vec::<String>::new()))?;
        let headers = Headers::of(head, &route.query)?;
        let name = route
            .target
            .bucket()
            .ok_or(S3Error::new(ErrorCode::AccessDenied))?;
        let bucket = self.gateway.existing_bucket(name).await?;
        if bucket.bucket.owner != self.account {
            return Err(S3Error::message(
                ErrorCode::AccessDenied,
                "The bucket belongs to another account.",
            ));
        }
        let bytes = body
            .map_err(|error| S3Error::message(ErrorCode::IncompleteBody, error.to_string()))
            .boxed();
        let (document, body) = if parse::body_use(route.kind) == BodyUse::Object {
            let len = headers
                .get(&CONTENT_LENGTH)?
                .and_then(|it| it.parse().ok())
                .unwrap_or(0);
            (
                Vec::new(),
                Some(digested(bytes, len, parse::body_claims(&headers)?)),
            )
        } else {
            (bytes.try_collect::<Vec<_>>().await?.concat(), None)
        };
        let operation = parse::operation(&route, &headers, &document)?;
        let mut request = self.gateway.owners_request(bucket);
        request.facts = Facts::of(route.kind, head, headers, route.query);
        // The bucket's policy and default encryption apply as they do to its owner.
        request.is_internal = false;
        access::authorize(&request, &route.target)?;
        dispatch(
            Asked {
                service: &self.gateway,
                context: &Arc::new(request),
                body,
                location: "",
            },
            operation,
        )
        .await
    }
}
