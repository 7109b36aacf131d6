//! The S3 protocol, without any storage. Requests are parsed into typed operations, and results are
//! serialized as AWS does.
//!
//! The gateway's pipeline calls [`route`], then [`sigv4`], then [`parse`] (with [`body`] and
//! [`xml`]) to get an [`op::Operation`], and [`response`] for its result. Names, codes and statuses
//! are AWS's.

pub mod address;
pub mod body;
pub mod checksum;
pub mod cors;
pub mod encode;
pub mod error;
pub mod head;
pub mod header;
pub mod minio;
pub mod name;
pub mod op;
mod operations;
pub mod parse;
pub mod post;
pub mod query;
pub mod response;
pub mod route;
mod sigv2;
pub mod sigv4;
pub mod website;
pub mod xml;
