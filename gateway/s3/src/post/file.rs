//! Converts a form's file into the body of a write. It is verified like any other body, and padded
//! to a length that is known in advance.

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::try_unfold;

use super::malformed;
use super::policy::SizeRange;
use super::reader::FormReader;
use crate::body::BodyHasher;
use crate::error::S3Error;
use crate::op::{BodyClaims, DigestSlot, ObjectBody};
use crate::sigv4::PayloadMode;

/// One piece of padding.
static ZEROS: [u8; 4096] = [0; 4096];

/// Returns the file as a body. Its bytes are valid only once the stream has ended without an `Err`.
/// The last piece is withheld until the form's end, the digests and the length have been checked.
///
/// # Errors
/// `MalformedPOSTRequest` if the rest of the body is too short for the closing delimiter.
pub fn file_body(
    reader: FormReader,
    claims: BodyClaims,
    size: Option<SizeRange>,
) -> Result<ObjectBody, S3Error> {
    let len = reader.file_len_at_most().ok_or_else(malformed)?;
    let digests = DigestSlot::new();
    let file = File {
        reader,
        hasher: Some(BodyHasher::new(claims, PayloadMode::Unsigned)),
        withheld: None,
        read_len: 0,
        len,
        padding: 0,
        size,
        slot: digests.clone(),
    };
    let stream = try_unfold(file, |mut file| async move {
        Ok(file.next().await?.map(|piece| (piece, file)))
    });
    Ok(ObjectBody {
        len,
        stream: stream.boxed(),
        digests,
    })
}

struct File {
    reader: FormReader,
    /// `None` once the end has been verified.
    hasher: Option<BodyHasher>,
    withheld: Option<Bytes>,
    read_len: u64,
    len: u64,
    padding: u64,
    size: Option<SizeRange>,
    slot: DigestSlot,
}

impl File {
    async fn next(&mut self) -> Result<Option<Bytes>, S3Error> {
        while let Some(hasher) = &mut self.hasher {
            let Some(piece) = self.reader.file_piece().await? else {
                self.finish().await?;
                break;
            };
            hasher.update(&piece).await;
            self.read_len += piece.len() as u64;
            if let Some(size) = self.size.filter(|size| self.read_len > size.max) {
                return Err(size.too_large());
            }
            if let Some(ready) = self.withheld.replace(piece) {
                return Ok(Some(ready));
            }
        }
        if let Some(last) = self.withheld.take() {
            return Ok(Some(last));
        }
        let zeros = self.padding.min(ZEROS.len() as u64);
        self.padding -= zeros;
        Ok((zeros > 0).then(|| Bytes::from_static(&ZEROS[..zeros as usize])))
    }

    async fn finish(&mut self) -> Result<(), S3Error> {
        if let Some(size) = self.size.filter(|size| self.read_len < size.min) {
            return Err(size.too_small(self.read_len));
        }
        self.padding = self.len.checked_sub(self.read_len).ok_or_else(malformed)?;
        if let Some(hasher) = self.hasher.take() {
            self.slot.fill(hasher.finish(None).await?);
        }
        Ok(())
    }
}
