//! The metadata's value types, for crates that must not depend on its database code: the S3
//! protocol and the admin API contract. `holdfast-metadata` re-exports those that its own interface
//! uses.
//!
//! Nothing here does I/O. Types that storage nodes need belong in `holdfast-types`.

pub mod audit;
pub mod bandwidth;
pub mod bucket_name;
pub mod change;
pub mod history;
pub mod id;
pub mod ldap;
pub mod links;
pub mod notification;
pub mod oidc;
pub mod policy;
pub mod read_mode;
pub mod reencode;
pub mod regions;
pub mod route;
pub mod session;
pub mod share;
pub mod status;
pub mod storage_class;
pub mod timestamp;
pub mod usage;
pub mod verification;
