//! The background workers. They repair fragments, delete unreferenced data, count the blobs at
//! risk, and maintain the metadata.
//!
//! Besides the gateway, this is the only crate that uses both the metadata and the stored bytes.
//! Everything here is a [`Worker`], except the monitors of the clock and of this process's drives.
//! A worker runs in small steps, can be killed after any step, and never blocks a client's request.
//! Gateways pass work to the workers through rows in the metadata.

pub mod census;
pub mod change_log;
pub mod chore;
pub mod clock_watch;
pub mod config;
mod crew;
#[cfg(test)]
mod cuts;
pub mod drain;
pub mod drill;
mod file_check;
mod history;
pub mod inventory;
pub mod journal;
pub mod lease;
pub mod lifecycle;
pub mod local_drives;
pub mod lost;
pub mod marks;
mod moves;
pub mod nodes;
pub mod notify;
pub mod parity;
pub mod rebalance;
pub mod reencode;
pub mod regions;
mod relocate;
pub mod repair;
pub mod rewrap;
mod rewrite;
pub mod runner;
mod safe_points;
pub mod sample;
pub mod spread;
pub mod stake;
mod status;
pub mod sweep;
#[cfg(test)]
mod testing;
pub mod verify;
pub mod worker;

pub use census::{Census, Misplaced, Risk};
pub use change_log::{CHANGE_LOG_BOUNDS, LogTrimmer};
pub use chore::MetadataMaintenance;
pub use clock_watch::ClockWatch;
pub use config::{ConfigError, WorkerConfig};
pub use crew::MoveWorker;
pub use drain::{DrainHandle, Drainer, Draining, told_draining};
pub use history::{HistoryCuts, HistoryJobs};
pub use inventory::{Inventory, InventoryReport, Patience};
pub use lease::{Leases, Terms};
pub use lifecycle::{Lifecycle, LifecycleReport};
pub use local_drives::{DriveScrub, DriveWatch};
pub use lost::LostDrives;
pub use marks::{MarkError, Marker, Marks, RunningMarker};
pub use moves::MOVING;
pub use nodes::{NodeWatch, read_members};
pub use notify::{EventFacts, Notifier, WebhookBoard, WebhookStatus};
pub use parity::{ParityReport, ParitySampler};
pub use rebalance::{RebalanceHandle, Rebalancer};
pub use reencode::{ReencodeHandle, ReencodeStatus, Reencoder};
pub use regions::{Copier, CopyHelper};
pub use relocate::Relocator;
pub use repair::{Owed, RepairHandle, RepairStatus, Repairer};
pub use rewrap::Rewrapper;
pub use runner::{Orders, WorkerState, WorkerStatus, Workers};
pub use safe_points::SafePoints;
pub use sample::{SampleReport, Sampler};
pub use spread::{SpreadHandle, Spreader};
pub use status::StatusHandle;
pub use sweep::{SweepPolicy, Sweeper};
pub use worker::{Advance, Progress, WorkError, Worker};
