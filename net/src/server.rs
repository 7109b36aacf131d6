//! The HTTP server of the S3 and admin listeners, with a limit on every resource.
//!
//! It guarantees that:
//!
//! - A service sees only unambiguous requests with a bounded *head* (the request line and headers).
//! - Every wait for a client has a timeout.
//! - A client gets its response instead of a reset, even if the request body was not read.
//! - Requests in flight may finish during shutdown.
//!
//! hyper parses HTTP/1.1 and HTTP/2, which are distinguished by their first bytes. The service
//! interprets the requests.

mod abort;
mod accept;
mod activity;
mod body;
mod connection;
mod dates;
mod exchange;
mod freezes;
mod head;
pub(crate) mod limits;
mod proxies;
mod service;
mod socket;
mod spelling;
mod streams;
#[cfg(test)]
mod tests;
mod tls;
mod transport;
mod wire;

pub use abort::AbortReason;
pub use accept::{Listener, Stopped, bind, serve};
pub use body::request::{BodyError, RequestBody};
pub use body::splice::{Pipe, Splicer};
pub use exchange::without_share_token;
pub use freezes::{ArrivedAt, freeze_within};
pub use hyper::ext::ReasonPhrase;
pub use limits::Limits;
pub use limits::counts::ClientKey;
pub use limits::pressure::Pressure;
pub use limits::reserve::Admission;
pub use proxies::{
    ClientAddressSource, InvalidNetwork, Network, Networks, Proxies, UnknownClient, client_address,
};
pub use service::{AcceptedAt, HttpService, Outcome, Refusal, RequestId, Routine};
pub use tls::{Reloaded, Replacement, Tls, TlsError, TlsFiles, TlsPair};
pub(crate) use tls::{provider, read_pair};
pub use transport::{Scheme, TlsVersion, Transport};
