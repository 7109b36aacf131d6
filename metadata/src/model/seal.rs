//! The encryption of a blob's bytes, as the metadata records it. The metadata stores only wrapped
//! keys, and no key that can unwrap them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A sealed (encrypted) blob's data key and plaintext length. Slices count plaintext bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct Seal {
    /// The master key that wraps the data key; `None` for SSE-C and SSE-KMS.
    pub master_key: Option<String>,
    /// The wrapped data key, which only the holder of the wrapping key can read.
    pub wrapped_key: Vec<u8>,
    /// The length of the plaintext in bytes. The blob itself is longer.
    pub content_len: u64,
}

impl std::fmt::Debug for Seal {
    /// Omits the data key, even though it is wrapped.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Seal")
            .field("master_key", &self.master_key)
            .field("content_len", &self.content_len)
            .finish_non_exhaustive()
    }
}

/// How an object is encrypted, kept with its version (or its upload).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Encryption {
    /// With keys that the store manages (SSE-S3).
    ServerKey,
    /// With the customer's key (SSE-C). Only the values that verify that key are stored.
    CustomerKey {
        /// A random salt, in Base64.
        salt: String,
        /// A keyed hash of the salt, in Base64.
        code: String,
    },
    /// With an object key that a key service has wrapped (SSE-KMS). The object key wraps the blobs'
    /// keys, as a customer's key does.
    Kms(Box<KmsEncryption>),
}

/// How an object depends on a key service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KmsEncryption {
    /// The key as the client named it.
    pub key_id: String,
    /// The name of that key in the service.
    pub key_name: String,
    /// The encryption context.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub context: BTreeMap<String, String>,
    /// The object's key, as the service has wrapped it.
    pub wrapped: String,
}

/// A data key to be wrapped by another master key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrappedRow {
    /// The blob.
    pub blob: holdfast_types::BlobId,
    /// The master key that currently wraps the data key.
    pub master_key: String,
    /// The data key, wrapped by that master key.
    pub wrapped_key: Vec<u8>,
}

/// A data key that has been wrapped by a new master key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rewrapped {
    /// The row as it was read.
    pub row: WrappedRow,
    /// The data key, wrapped by the new master key.
    pub wrapped_key: Vec<u8>,
}

/// A master key and its use. The metadata knows the key only by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MasterKeyUse {
    /// Its name.
    pub key: String,
    /// Whether it was retired: nothing may be wrapped by it any more.
    pub retired: bool,
    /// How many blobs' keys it wraps, counted up to [`MasterKeyUse::COUNTED`].
    pub blobs: u64,
    /// How many secrets of access keys it encrypts.
    pub secrets: u64,
}

impl MasterKeyUse {
    /// The limit of the count, which keeps its index scan to a fraction of a second.
    pub const COUNTED: u64 = 1_000_000;
}
