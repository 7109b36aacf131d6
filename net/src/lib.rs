//! HTTP over TCP and TLS, for whoever serves and for whoever asks.
//!
//! [`server`] is what clients connect to. The rest is for connections that Holdfast opens: [`wire`] is the stream below HTTP, plain or TLS, to a host that an operator or a command line
//! named. [`guard`] is for addresses that could be turned against the machine we run on (webhooks,
//! identity providers): the name is resolved once, every address is
//! checked, and only a checked one is connected to, so that neither a name that changes its mind
//! nor a redirect reaches what was not meant. [`post`] is one bounded HTTP exchange over that.
//! [`peers`] is how the processes of a cluster prove themselves to each other, and [`client`] is the
//! HTTP client for all of these.

pub mod address;
mod buffered;
pub mod client;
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
pub use fetch::{Credentials, FetchError, fetch, fetch_following};
pub use guard::{DialError, Net, SystemNet};
pub use post::{PostError, Poster, Reply};
pub use probe::probe_listener;
pub use proxy::OutboundProxy;
pub use trust::Trust;
pub use url::{HttpUrl, UrlError};
pub use wire::{Stream, TlsError, Wire};
