//! Tests the S3 operations against a gateway with SQLite and six in-memory drives.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

mod access;
mod buckets;
mod copied_parts;
mod copies;
mod deletes;
mod drives;
mod encrypted;
mod get_objects;
mod lab;
mod lists;
mod meetings;
mod nearest;
mod parts;
mod puts;
mod races;
mod reads;
mod script;
mod streams;
mod tags;
