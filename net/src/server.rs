//! HTTP serving with a limit on everything, for the S3 and the admin listener alike.
//!
//! Promises that a service sees only requests with one meaning and a bounded head, that every wait
//! for a client ends, that a client whose request is answered before its body was read gets the
//! answer rather than a reset, and that stopping lets requests in flight finish. Parsing is hyper's
//! (HTTP/1.1 and HTTP/2, told apart by the first bytes); what a request means is the service's.

mod abort;
mod accept;
mod activity;
mod backlog;
mod connection;
mod crowd;
mod dates;
mod exchange;
mod freezes;
mod head;
mod limits;
mod pace;
mod pressure;
mod proxies;
mod request_body;
mod response_body;
mod service;
mod socket;
mod spelling;
mod splice;
mod streams;
#[cfg(test)]
mod tests;
mod tls;
mod transport;
mod wire;

pub use abort::AbortReason;
pub use accept::{Stopped, serve};
pub use crowd::ClientKey;
pub use freezes::{ArrivedAt, freeze_within};
pub use hyper::ext::ReasonPhrase;
pub use limits::Limits;
pub use pressure::Pressure;
pub use proxies::{NamedBy, Network, Networks, Proxies, UnknownClient, client_address};
pub use request_body::{BodyError, RequestBody};
pub use service::{AcceptedAt, HttpService, Outcome, Refusal, RequestId, Routine};
pub use splice::{Pipe, Splicer};
pub use tls::{Reloaded, Replacement, Tls, TlsError, TlsFiles, TlsPair};
pub(crate) use tls::{provider, read_pair};
pub use transport::{Scheme, TlsVersion, Transport};
