//! Requests to another S3 service, for importing its buckets and for replicating to it.
//!
//! [`Client`] builds path-style requests, retries reads and turns error responses into [`Error`]. A [`Transport`]
//! delivers them: [`HttpTransport`] signs and sends them to a checked address, in the region of their bucket.
//! `holdfast bench` and `holdfast admin` use only [`Key::sign`], because they must not retry or share connections.
//! The console also uses only the signer, because its requests stay within the process.

mod backoff;
mod error;
mod http_transport;
mod listing;
mod request;
mod signer;
pub mod xml;

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_macros::boxed;

pub use error::Error;
pub use http_transport::{Credentials, Endpoint, HttpTransport, LONGEST_UPLOAD_STALL};
pub use listing::{ListRequest, Listed, Marker, Page};
pub use request::{Request, Response, encode, is_from_aws};
pub use signer::{Key, Signing, UNSIGNED_PAYLOAD};

/// The body of a request or a response.
pub type Body = BoxStream<'static, Result<Bytes, Error>>;

/// Delivers a request that has a path and a query, but no host and no signature.
#[boxed]
pub trait Transport: Send + Sync {
    /// Returns the response, whatever its status.
    async fn send(&self, request: http::Request<Body>) -> Result<http::Response<Body>, Error>;
}

#[boxed]
impl<T: Transport> Transport for Arc<T> {
    async fn send(&self, request: http::Request<Body>) -> Result<http::Response<Body>, Error> {
        T::send(self, request).await
    }
}

/// One S3 service. Cheap to clone.
#[derive(Clone)]
pub struct Client {
    transport: Arc<dyn Transport>,
    headers: Vec<(String, String)>,
    backoff: Arc<backoff::SharedPause>,
    is_background: bool,
}

impl Client {
    /// Creates a client that sends all requests through `transport`.
    pub fn new(transport: impl Transport + 'static) -> Self {
        Self {
            transport: Arc::new(transport),
            headers: Vec::new(),
            backoff: Arc::default(),
            is_background: false,
        }
    }

    /// Returns a client for the same service that sends its requests through `wrapper`, a transport
    /// that wraps this client's transport.
    #[must_use]
    pub fn through(&self, wrapper: impl Transport + 'static) -> Self {
        Self {
            transport: Arc::new(wrapper),
            ..self.clone()
        }
    }

    /// Returns a client for the same service whose requests wait, instead of failing, while the
    /// service throttles.
    #[must_use]
    pub fn in_background(&self) -> Self {
        Self {
            is_background: true,
            ..self.clone()
        }
    }

    /// Returns the service's error text, if its throttling has been delaying background requests
    /// for a long time.
    pub fn throttling(&self) -> Option<String> {
        self.backoff.persistent_throttling_cause()
    }

    /// Returns the transport, for a wrapper to delegate to.
    pub fn transport(&self) -> &dyn Transport {
        &*self.transport
    }

    /// Adds a header to every request.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }
}
