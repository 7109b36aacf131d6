//! The operations of S3 as types: their inputs and outputs.
//!
//! An input is fully parsed and checked: what a store still has to refuse depends on what it holds.
//! Names are AWS's.

pub mod acl;
pub mod attributes;
pub mod body;
pub mod bucket;
pub mod checksum;
pub mod condition;
pub mod configuration;
pub mod cors;
pub mod encryption;
pub mod get_objects;
pub mod group;
pub mod kind;
pub mod lifecycle;
pub mod list;
pub mod multipart;
pub mod notification;
pub mod object;
pub mod object_attributes;
pub mod object_lock;
pub mod pin;
pub mod post;
pub mod range;
pub mod rename;
pub mod replication;
pub mod restore;
pub mod snapshot;
pub mod tags;
pub mod website;

// All of them are named from here.
pub use acl::*;
pub use attributes::*;
pub use body::*;
pub use bucket::*;
pub use checksum::*;
pub use condition::*;
pub use configuration::*;
pub use cors::*;
pub use encryption::*;
pub use get_objects::*;
pub use group::*;
pub use kind::*;
pub use lifecycle::*;
pub use list::*;
pub use multipart::*;
pub use notification::*;
pub use object::*;
pub use object_attributes::*;
pub use object_lock::*;
pub use pin::*;
pub use post::*;
pub use range::*;
pub use rename::*;
pub use replication::*;
pub use restore::*;
pub use snapshot::*;
pub use tags::*;
pub use website::*;
