//! End-to-end test scenarios ("stories") that run the real binary.
//!
//! All stories are modules of one test binary, because linking is expensive. `tests/run` runs each
//! story in its own process, and `tests/parts.toml` assigns the stories to parts. `cargo test` runs
//! only the few stories without `#[ignore]`.

use holdfast_test_support as support;

mod stories;
