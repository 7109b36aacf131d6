//! The input and output types of the S3 operations.
//!
//! An input is fully parsed and validated. Any remaining reason to refuse it depends on the stored
//! data. Names follow AWS's.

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

// Re-export all types, so that callers need not name the submodules.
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
