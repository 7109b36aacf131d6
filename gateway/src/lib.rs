//! S3 in front: protocol, auth and operations.

pub mod access;
pub mod audit;
pub mod credentials;
pub mod iam;
pub mod kms;
pub mod listeners;
pub mod metrics;
pub mod oidc;
pub mod ops;
pub mod rate;
pub mod request;
pub mod s3;
