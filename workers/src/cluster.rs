//! Keeps a process consistent with its cluster: the storage nodes, the clock, the marks (counters
//! that detect a rollback of the database or a drive), and the master key.

pub mod clock_watch;
pub mod marks;
pub mod nodes;
pub mod rewrap;
