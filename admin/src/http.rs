//! The admin API's listener: authentication, authorization, routing and responses.

pub(crate) mod access;
pub(crate) mod auth;
pub(crate) mod error;
pub(crate) mod front;
pub(crate) mod listener;
pub(crate) mod listing;
pub(crate) mod open;
pub(crate) mod origin;
pub(crate) mod peer;
pub(crate) mod response;
pub(crate) mod route;
mod router;
pub(crate) mod server;
