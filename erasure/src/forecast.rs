//! Predictions from a layout and a set of drives: the usable space, the failures that are survived,
//! and the probability of a loss.

pub mod durability;
pub mod room;
pub mod what_if;
