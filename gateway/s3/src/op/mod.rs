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
pub mod encryption;
pub mod extensions;
pub mod kind;
pub mod list;
pub mod multipart;
pub mod object;
pub mod object_attributes;
pub mod object_lock;
pub mod post;
pub mod range;
pub mod rename;
pub mod restore;
pub mod tags;

// Re-export all types, so that callers need not name the submodules.
pub use acl::*;
pub use attributes::*;
pub use body::*;
pub use bucket::configuration::*;
pub use bucket::cors::*;
pub use bucket::lifecycle::*;
pub use bucket::notification::*;
pub use bucket::replication::*;
pub use bucket::website::*;
pub use bucket::*;
pub use checksum::*;
pub use condition::*;
pub use encryption::*;
pub use extensions::get_objects::*;
pub use extensions::group::*;
pub use extensions::history::*;
pub use extensions::pin::*;
pub use extensions::snapshot::*;
pub use extensions::usage::*;
pub use kind::*;
pub use list::*;
pub use multipart::*;
pub use object::*;
pub use object_attributes::*;
pub use object_lock::*;
pub use post::*;
pub use range::*;
pub use rename::*;
pub use restore::*;
pub use tags::*;
