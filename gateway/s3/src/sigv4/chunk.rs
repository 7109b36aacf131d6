//! Verifies chunk signatures. Each is chained to the previous one, and the first to the request's
//! signature.
//!
//! The chain prevents dropping, repeating or reordering chunks. The final chunk is empty and also
//! signed, which prevents truncating or extending the body.

use super::key::{SigningContext, sha256_hex};

/// Checks a request's chunk signatures in order.
#[derive(Debug)]
pub struct ChunkSigner {
    context: SigningContext,
    previous: String,
}

impl ChunkSigner {
    /// Starts the chain at the request's own signature.
    pub fn new(context: SigningContext) -> Self {
        let previous = context.seed_signature.clone();
        Self { context, previous }
    }

    /// Returns whether `signature` is valid for the next chunk, whose data hashes to `data_sha256`.
    #[must_use]
    pub fn verify_chunk(&mut self, data_sha256: &[u8; 32], signature: &str) -> bool {
        let to_sign = format!(
            "AWS4-HMAC-SHA256-PAYLOAD\n{}\n{}\n{}\n{}\n{}",
            self.context.date,
            self.context.scope,
            self.previous,
            sha256_hex(b""),
            hex::encode(data_sha256),
        );
        self.advance(&to_sign, signature)
    }

    /// Returns whether `signature` is valid for the trailer, which is given as `name:value\n` lines
    /// in order.
    #[must_use]
    pub fn verify_trailer(&mut self, canonical_trailer: &[u8], signature: &str) -> bool {
        let to_sign = format!(
            "AWS4-HMAC-SHA256-TRAILER\n{}\n{}\n{}\n{}",
            self.context.date,
            self.context.scope,
            self.previous,
            sha256_hex(canonical_trailer),
        );
        self.advance(&to_sign, signature)
    }

    fn advance(&mut self, to_sign: &str, signature: &str) -> bool {
        let is_valid = self.context.key.verify(to_sign, signature);
        if is_valid {
            signature.clone_into(&mut self.previous);
        }
        is_valid
    }
}
