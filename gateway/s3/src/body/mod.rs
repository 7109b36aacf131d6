//! Decodes and verifies request bodies.
//!
//! A body is sent plain, in signed chunks, or in chunks with a trailer, and the client may declare
//! digests for it. The stream that [`object_body`] returns yields decoded bytes as they arrive,
//! whatever the size of the client's chunks. Memory is therefore bounded by one piece of input.
//!
//! As a result, bytes are yielded before the signature that covers them is verified. A consumer may
//! stage them, but must not publish them until the stream has ended without an `Err`. As a second
//! line of defence, the last piece is withheld until everything has been verified. Even a consumer
//! that only counts bytes therefore never receives a complete unverified body.

mod blocks;
mod chunked;
mod digest;
mod framing;
mod reader;
#[cfg(test)]
mod tests;
mod trailer;

pub use digest::BodyHasher;
pub(crate) use reader::body_error;
pub use reader::{object_body, read_small, streamed_body};
