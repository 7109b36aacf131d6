//! Replication to other buckets, in this store or at another S3 service. See
//! `docs/internals/adr/0027-links-replicate-state.md`.
//!
//! A *link* is another S3 service, registered with its address and an access key. A *route*
//! replicates one bucket to one destination bucket. The change log only says which keys to *visit*,
//! that is, to check for unsent versions. The data to send follows from a key's versions and the
//! route's *receipts*, which record what the destination has acknowledged. A repeated visit
//! therefore sends nothing twice.

pub(crate) mod differences;
pub(crate) mod extra_keys;
mod methods;
pub(crate) mod mirror;
mod model;
pub(crate) mod place;
pub(crate) mod queue;
pub(crate) mod registry;
pub(crate) mod routes;
mod starts;
pub(crate) mod status;

pub use differences::{Choice, Difference, DifferenceKind, DifferenceRecord, Pair, Subject};
pub use holdfast_model::route::{Destination, LinkRule, Person, RoutePlan, RuleAuthor};
pub use model::{Comparison, Conflict, Link, LinkSettings, QueuedKey, Receipt, Route, RouteStatus};
