//! The bodies of requests and responses.

pub(crate) mod backlog;
pub(crate) mod request;
pub(crate) mod response;
pub(crate) mod splice;
