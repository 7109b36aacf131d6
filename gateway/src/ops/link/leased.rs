//! Stops the requests of a worker whose lease may have passed to another, as after a long pause of its process.
//!
//! A destination can't check the lease, and a late write would put an old version on top of the other worker's.

use async_trait::async_trait;
use futures::StreamExt;
use holdfast_metadata::Metadata;
use holdfast_s3_client::{Body, Client, Error, Transport};
use http::{Request, Response};

pub(super) struct Leased {
    pub(super) client: Client,
    /// A handle under the lease.
    pub(super) lease: Metadata,
}

#[async_trait]
impl Transport for Leased {
    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Error> {
        let lease = self.lease.clone();
        let check = move || match lease.may_act() {
            true => Ok(()),
            false => Err(Error::Connection(
                "the worker's lease has expired".to_owned(),
            )),
        };
        check()?;
        let request = request.map(|body| body.map(move |piece| check().and(piece)).boxed());
        self.client.transport().send(request).await
    }
}
