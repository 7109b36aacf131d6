//! The metadata database: buckets, versions, blobs, placements, policies, topology and the change
//! log.
//!
//! [`Metadata`] is the handle. [`command`] defines the commands that it accepts, and [`model`] the
//! values that it stores. The same commands and queries run on two databases, SQLite and
//! PostgreSQL, and pass one conformance suite on both.
//!
//! Each feature has one folder. Its root module defines its types. Its submodules are `commands`
//! and `queries` (the writes and the reads of one transaction), `table` (the statements on one
//! table) and `methods` (methods of the handle that need more than one transaction, or a cache).
//! Every query is bounded by its LIMIT, or by the rows of one key or blob.
//!
//! Below the features are `sql` (a transaction on either database), `engine` (runs transactions)
//! and `schema`.

pub mod buckets;
mod cleanup;
pub mod cluster;
pub mod command;
mod config;
mod engine;
pub mod error;
pub mod events;
pub mod grants;
pub mod handle;
pub mod identity;
pub mod imports;
pub mod links;
pub mod model;
pub mod objects;
pub mod placement;
pub mod recovery;
pub mod regions;
pub mod repair;
mod schema;
pub mod snapshots;
mod sql;
mod uploads;
pub mod usage;

pub use config::postgres_url::{NotPostgres, PostgresConfigError, PostgresUrl};
pub use config::{Failover, MetadataConfig};
pub use engine::commits::{MAY_HAVE_TAKEN_EFFECT, may_have_committed, watch_commits};
pub use engine::hook::StatementHook;
pub use engine::servers::{
    ConnectFailure, DatabaseProbe, DatabaseServer, ServerProbe, ServerState,
};
pub use engine::sole_server::SoleServer;
pub use error::{ErrorKind, JournalNotRunning, MetadataError, NotReady, OpenError};
pub use handle::{ImageStream, LocalView, Metadata, UploadEntry, UploadPage};
pub use holdfast_model::read_mode::{InvalidReadMode, ReadMode};
pub use holdfast_model::session::{InvalidSessionToken, LogPosition, SessionToken};
pub use holdfast_model::storage_class;
pub use identity::context::cache::{CacheUse, ContextStatus};
