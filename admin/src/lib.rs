//! The admin API: the handlers with which operators and their programs inspect and control a
//! running Holdfast.
//!
//! The API is JSON under `/admin/v1`. Each request is signed with SigV4 for the service
//! `holdfast-admin`, so an S3 signature is not valid here, and vice versa. The signature is checked
//! before the route is looked up, so a client without a key can't learn which routes exist. The
//! routes that need no signature, `/healthz`, `/readyz` and `/metrics`, are in `http::open`.
//!
//! To add a route, add a row to `endpoints!` in `holdfast-admin-api`, and a name to `handlers!` in
//! the file of its topic here.
//!
//! Modules import in one direction: `server`, `router`, the handlers, `state`, then the components
//! that the state holds.

pub mod alerts;
mod audit;
mod buckets;
mod catalog;
pub mod findings;
mod grants;
mod http;
mod iam;
mod links;
pub mod maintenance;
pub mod metrics;
pub mod regions;
pub mod settings;
mod snapshots;
mod state;
pub mod status;
pub mod storage;
#[cfg(test)]
mod tests;
mod usage;
mod webhooks;

pub use self::catalog::{AdminFacts, Catalog};
pub use self::http::access::{AllowedActions, allowed_actions};
pub use self::http::front::{BalancerCheck, GatewayFront, LocalWorker, WaitingFront, watch_peers};
pub use self::http::listener::{AdminService, serve_admin};
pub use self::http::open::{MetricsReaders, check_token_file};
pub use self::http::origin::Origin;
pub use self::http::server::Api;
pub use self::iam::directory_check::DirectoryCheck;
pub use self::iam::keys::{KeyPair, ROOT_KEY_DESCRIPTION};
pub use self::state::Admin;
pub use self::status::outcomes::RequestHealth;
pub use self::status::outcomes::prober::Prober;
pub use self::status::writability::PolicyCache;
