//! Computes all digests of a body in one pass, and compares them with the client's values.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{Either, ready};
use holdfast_digest::Md5Stream;
use sha2::{Digest, Sha256};

use crate::checksum::ChecksumHasher;
use crate::error::{ErrorCode, S3Error};
use crate::op::body::{BodyClaims, BodyDigests, ChecksumClaim, Claimed};
use crate::op::checksum::{Checksum, ChecksumAlgorithm};
use crate::sigv4::PayloadMode;

/// Computes a body's digests.
#[derive(Debug)]
pub struct BodyHasher {
    claims: BodyClaims,
    len: u64,
    md5: Md5Stream,
    checksum: ChecksumHasher,
    /// Computed only if the request signs the body's hash, because it costs as much as all other
    /// digests except MD5.
    sha256: Option<(Sha256, [u8; 32])>,
}

impl BodyHasher {
    /// Creates a hasher for the digests that the client declared and those that are always stored.
    pub fn new(claims: BodyClaims, payload: PayloadMode) -> Self {
        let algorithm = claims.checksum.algorithm().unwrap_or(DEFAULT_ALGORITHM);
        let sha256 = match payload {
            PayloadMode::Signed(expected) => Some((Sha256::new(), expected)),
            _ => None,
        };
        Self {
            claims,
            len: 0,
            md5: Md5Stream::new().with_threads(|work| drop(tokio::task::spawn_blocking(work))),
            checksum: ChecksumHasher::new(algorithm),
            sha256,
        }
    }

    /// Adds the next bytes. MD5 is batched across bodies, so this call may compute other bodies'
    /// MD5 and defer its own.
    pub async fn update(&mut self, piece: &Bytes) {
        self.len += piece.len() as u64;
        self.checksum.update_shared(piece);
        if let Some((sha256, _)) = &mut self.sha256 {
            sha256.update(piece);
        }
        self.md5.update(piece.clone()).await;
    }

    /// Verifies the digests against the values in the headers and the trailer, and returns a future
    /// for them. If the client sent no MD5, the MD5 is finished only when that future is awaited.
    pub async fn finish(
        self,
        in_trailer: Option<Checksum>,
    ) -> Result<impl Future<Output = BodyDigests>, S3Error> {
        if let Some((sha256, expected)) = self.sha256 {
            compare_sha256(sha256.finalize().into(), expected)?;
        }
        let md5 = match self.claims.md5 {
            Some(expected) => {
                compare_md5(self.md5.finish().await, expected)?;
                Either::Left(ready(expected))
            }
            None => Either::Right(self.md5.finish()),
        };
        let checksum = self.checksum.finish();
        let (claimed, expected) = match self.claims.checksum {
            ChecksumClaim::None => (Claimed::Default, None),
            ChecksumClaim::Algorithm(_) => (Claimed::ByClient, None),
            ChecksumClaim::Value(expected) => (Claimed::ByClient, Some(expected)),
            // A trailer that lacks the announced checksum has already been rejected.
            ChecksumClaim::Trailer(_) => (Claimed::ByClient, in_trailer),
        };
        if expected.is_some_and(|expected| expected != checksum) {
            return Err(S3Error::message(
                ErrorCode::BadDigest,
                format!(
                    "The {} you specified did not match the calculated checksum.",
                    checksum.algorithm.as_str()
                ),
            ));
        }
        Ok(md5.map(move |md5| BodyDigests {
            md5,
            object_len: self.len,
            checksum,
            claimed,
        }))
    }
}

fn compare_sha256(calculated: [u8; 32], expected: [u8; 32]) -> Result<(), S3Error> {
    if calculated == expected {
        return Ok(());
    }
    Err(S3Error::new(ErrorCode::XAmzContentSHA256Mismatch)
        .with("ClientComputedContentSHA256", hex::encode(expected))
        .with("S3ComputedContentSHA256", hex::encode(calculated)))
}

fn compare_md5(calculated: [u8; 16], expected: [u8; 16]) -> Result<(), S3Error> {
    if calculated == expected {
        return Ok(());
    }
    let message = "The Content-MD5 you specified did not match what we received.";
    Err(S3Error::message(ErrorCode::BadDigest, message)
        .with("ExpectedDigest", STANDARD.encode(expected))
        .with("CalculatedDigest", STANDARD.encode(calculated)))
}

/// The algorithm used if the client names none, as at AWS.
const DEFAULT_ALGORITHM: ChecksumAlgorithm = ChecksumAlgorithm::Crc64Nvme;
