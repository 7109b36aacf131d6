//! The API for imports and links.

pub mod differences;
pub mod imports;
pub mod registry;
pub mod routes;
