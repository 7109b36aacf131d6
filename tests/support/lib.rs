//! The test kit: launchers for the real binary, clusters and PostgreSQL, a small signed client, digests, XML and
//! seeded randomness. It uses none of Holdfast's own code, so a mistake in the product is not repeated here.

pub mod admin;
pub mod client;
pub mod clock;
pub mod cluster;
pub mod digest;
pub mod drives;
pub mod findings;
pub mod form;
pub mod http;
pub mod iam;
pub mod lab;
pub mod links;
pub mod manual;
pub mod patroni;
pub mod postgres;
pub mod postgres_server;
pub mod random;
pub mod server;
pub mod verdict;
pub mod verify;
pub mod xml;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// The top folder of the sources. It is found at run time, because long runs test a copy of the checkout.
pub fn root() -> &'static Path {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        let folder = std::env::current_dir().expect("there is a working directory");
        let root = folder.ancestors().find(|it| it.join("Cargo.lock").exists());
        root.expect("tests start in their crate's folder").into()
    });
    &ROOT
}

/// Reports that this test is skipped. Unlike `eprintln!`, this is not captured, so `cargo test`
/// shows it for a test that passes.
pub fn report_skip(reason: &str) {
    let thread = std::thread::current();
    let line = format!("\nskipped: {reason} ({})\n", thread.name().unwrap_or("?"));
    let _closed = std::io::stderr().write_all(line.as_bytes());
}
