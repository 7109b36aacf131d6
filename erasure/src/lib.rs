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
mod background;
mod balance;
mod blobs;
mod budget;
mod check;
mod coder;
mod counters;
mod delete;
pub mod durability;
mod failure;
mod get;
mod get_small;
mod health;
mod location;
mod nearest;
mod parity;
mod placement;
mod pools;
mod put;
mod quorum;
mod readers;
mod reading;
mod rebuild;
pub mod room;
mod route;
mod run;
mod slow_drives;
mod spread;
mod stripe;
pub mod what_if;
mod writer;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

pub use balance::{BalancePlan, DriveUsage};
pub use blobs::{Blobs, Config, MemoryUse};
pub use budget::{Budget, Busy, Share, Sharer};
pub use check::FragmentCheck;
pub use counters::Counters;
pub use delete::Deletion;
pub use failure::{Damage, DebtObserver, FragmentFailure, FragmentReport, NoObserver};
pub use get::{BlobStream, GetError};
pub use location::MalformedPlacement;
pub use parity::ParityCheck;
pub use placement::TooFewDrives;
pub use put::{Debt, MultiRegionPutError, PutError, PutSpec, QuorumLost, Receipt, Stray};
pub use readers::{OpenReads, Reader, Readers};
pub use rebuild::{CopyError, RebuildError, Rebuilt};
pub use spread::{FragmentMove, Spread};
