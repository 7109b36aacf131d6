//! Streams an image (a complete copy of the metadata) from one database to the other, without an
//! intermediate file.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::handle::ImageStream;
use crate::recovery::image::ImageError;

/// The task that produces the image.
pub(super) struct ImageProducer(JoinHandle<Result<(), ImageError>>);

/// A blocking reader of the image's bytes.
pub(super) struct ChunkReader {
    chunks: mpsc::Receiver<Bytes>,
    rest: Bytes,
}

impl ImageProducer {
    pub(super) fn of(image: ImageStream) -> (Self, ChunkReader) {
        let reader = ChunkReader {
            chunks: image.chunks,
            rest: Bytes::new(),
        };
        (Self(image.done), reader)
    }

    /// Returns the cause of a failed read. If the source failed, returns its error instead of the
    /// resulting damaged-image error.
    pub(super) async fn reason(self, read_error: ImageError) -> ImageError {
        match (read_error, self.0.await) {
            (ImageError::Damaged { .. } | ImageError::NotAnImage, Ok(Err(error))) => error,
            (error, _) => error,
        }
    }
}

impl Read for ChunkReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.rest.is_empty() {
            match self.chunks.blocking_recv() {
                Some(chunk) => self.rest = chunk,
                None => return Ok(0),
            }
        }
        let len = buffer.len().min(self.rest.len());
        self.rest.copy_to_slice(&mut buffer[..len]);
        Ok(len)
    }
}
