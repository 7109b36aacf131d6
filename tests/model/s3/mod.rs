//! Steps that send the requests of ordinary S3 clients.

mod buckets;
mod configurations;
mod copies;
pub(crate) mod deletes;
mod edge;
pub(crate) mod expiry;
mod forms;
mod get_objects;
pub(crate) mod lifecycle;
pub(crate) mod lists;
mod locks;
mod multipart;
pub(crate) mod objects;
mod quotas;
mod readers;
mod reads;
mod renames;
pub(crate) mod retention;
mod rights;
mod shared_objects;
pub(crate) mod sharing;
pub(crate) mod wishes;
