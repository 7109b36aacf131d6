//! The drives of `serve`: their folders, and how they are found and opened.

pub(crate) mod adoption;
pub(crate) mod folders;
pub(crate) mod links;
pub(crate) mod open;
