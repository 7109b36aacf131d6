//! The contract of the admin API: its endpoints, and the bodies of their requests and responses.
//!
//! The server (`holdfast-admin`) and the command line (`holdfast-admin-cli`) share it, so it imports no server crate.
//! Fields are only ever added, because programs read them. See [`endpoint`] for adding a route.

pub mod account_limits;
pub mod alerts;
pub mod api;
pub mod applied;
pub mod audit;
pub mod backups;
pub mod bandwidth;
pub mod buckets;
pub mod clock;
pub mod drives;
pub mod endpoint;
pub mod error;
pub mod findings;
pub mod gateway_settings;
pub mod https;
pub mod iam;
pub mod keys;
pub mod links;
pub mod master_keys;
pub mod nodes;
#[cfg(test)]
mod openapi;
pub mod policies;
pub mod probes;
pub mod promise;
pub mod quotas;
pub mod rate_limits;
pub mod read_modes;
pub mod reencodes;
pub mod regions;
pub mod retention;
pub mod route;
pub mod snapshots;
pub mod space;
pub mod status;
pub mod topology;
pub mod traffic;
pub mod units;
pub mod verification;
pub mod webhooks;
pub mod workers;

/// The service that admin requests are signed for.
pub const ADMIN_SERVICE: &str = "holdfast-admin";

/// The storage policy of buckets that are created without one. It is created at the first start.
pub const DEFAULT_POLICY: &str = "default";

/// The region of a store whose configuration names none.
pub const DEFAULT_REGION: &str = "us-east-1";

pub use holdfast_s3::name::prefix_warning;
