//! Storage nodes over the network.
//!
//! A storage node serves its drives over HTTP/1.1 ([`Node`], [`NodeApi`]). Gateways and workers see
//! the drives of all nodes as one fragment store ([`RemoteStore`]). `docs/internals/protocol.md`
//! specifies each request.
//!
//! A node stores fragments. It has no database and does not know the names of objects, so an
//! intruder finds only fragments. Each block carries a checksum over the network, so that neither
//! side accepts bytes that were corrupted in transit.

mod client;
mod frame;
mod message;
mod server;
mod spool;
mod wanted;

pub use client::{
    DriveConflict, Member, Members, NodeAddress, NodeAddressError, NodeOffline, NodeUnreachable,
    RemoteStore,
};
pub use message::{MAX_LISTED, NodeView, PROTOCOL, SpoolUsage, UnopenedDrive};
pub use server::spool::local::LocalSpool;
pub use server::{BadFragment, Node, NodeApi, NodeConfig, NodeError};
