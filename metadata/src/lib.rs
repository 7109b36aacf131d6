//! The metadata database: buckets, versions, blobs, placements, policies, topology and the change
//! log.
//!
//! [`Metadata`] is the handle. [`command`] defines the commands that it accepts, and [`model`] the
//! values that it stores. The same commands and queries run on two databases, SQLite and
//! PostgreSQL, and pass one conformance suite on both.
//!
//! Each layer uses the layers before it: `model` (values), `sql` (a transaction on either
//! database), `tables` (the statements on one table), `queries` and `commands` (the reads and
//! writes of one transaction), `engine` (runs them), `handle`.

pub mod audit;
pub mod backup;
pub mod bucket_mode;
pub mod clock_guard;
pub mod cluster;
pub mod command;
mod commands;
mod config;
pub mod console;
mod context_cache;
pub mod drill;
mod drive_numbers;
pub mod drives;
mod engine;
pub mod error;
pub mod foreign;
pub mod groups;
pub mod handle;
pub mod hook;
pub mod identity;
pub mod image;
pub mod imports;
pub mod inventory;
pub mod journal;
pub mod lease;
pub mod lifecycle;
pub mod links;
pub mod marks;
pub mod membership;
pub mod model;
pub mod move_tasks;
pub mod notification;
mod pin;
pub mod placement_index;
mod postgres_url;
pub mod protection;
mod queries;
pub mod queues;
pub mod reencode;
pub mod regions;
pub mod repair;
pub mod restore_points;
pub mod row_journal;
mod rule_cache;
pub mod samples;
mod schema;
mod servers;
pub mod snapshots;
mod sql;
mod tables;
pub mod transfer;
mod versions;
pub mod vitals;
pub mod walk;
pub mod write_order;

pub use config::{Failover, MetadataConfig};
pub use context_cache::{CacheUse, ContextStatus};
pub use engine::commits::{MAY_HAVE_TAKEN_EFFECT, may_have_committed, watch_commits};
pub use engine::sole_server::SoleServer;
pub use error::{ErrorKind, MetadataError, OpenError};
pub use handle::{ImageStream, LocalView, Metadata, UploadEntry, UploadPage};
pub use holdfast_model::read_mode::{InvalidReadMode, ReadMode};
pub use holdfast_model::session::{InvalidSessionToken, LogPosition, SessionToken};
pub use holdfast_model::storage_class;
pub use hook::StatementHook;
pub use postgres_url::{NotPostgres, PostgresUrl};
pub use servers::{ConnectFailure, DatabaseProbe, DatabaseServer, ServerProbe, ServerState};
