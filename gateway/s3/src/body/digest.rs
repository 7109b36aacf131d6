//! All digests of a body in one pass, and their comparison with what the client claimed.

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
    /// Only where the whole body's hash is signed: it costs as much as all others but MD5.
    sha256: Option<(Sha256, [u8; 32])>,
}

impl BodyHasher {
    /// Computes what is claimed, and what is always kept.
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

    /// Takes the next bytes. Other bodies' MD5 may be computed meanwhile, and this one's later.
    pub async fn update(&mut self, piece: &Bytes) {
        self.len += piece.len() as u64;
        self.checksum.update_shared(piece);
        if let Some((sha256, _)) = &mut self.sha256 {
            sha256.update(piece);
        }
        self.md5.update(piece.clone()).await;
    }

    /// The digests, if they are what was claimed in the head and in the trailer. An MD5 that was not claimed is finished
    /// only when they are awaited.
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
            // Without its value a trailer would have been refused before.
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

/// As AWS does where the client names none.
const DEFAULT_ALGORITHM: ChecksumAlgorithm = ChecksumAlgorithm::Crc64Nvme;
