//! This store as a [`Remote`], so that one of its own buckets is a destination like any other.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use holdfast_identity::AccountId;
use holdfast_macros::boxed;
use holdfast_net::server::Scheme;
use holdfast_s3::error::{ErrorCode, S3Error};
use holdfast_s3::response;
use holdfast_s3_client::{Body, Client, Error, Transport};
use http::{Request, Response};
use http_body_util::BodyExt;

use super::Remote;
use crate::Engine;

const PARALLEL: usize = 8;

/// Runs requests without a connection or a signature, on the buckets of one account.
struct Local {
    engine: Engine,
    account: AccountId,
}

impl Engine {
    pub(crate) fn local_remote(&self, account: AccountId) -> Arc<Remote> {
        Arc::new(Remote::new(
            Client::new(Local {
                engine: self.clone(),
                account,
            }),
            PARALLEL,
            None,
        ))
    }
}

#[boxed]
impl Transport for Local {
    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Error> {
        let (mut head, body) = request.into_parts();
        // The request never leaves the process, so it counts as secure.
        head.extensions.insert(Scheme::Https);
        let bytes = body
            .map_err(|error| S3Error::message(ErrorCode::IncompleteBody, error.to_string()))
            .boxed();
        let response = self
            .engine
            .gateway
            .run_for_account(&self.account, &head, bytes)
            .await
            .unwrap_or_else(|error| response::error(&error, false, "", "", ""));
        Ok(response.map(|body| {
            body.into_data_stream()
                .map_err(|error| Error::connection(&error))
                .boxed()
        }))
    }
}
