//! The admin API: the handlers with which operators and their programs inspect and control a
//! running Holdfast.
//!
//! The API is JSON under `/admin/v1`. Each request is signed with SigV4 for the service
//! `holdfast-admin`, so an S3 signature is not valid here, and vice versa. The signature is checked
//! before the route is looked up, so a client without a key can't learn which routes exist. The
//! routes that need no signature, `/healthz`, `/readyz` and `/metrics`, are in `open`.
//!
//! To add a route, add a row to `endpoints!` in `holdfast-admin-api`, and a name to `handlers!` in
//! the file of its topic here.
//!
//! Modules import in one direction: `server`, `router`, the handlers, `state`, then the components
//! that the state holds.

mod access;
mod account_limits;
pub mod alerts;
mod applied;
mod audit;
mod auth;
pub mod backups;
mod bandwidth;
mod buckets;
mod catalog;
mod clock;
pub mod drives;
mod error;
pub mod findings;
pub mod forecast;
mod front;
pub mod gateway_settings;
pub mod https;
mod iam;
pub mod journal_size;
mod keys;
pub mod lag_history;
mod links;
mod listener;
mod listing;
pub mod master_keys;
pub mod metrics;
pub mod nodes;
mod open;
mod orders;
mod origin;
mod outcomes;
mod peer;
mod placement;
mod policies;
mod probes;
mod promise;
mod quotas;
mod rate_limits;
mod read_modes;
mod readiness;
mod reencodes;
mod regions;
mod response;
mod retention;
mod room;
mod route;
mod router;
mod sampled;
mod server;
mod snapshots;
mod space;
mod state;
mod status;
#[cfg(test)]
mod tests;
mod topology;
pub mod traffic;
mod unreadable;
pub mod upkeep;
pub mod verification;
mod webhooks;
mod workers;
mod writability;

pub use self::access::allowed_actions;
pub use self::catalog::{AdminFacts, Catalog};
pub use self::front::{BalancerCheck, GatewayFront, LocalWorker, WaitingFront, watch_peers};
pub use self::keys::{KeyPair, ROOT_KEY_DESCRIPTION};
pub use self::listener::{AdminService, serve_admin};
pub use self::open::{MetricsReaders, check_token_file};
pub use self::origin::Origin;
pub use self::outcomes::RequestHealth;
pub use self::outcomes::prober::Prober;
pub use self::server::Api;
pub use self::state::Admin;
pub use self::writability::PolicyCache;
