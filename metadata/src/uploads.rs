//! Multipart uploads and their parts.

pub(crate) mod commands;
mod complete;
mod copy_part;
mod methods;
pub(crate) mod queries;
pub(crate) mod release;
