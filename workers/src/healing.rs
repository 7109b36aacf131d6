//! Finds missing and damaged fragments, and rebuilds them.

pub mod census;
mod file_check;
pub mod inventory;
pub mod local_drives;
pub mod loss_impact;
pub mod lost;
pub mod parity;
pub mod repair;
pub mod sample;
pub mod verify;
