//! The machine's clocks and memory.

pub(crate) mod clock;
pub(crate) mod memory;
