//! Response bodies that go from the page cache to the socket without a copy.
//!
//! The service fills a pipe with a file's pages on a thread that may block. Moving them on to the socket never waits
//! for a disk, as `sendfile` could. hyper only takes bytes in memory, so the body holds a placeholder of the same length.
//! The socket recognises the placeholder by its address and sends the pipe's contents instead.
//!
//! TLS has to read the bytes. It takes them from the pipe piece by piece, so that they stay in the processor's cache until
//! they are sent.

use std::collections::VecDeque;
use std::io::{self, IoSlice, PipeReader, PipeWriter, Read as _};
use std::ops::Range;
use std::sync::{Arc, LazyLock};
use std::task::Poll;

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::server::activity::Activity;

/// The reading end of a pipe for a part of a response.
#[derive(Debug)]
pub struct Pipe {
    reader: PipeReader,
    unsent_bytes: usize,
    /// Only with TLS: the last piece that was read from the pipe, and its part that TLS has yet to take.
    piece: Vec<u8>,
    unsent_range: Range<usize>,
    _permit: SemaphorePermit<'static>,
}

impl Pipe {
    /// Linux's default for `fs.pipe-max-size`.
    pub const MAX_BYTES: usize = 1 << 20;

    /// Opens a pipe for exactly `len` bytes. `None` if the process or the system has none to spare.
    pub fn open(len: usize) -> Option<(Self, PipeWriter)> {
        assert!((1..=Self::MAX_BYTES).contains(&len));
        let permit = OPEN_PIPES.try_acquire().ok()?;
        let (reader, writer) = io::pipe().ok()?;
        fcntl_setpipe_size(&writer, len).ok()?;
        let pipe = Self {
            reader,
            unsent_bytes: len,
            piece: Vec::new(),
            unsent_range: 0..0,
            _permit: permit,
        };
        Some((pipe, writer))
    }

    /// Returns the next bytes of the pipe for TLS to encrypt. Never blocks, because the pipe was
    /// filled before it was queued.
    fn next_bytes(&mut self) -> io::Result<&[u8]> {
        if self.unsent_range.is_empty() {
            let len = self.unsent_bytes.min(PIECE_BYTES);
            self.piece.resize(len, 0);
            self.reader.read_exact(&mut self.piece)?;
            self.unsent_range = 0..len;
        }
        Ok(&self.piece[self.unsent_range.clone()])
    }
}

/// Lets a service send pipes as parts of its response. It is a request extension of GET requests
/// over HTTP/1.1, for a service with [`crate::server::HttpService::SPLICES`].
#[derive(Debug, Clone)]
pub struct Splicer {
    pub(crate) activity: Arc<Activity>,
    pub(crate) is_encrypted: bool,
}

impl Splicer {
    /// Returns the shortest body that is worth the system calls of a pipe.
    pub const fn min_bytes(&self) -> usize {
        if self.is_encrypted {
            4 * PIECE_BYTES
        } else {
            PIECE_BYTES
        }
    }

    /// Queues a filled pipe. The response's body must contain the placeholders in the order of these calls.
    pub fn placeholder(&self, pipe: Pipe) -> Bytes {
        let placeholder = PLACEHOLDER.slice(..pipe.unsent_bytes);
        self.activity.pipes.0.lock().push_back(pipe);
        placeholder
    }
}

/// The pipes that a connection has yet to send.
#[derive(Debug, Default)]
pub(crate) struct Pipes(Mutex<VecDeque<Pipe>>);

impl Pipes {
    /// [`TcpStream::try_write_vectored`], with the pipes in place of their placeholders.
    pub(crate) fn try_write(&self, stream: &TcpStream, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut pipes = self.0.lock();
        let Some(pipe) = pipes.front_mut() else {
            return stream.try_write_vectored(parts);
        };
        match first_placeholder(parts) {
            None => stream.try_write_vectored(parts),
            Some(0) => {
                let (len, flags) = (parts[0].len(), SpliceFlags::NONBLOCK);
                let send = || Ok(splice(&pipe.reader, None, stream, None, len, flags)?);
                let sent = stream.try_io(Interest::WRITABLE, send)?;
                pipe.unsent_bytes -= sent;
                pipes.pop_front_if(|pipe| pipe.unsent_bytes == 0);
                Ok(sent)
            }
            Some(first) => stream.try_io(Interest::WRITABLE, || {
                SockRef::from(stream).send_vectored_with_flags(&parts[..first], MSG_MORE)
            }),
        }
    }

    /// Like `try_write`, for a TLS connection. Reads the next bytes from the pipe, and passes them
    /// to `write` in place of the placeholder.
    pub(crate) fn poll_write_with(
        &self,
        parts: &[IoSlice<'_>],
        write: impl FnOnce(&[IoSlice<'_>]) -> Poll<io::Result<usize>>,
    ) -> Poll<io::Result<usize>> {
        // Take the pipe out and release the lock, because `write` ends in `try_write`, which takes
        // the same lock.
        let next = self
            .0
            .lock()
            .pop_front_if(|_| first_placeholder(parts).is_some());
        let Some(mut pipe) = next else {
            return write(parts);
        };
        let before = &parts[..first_placeholder(parts).unwrap_or_default()];
        let written = write(&[before, &[IoSlice::new(pipe.next_bytes()?)]].concat());
        if let Poll::Ready(Ok(len)) = written {
            let taken = len.saturating_sub(before.iter().map(|it| it.len()).sum());
            pipe.unsent_range.start += taken;
            pipe.unsent_bytes -= taken;
        }
        if pipe.unsent_bytes > 0 {
            self.0.lock().push_front(pipe);
        }
        written
    }
}

fn first_placeholder(parts: &[IoSlice<'_>]) -> Option<usize> {
    let placeholders = PLACEHOLDER.as_ptr_range();
    parts
        .iter()
        .position(|it| placeholders.contains(&it.as_ptr()))
}

/// How much is read from a pipe at a time for TLS. This much plaintext, with its TLS records and
/// its packets, fits into a core's own cache.
const PIECE_BYTES: usize = 128 << 10;
/// Limits the open pipes of the process. By default Linux gives all pipes of a user 64 MiB, and
/// makes further pipes tiny.
static OPEN_PIPES: Semaphore = Semaphore::const_new(48);
static PLACEHOLDER: LazyLock<Bytes> = LazyLock::new(|| vec![0; Pipe::MAX_BYTES].into());
/// The flag of `send(2)` that lets the response headers share a packet with the body, so that the
/// client wakes only once.
const MSG_MORE: i32 = 0x8000;
