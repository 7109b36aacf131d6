//! Server-side encryption and decryption of blob content.
//!
//! A *sealed blob* is content split into chunks of 64 KiB. Each chunk is encrypted and
//! authenticated with AES-256-GCM under a random *data key*, which is used for this blob only. To
//! *open* a chunk is to verify and decrypt it.
//!
//! The data key is stored *wrapped* (encrypted) in the blob's metadata. It is wrapped either by a
//! *master key* of the [`Keyring`] (SSE-S3), or by the key that the customer sends with each
//! request (SSE-C), which is never stored. Changing the master key therefore rewraps about 60 bytes
//! per blob and does not touch the content. A range read opens only the chunks that the range
//! overlaps.
//!
//! This crate does no I/O and knows nothing about S3. No plaintext is returned before its chunk's
//! tag is verified. The chunk format is the STREAM construction (Hoang, Reyhanitabar, Rogaway,
//! Vizár: "Online Authenticated-Encryption and its Nonce-Reuse Misuse-Resistance", 2015) as `age`
//! uses it.

mod access_secret;
mod block;
mod chunk;
mod customer;
mod fingerprint;
mod key;
mod keyring;
mod opening;
mod seal;
mod session_secret;
pub mod shares;
mod span;

pub use access_secret::SecretError;
pub use block::BlockKey;
pub use chunk::Tampered;
pub use customer::{CustomerKey, KeyVerifier};
pub use fingerprint::Fingerprint;
pub use key::{DataKey, UnwrapError, WrappedKey};
pub use keyring::{BadKeyring, Keyring, MasterKey, MasterKeyId, NoWrappingKey, UnknownMasterKey};
pub use opening::{Open, OpenError};
pub use seal::Seal;
pub use session_secret::SessionSalt;
pub use span::{CHUNK_LEN, Span, TAG_LEN, sealed_len};
