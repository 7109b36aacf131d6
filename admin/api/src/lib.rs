//! The contract of the admin API: its endpoints, and the bodies of their requests and responses.
//!
//! The server (`holdfast-admin`) and the command line (`holdfast-admin-cli`) share it, so it imports no server crate.
//! Fields are only ever added, because programs read them. See [`endpoint`] for adding a route.

pub mod alerts;
pub mod api;
pub mod audit;
pub mod buckets;
pub mod endpoint;
pub mod error;
pub mod findings;
pub mod grants;
pub mod iam;
pub mod links;
pub mod maintenance;
#[cfg(test)]
mod openapi;
pub mod regions;
pub mod settings;
pub mod snapshots;
pub mod status;
pub mod storage;
pub mod units;
pub mod usage;
pub mod webhooks;

/// The service that admin requests are signed for.
pub const ADMIN_SERVICE: &str = "holdfast-admin";

/// The storage policy of buckets that are created without one. It is created at the first start.
pub const DEFAULT_POLICY: &str = "default";

/// The region of a store whose configuration names none.
pub const DEFAULT_REGION: &str = "us-east-1";

pub use holdfast_s3::name::prefix_warning;
