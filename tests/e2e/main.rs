//! End-to-end stories over the real binary.
//!
//! One test binary with a module for each story, because linking is what costs. `tests/run` runs
//! each story in a process of its own, and `tests/parts.toml` assigns the stories to parts.
//! `cargo test` runs only the few stories without `#[ignore]`.

use holdfast_test_support as support;

mod stories;
