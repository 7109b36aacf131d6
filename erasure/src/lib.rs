//! The data path, which converts byte streams to fragments and back: striping, placement, put, get
//! and rebuild.
//!
//! [`Blobs`] writes a stream with a given layout to the drives of a
//! [`FragmentStore`](holdfast_types::FragmentStore), and returns a receipt that says where the
//! fragments are. It knows nothing about objects or metadata. Memory is bounded by one budget
//! ([`Config`]). The first byte of a read waits only for one block, not for the whole object. Every
//! returned byte has been verified. Missing, corrupt or slow blocks are rebuilt from other blocks
//! during the read, and damage is reported.
//!
//! Fragment `i` consists of block `i` of every stripe. The arithmetic is in
//! [`holdfast_types::layout`].

mod activity;
mod blobs;
mod budget;
mod coder;
mod counters;
mod delete;
mod failure;
pub mod forecast;
mod get;
mod health;
mod location;
mod placement;
mod put;
mod rebuild;
mod stripe;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use blobs::{Blobs, Config, MemoryUse};
pub use budget::{Budget, Busy, Share, Sharer};
pub use counters::Counters;
pub use delete::Deletion;
pub use failure::{Damage, DebtObserver, FragmentFailure, FragmentReport, NoObserver};
pub use get::readers::{OpenReads, Reader, Readers};
pub use get::{BlobStream, GetError};
pub use location::MalformedPlacement;
pub use placement::TooFewDrives;
pub use placement::balance::{BalancePlan, DriveUsage};
pub use placement::spread::{FragmentMove, Spread};
pub use put::{Debt, MultiRegionPutError, PutError, PutSpec, QuorumLost, Receipt, Stray};
pub use rebuild::check::FragmentCheck;
pub use rebuild::parity::ParityCheck;
pub use rebuild::{CopyError, RebuildError, RebuildOutcome};
