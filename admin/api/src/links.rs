//! The API for imports, caches and links.
//!
//! A *link* is another S3 service, registered with its address and a key. An *import* copies a
//! bucket into this store from a link.

pub mod caches;
pub mod differences;
pub mod imports;
pub mod registry;
pub mod routes;
