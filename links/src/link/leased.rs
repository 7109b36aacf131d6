//! Stops the replication requests of a worker whose lease may have passed to another, as after a
//! long pause of its process. The *lease* is the time-limited right of one process to run the
//! replication.
//!
//! A destination can't check the lease. A delayed write of this worker could put an old version on
//! top of a newer one that the other worker has sent.

use futures::StreamExt;
use holdfast_macros::boxed;
use holdfast_metadata::Metadata;
use holdfast_s3_client::{Body, Client, Error, Transport};
use http::{Request, Response};
use tokio_util::sync::CancellationToken;

pub(super) struct LeasedTransport {
    pub(super) client: Client,
    /// A metadata handle that is bound to the lease.
    pub(super) lease: Metadata,
    /// Once cancelled, stops requests as an expired lease does. Requests that were already sent
    /// completely still get their responses.
    pub(super) stopping: CancellationToken,
}

#[boxed]
impl Transport for LeasedTransport {
    async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Error> {
        let (lease, stopping) = (self.lease.clone(), self.stopping.clone());
        let check = move || match lease.may_act() {
            true if stopping.is_cancelled() => {
                Err(Error::Connection("the route is stopping".to_owned()))
            }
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

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use bytes::Bytes;
    use futures::{TryStreamExt, stream};
    use holdfast_metadata::MetadataConfig;
    use holdfast_metadata::cluster::lease::Fence;
    use holdfast_types::{Region, SystemClock};
    use tokio::time::{Instant, advance, pause};

    use super::*;

    struct Echo;

    #[boxed]
    impl Transport for Echo {
        async fn send(&self, request: Request<Body>) -> Result<Response<Body>, Error> {
            Ok(Response::new(request.into_body()))
        }
    }

    #[tokio::test]
    async fn an_expired_lease_stops_an_upload_and_refuses_the_next() {
        let folder = tempfile::tempdir().unwrap();
        let config = MetadataConfig::new(format!("sqlite:{}/m.db", folder.path().display()));
        let region = Region::parse("us-east-1").unwrap();
        let metadata = Metadata::open(&config, region, Arc::new(SystemClock))
            .await
            .unwrap();
        pause();
        let term = Duration::from_secs(15);
        let leased = LeasedTransport {
            client: Client::new(Echo),
            stopping: CancellationToken::new(),
            lease: metadata.under(&Fence::held("links", 1, Instant::now() + term)),
        };
        let upload = || Request::new(stream::repeat(Bytes::from_static(b"x")).map(Ok).boxed());

        let mut received = leased.send(upload()).await.unwrap().into_body();
        assert_eq!(received.try_next().await.unwrap().unwrap(), "x");
        advance(term).await;
        assert!(matches!(
            received.try_next().await,
            Err(Error::Connection(_))
        ));
        assert!(matches!(
            leased.send(upload()).await,
            Err(Error::Connection(_))
        ));
    }
}
