//! Runs S3 requests. `holdfast_s3` parses them and writes their responses.
//!
//! [`pipeline`] routes, authenticates and authorizes a request. [`dispatch`] passes the parsed operation to a
//! [`service::S3Service`].

pub mod dispatch;
pub mod pipeline;
pub mod service;
