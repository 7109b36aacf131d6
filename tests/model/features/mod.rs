//! Steps of the features beyond ordinary S3. They put buckets into states in which the steps of [`crate::s3`] continue.

mod cancellations;
mod concurrency;
mod crash;
mod forks;
pub(crate) mod groups;
pub(crate) mod imports;
pub(crate) mod kms;
pub(crate) mod links;
pub(crate) mod restores;
pub(crate) mod sessions;
pub(crate) mod snapshots;
mod transfers;
