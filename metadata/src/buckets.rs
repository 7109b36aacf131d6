//! Buckets and their settings: owners, quotas, rate limits, storage policies and lifecycle rules.

pub(crate) mod commands;
pub mod lifecycle;
mod methods;
pub mod mode;
pub(crate) mod owner;
pub(crate) mod policies;
pub(crate) mod queries;
pub(crate) mod quota;
pub(crate) mod rate_limits;
pub(crate) mod settings;
