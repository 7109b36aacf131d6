//! Response bodies that go from the page cache to the socket without a copy.
//!
//! The service fills a pipe with a file's pages on a thread that may block. Moving them on to the socket never waits
//! for a disk, as `sendfile` could. hyper only takes bytes in memory, so the body holds a placeholder of the same length.
//! The socket recognises the placeholder by its address and sends the pipe's contents instead.

use std::collections::VecDeque;
use std::io::{self, IoSlice, PipeReader, PipeWriter};
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use parking_lot::Mutex;
use rustix::pipe::{SpliceFlags, fcntl_setpipe_size, splice};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::activity::Activity;

/// The reading end of a pipe for a part of a response.
#[derive(Debug)]
pub struct Pipe {
    reader: PipeReader,
    unsent_bytes: usize,
    _permit: SemaphorePermit<'static>,
}

impl Pipe {
    /// Linux's default for `fs.pipe-max-size`.
    pub const MAX_BYTES: usize = 1 << 20;

    /// Opens a pipe for exactly `len` bytes. `None` if the process or the system has none to spare.
    #[must_use]
    pub fn open(len: usize) -> Option<(Self, PipeWriter)> {
        assert!((1..=Self::MAX_BYTES).contains(&len));
        let permit = OPEN_PIPES.try_acquire().ok()?;
        let (reader, writer) = io::pipe().ok()?;
        fcntl_setpipe_size(&writer, len).ok()?;
        let pipe = Self {
            reader,
            unsent_bytes: len,
            _permit: permit,
        };
        Some((pipe, writer))
    }
}

/// An extension of GET requests over HTTP/1.1 without TLS, for a service with [`super::HttpService::SPLICES`].
#[derive(Debug, Clone)]
pub struct Splicer(pub(super) Arc<Activity>);

impl Splicer {
    /// Queues a filled pipe. The response's body must contain the placeholders in the order of these calls.
    #[must_use]
    pub fn placeholder(&self, pipe: Pipe) -> Bytes {
        let placeholder = PLACEHOLDER.slice(..pipe.unsent_bytes);
        self.0.pipes.0.lock().push_back(pipe);
        placeholder
    }
}

/// The pipes that a connection has yet to send.
#[derive(Debug, Default)]
pub(super) struct Pipes(Mutex<VecDeque<Pipe>>);

impl Pipes {
    /// [`TcpStream::try_write_vectored`], with the pipes in place of their placeholders.
    pub(super) fn try_write(&self, stream: &TcpStream, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut pipes = self.0.lock();
        let Some(pipe) = pipes.front_mut() else {
            return stream.try_write_vectored(parts);
        };
        let placeholders = PLACEHOLDER.as_ptr_range();
        match parts
            .iter()
            .position(|it| placeholders.contains(&it.as_ptr()))
        {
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
}

/// Linux gives a user's pipes 64 MiB by default, and makes further ones tiny.
static OPEN_PIPES: Semaphore = Semaphore::const_new(48);
static PLACEHOLDER: LazyLock<Bytes> = LazyLock::new(|| vec![0; Pipe::MAX_BYTES].into());
/// See `send(2)`: the head shares a packet with the body, so the client wakes once.
const MSG_MORE: i32 = 0x8000;
