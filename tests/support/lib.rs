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
pub mod verify;
pub mod xml;

/// The top folder of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
