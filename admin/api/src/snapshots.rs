//! The API for snapshots, history and forks.
//!
//! *History* is the past states that a bucket keeps: its snapshots, and a window in which every
//! second can be read. A *fork* is a writable bucket that starts as a past state of another bucket,
//! its *base*.

pub mod changes;
pub mod forks;
pub mod history;
pub mod named;
pub mod restores;
