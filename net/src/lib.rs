//! HTTP servers and clients over TCP and TLS.
//!
//! [`server`] accepts connections from clients. The other modules are for connections that Holdfast
//! opens:
//!
//! - [`wire`] is the stream below HTTP, plain or TLS, to a host that an operator has named.
//! - [`guard`] is for addresses that could be abused to reach internal services (webhooks, identity
//!   providers). It resolves the name once and connects only to a checked address, so neither DNS
//!   rebinding nor a redirect can reach a forbidden one.
//! - [`post`] is one bounded HTTP exchange over a guarded connection.
//! - [`peers`] authenticates the processes of a cluster to each other.
//! - [`client`] is the HTTP client for all of these.

pub mod address;
mod buffered;
pub mod client;
mod client_tls;
mod fetch;
pub mod guard;
pub mod node_address;
pub mod peers;
pub mod post;
mod probe;
mod proxy;
pub mod server;
pub mod trust;
pub mod url;
pub mod wire;

pub use address::{Allowance, Reach, reach};
pub use client_tls::client_tls;
pub use fetch::{Credentials, FetchError, fetch, fetch_following};
pub use guard::{DialError, Net, SystemNet};
pub use post::{PostError, Poster, Reply};
pub use probe::probe_listener;
pub use proxy::OutboundProxy;
pub use trust::Trust;
pub use url::{HttpUrl, UrlError};
pub use wire::{Stream, TlsError, Wire};
