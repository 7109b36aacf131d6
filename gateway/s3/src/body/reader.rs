//! Combines a body's input, decoder and digests into one stream.
//!
//! Bytes are yielded before their signature and checksums are verified. The last piece is withheld
//! until they are, so a consumer never receives a complete body that is invalid.

use std::pin::Pin;

use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::try_unfold;
use holdfast_net::server::BodyError;
use http::HeaderMap;
use http_body::Body;
use http_body_util::BodyExt;

use super::blocks::Blocks;
use super::chunked::ChunkedDecoder;
use super::digest::BodyHasher;
use super::framing::Framing;
use crate::error::{ErrorCode, S3Error};
use crate::op::body::{BodyClaims, DigestSlot, ObjectBody};
use crate::op::checksum::{Checksum, ChecksumAlgorithm};
use crate::op::object::MAX_SINGLE_BODY_LEN;
use crate::sigv4::{AuthError, ChunkSigner, Payload, PayloadMode};

/// Returns the body of a PutObject or an UploadPart as a stream that verifies it while it is read.
///
/// # Errors
/// Errors visible in the headers: no length (411), a length above [`MAX_SINGLE_BODY_LEN`], or an
/// unannounced or unknown trailer. All other errors are reported by the stream.
pub fn object_body<B>(
    headers: &HeaderMap,
    payload: impl Into<Payload>,
    claims: BodyClaims,
    raw: B,
) -> Result<ObjectBody, S3Error>
where
    B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
{
    let payload = payload.into();
    let framing =
        Framing::of(headers, payload.mode, &claims.checksum)?.at_most(MAX_SINGLE_BODY_LEN)?;
    let reader = BodyReader::new(framing, payload, claims, DigestSlot::new(), raw)?;
    Ok(reader.into_body(framing.decoded_len))
}

/// Returns the body of a PutObject that declares no length. The result's `len` is only an upper
/// bound.
///
/// `raw` must end in an error unless the client has marked the end, as HTTP/1.1's chunked encoding
/// does.
///
/// # Errors
/// As [`object_body`]. An `aws-chunked` body still needs a declared length.
pub fn streamed_body<B>(
    headers: &HeaderMap,
    payload: Payload,
    claims: BodyClaims,
    raw: B,
) -> Result<ObjectBody, S3Error>
where
    B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
{
    match Framing::of(headers, payload.mode, &claims.checksum) {
        Err(error)
            if error.code() != ErrorCode::MissingContentLength || payload.mode.is_chunked() =>
        {
            return Err(error);
        }
        _ => {}
    }
    let framing = Framing {
        decoded_len: 0,
        trailer: None,
    };
    let mut reader = BodyReader::new(framing, payload, claims, DigestSlot::new(), raw)?;
    // Without a declared length the last piece can't be recognised, so none is withheld.
    reader.unhashed_len = u64::MAX;
    if let Some(verification) = &mut reader.verification {
        verification.decoder = Decoder::OpenEnded { len: 0 };
    }
    Ok(reader.into_body(MAX_SINGLE_BODY_LEN))
}

/// Reads and verifies a whole body of at most `limit` bytes, such as an XML document. Returns no
/// bytes for a request without a body.
///
/// # Errors
/// As [`object_body`], and `MaxMessageLengthExceeded` if the body is longer than `limit`.
pub async fn read_small<B>(
    headers: &HeaderMap,
    payload: impl Into<Payload>,
    claims: BodyClaims,
    raw: B,
    limit: u64,
) -> Result<Bytes, S3Error>
where
    B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
{
    let payload = payload.into();
    let framing = match Framing::of(headers, payload.mode, &claims.checksum) {
        // Many clients omit the length when they send no body.
        Err(error) if error.code() == ErrorCode::MissingContentLength && raw.is_end_stream() => {
            Framing {
                decoded_len: 0,
                trailer: None,
            }
        }
        framing => framing?,
    };
    if framing.decoded_len > limit {
        return Err(S3Error::new(ErrorCode::MaxMessageLengthExceeded)
            .with("MaxMessageLengthBytes", limit.to_string()));
    }
    let mut reader = BodyReader::new(framing, payload, claims, DigestSlot::new(), raw)?;
    let mut whole = BytesMut::new();
    while let Some(piece) = reader.next().await? {
        whole.extend_from_slice(&piece);
    }
    Ok(whole.freeze())
}

struct BodyReader {
    raw: Pin<Box<dyn Body<Data = Bytes, Error = BodyError> + Send>>,
    /// Input that is not decoded yet.
    input: Bytes,
    /// Number of body bytes not yet hashed.
    unhashed_len: u64,
    /// The body's last piece, which is withheld until the end has been verified.
    withheld: Option<Bytes>,
    slot: DigestSlot,
    /// `None` once the end has been verified.
    verification: Option<Verification>,
}

/// The state that the final verification consumes.
struct Verification {
    decoder: Decoder,
    blocks: Blocks,
    hasher: BodyHasher,
    trailer: Option<ChecksumAlgorithm>,
}

enum Decoder {
    Plain { remaining: u64 },
    OpenEnded { len: u64 },
    Chunked(Box<ChunkedDecoder>),
}

impl BodyReader {
    fn new<B>(
        framing: Framing,
        payload: Payload,
        claims: BodyClaims,
        slot: DigestSlot,
        raw: B,
    ) -> Result<Self, S3Error>
    where
        B: Body<Data = Bytes, Error = BodyError> + Send + 'static,
    {
        let len = framing.decoded_len;
        let decoder = match payload.mode {
            PayloadMode::Signed(_) | PayloadMode::Unsigned => Decoder::Plain { remaining: len },
            PayloadMode::SignedChunks | PayloadMode::SignedChunksTrailer => {
                let signer =
                    ChunkSigner::new(payload.signing.ok_or(AuthError::ChunksNeedVersion4)?);
                Decoder::Chunked(Box::new(ChunkedDecoder::new(len, Some(signer))))
            }
            PayloadMode::UnsignedChunksTrailer => {
                Decoder::Chunked(Box::new(ChunkedDecoder::new(len, None)))
            }
        };
        let hasher = BodyHasher::new(claims, payload.mode);
        let verification = Some(Verification {
            decoder,
            blocks: Blocks::new(len),
            hasher,
            trailer: framing.trailer,
        });
        Ok(Self {
            raw: Box::pin(raw),
            input: Bytes::new(),
            unhashed_len: len,
            withheld: None,
            slot,
            verification,
        })
    }

    fn into_body(self, len: u64) -> ObjectBody {
        let digests = self.slot.clone();
        let stream = try_unfold(self, |mut reader| async move {
            Ok(reader.next().await?.map(|piece| (piece, reader)))
        });
        ObjectBody {
            len,
            stream: stream.boxed(),
            digests,
        }
    }

    /// Returns the next piece, or `None` after the last piece once everything has been verified.
    async fn next(&mut self) -> Result<Option<Bytes>, S3Error> {
        while let Some(verification) = &mut self.verification {
            if let Some(piece) = verification.blocks.pop() {
                verification.hasher.update(&piece).await;
                // The decoder never returns more than the declared length.
                self.unhashed_len -= piece.len() as u64;
                if self.unhashed_len > 0 {
                    return Ok(Some(piece));
                }
                self.withheld = Some(piece);
                continue;
            }
            if let Some(piece) = verification.decoder.decode(&mut self.input)? {
                verification.blocks.push(piece);
                continue;
            }
            // Frees the read buffer for the next read.
            self.input = Bytes::new();
            match self.raw.frame().await {
                // HTTP trailers are ignored.
                Some(frame) => {
                    self.input = frame.map_err(body_error)?.into_data().unwrap_or_default();
                }
                None => self.finish().await?,
            }
        }
        Ok(self.withheld.take())
    }

    async fn finish(&mut self) -> Result<(), S3Error> {
        if let Some(Verification {
            decoder,
            hasher,
            trailer,
            ..
        }) = self.verification.take()
        {
            let in_trailer = decoder.finish(trailer)?;
            self.slot.fill(hasher.finish(in_trailer).await?);
        }
        Ok(())
    }
}

impl Decoder {
    fn decode(&mut self, input: &mut Bytes) -> Result<Option<Bytes>, S3Error> {
        match self {
            Self::Chunked(decoder) => decoder.decode(input),
            Self::OpenEnded { len } => {
                *len += input.len() as u64;
                let so_far = Framing {
                    decoded_len: *len,
                    trailer: None,
                };
                so_far
                    .at_most(MAX_SINGLE_BODY_LEN)
                    .map_err(S3Error::closing)?;
                Ok(Some(std::mem::take(input)).filter(|it| !it.is_empty()))
            }
            Self::Plain { remaining } => {
                let piece = std::mem::take(input);
                *remaining = remaining
                    .checked_sub(piece.len() as u64)
                    .ok_or(S3Error::new(ErrorCode::IncompleteBody))?;
                Ok(if piece.is_empty() { None } else { Some(piece) })
            }
        }
    }

    fn finish(self, trailer: Option<ChecksumAlgorithm>) -> Result<Option<Checksum>, S3Error> {
        match self {
            Self::Plain { remaining: 0 } | Self::OpenEnded { .. } => Ok(None),
            Self::Plain { .. } => Err(S3Error::new(ErrorCode::IncompleteBody)),
            Self::Chunked(decoder) => {
                let (tail, signer) = decoder.finish()?;
                tail.verify(trailer, signer)
            }
        }
    }
}

pub(crate) fn body_error(error: BodyError) -> S3Error {
    let code = match &error {
        BodyError::TooSlow { .. } => ErrorCode::RequestTimeout,
        BodyError::Broken(_) => ErrorCode::IncompleteBody,
    };
    S3Error::new(code).because(error).closing()
}
