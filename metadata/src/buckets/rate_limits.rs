//! Rate limits of accounts, buckets and access keys.

pub(crate) mod commands;
mod methods;
mod queries;
