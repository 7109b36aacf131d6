//! Copies of the metadata, and the ways to rebuild the database from them: backups, the journals on
//! the drives, and a move to another database.

pub mod backup;
pub mod drill;
pub mod image;
pub mod journal;
pub mod restore_points;
pub mod row_journal;
pub mod transfer;
