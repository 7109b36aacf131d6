//! Settings of the whole store.

pub(crate) mod commands;
mod methods;
pub(crate) mod queries;
