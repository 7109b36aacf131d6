//! The background workers. They repair fragments, delete unreferenced data, count the blobs at
//! risk, and maintain the metadata.
//!
//! Besides the gateway, this is the only crate that uses both the metadata and the stored bytes.
//! Everything here is a [`Worker`], except the monitors of the clock and of this process's drives.
//! A worker runs in small steps, can be killed after any step, and never blocks a client's request.
//! Gateways pass work to the workers through rows in the metadata.

pub mod cleanup;
pub mod cluster;
pub mod config;
pub mod events;
pub mod healing;
pub mod placement;
pub mod recovery;
pub mod regions;
pub mod runner;
mod snapshots;
#[cfg(test)]
mod testing;
mod usage;
pub mod worker;

pub use cleanup::change_log::LogTrimmer;
pub use cleanup::lifecycle::{Lifecycle, LifecycleReport};
pub use cleanup::maintenance::MetadataMaintenance;
pub use cleanup::sweep::{SweepPolicy, Sweeper};
pub use cluster::clock_watch::ClockWatch;
pub use cluster::marks::{MarkError, Marker, Marks, RunningMarker};
pub use cluster::nodes::{NodeWatch, read_members};
pub use cluster::rewrap::Rewrapper;
pub use config::{ConfigError, WorkerConfig};
pub use events::{CommonEventFields, Notifier, WebhookBoard, WebhookStatus, check_webhook};
pub use healing::census::{Census, Misplaced, Risk};
pub use healing::inventory::{Inventory, InventoryReport, InventoryTiming};
pub use healing::local_drives::{DriveScrub, DriveWatch};
pub use healing::lost::LostDrives;
pub use healing::parity::{ParityReport, ParitySampler};
pub use healing::repair::{RepairBacklog, RepairHandle, RepairStatus, Repairer};
pub use healing::sample::{SampleReport, Sampler};
pub use placement::drain::{DrainHandle, Drainer, Draining, saved_drain_progress};
pub use placement::moves::MOVE_LEASE;
pub use placement::rebalance::{RebalanceHandle, Rebalancer};
pub use placement::reencode::{ReencodeHandle, ReencodeStatus, Reencoder};
pub use placement::relocate::Relocator;
pub use placement::spread::{SpreadHandle, Spreader};
pub use placement::task_queue::MoveWorker;
pub use regions::demand::plan::{Evictable, Plan, Space, Victim, WantedBlob};
pub use regions::demand::read_counts::{ReadCounts, Reads};
pub use regions::safe_points::SafePoints;
pub use regions::{Copier, CopyHelper};
pub use runner::lease::{LeaseTiming, Leases};
pub use runner::status::StatusHandle;
pub use runner::{Orders, WorkerState, WorkerStatus, Workers};
pub use snapshots::{HistoryCuts, HistoryJobs};
pub use usage::UsageHistory;
pub use worker::{Progress, ProgressCounts, WorkError, Worker};
