//! Storage policies, and their assignment to buckets.

pub(crate) mod commands;
