//! Serves S3, IAM and STS requests: authorization, operations, audit and rate limits.

pub mod access;
pub mod audit;
pub mod credentials;
pub mod iam_api;
pub mod kms;
pub mod listeners;
pub mod metrics;
pub mod ops;
pub mod outcomes;
pub mod pipeline;
pub mod rate;
pub mod request;
pub mod usage;
