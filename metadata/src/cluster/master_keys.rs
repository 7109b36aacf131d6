//! Master keys, and the data keys that they wrap.

pub(crate) mod commands;
mod methods;
mod queries;
pub(crate) mod wrapping_key;
