//! The API for the settings of the whole store, its certificate and its master keys.

pub mod applied;
pub mod gateways;
pub mod https;
pub mod master_keys;
