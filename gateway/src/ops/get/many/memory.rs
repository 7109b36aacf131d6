//! Bounds the memory of all GetObjects requests of a gateway. GetObjects is Holdfast's batch read:
//! the client sends a list of keys, and receives all their objects in one response.
//!
//! A request needs memory for two things: its list of keys, and the objects that it has read and
//! not yet sent. It works through the list in steps, and the size of a step is called its *window*.
//! A few requests get a large window, which is faster. All others get a small one, so no request
//! waits for a window.
//!
//! These limits are separate from the memory budget of ordinary downloads. A slow client holds its
//! memory for a long time, and must not starve those downloads.

use std::sync::Arc;

use holdfast_net::server::AbortReason;
use holdfast_s3::error::S3Error;
use holdfast_s3::op::ObjectToGet;
use holdfast_types::memory::scaled;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of requests that have a large window at the same time.
const LARGE_WINDOWS: usize = 16;
/// Memory for the key lists of all requests together. Lists of up to [`SHORT_LIST_BYTES`] are not
/// counted.
const LISTS_BYTES: usize = 32 << 20;
/// An upper bound on the size of one request's key list. If [`LISTS_BYTES`] is scaled down on a
/// machine with little memory, it stays at least this large, so that any single list fits.
const MIN_LISTS_BUDGET_BYTES: usize = 6 << 20;
/// A key list of at most this size needs no reservation, so it is never refused for lack of memory.
const SHORT_LIST_BYTES: usize = 128 << 10;

/// The limits that all GetObjects requests share. `windows` has one permit for each large window,
/// and `lists` one for each byte of key lists.
pub(crate) struct BatchMemory {
    windows: Arc<Semaphore>,
    lists: Arc<Semaphore>,
}

/// The size of one step of a request: how many keys it looks up in one query, and how many bytes of
/// objects it buffers. A large window holds a permit until it is dropped.
pub(super) struct Window {
    pub(super) keys: usize,
    pub(super) bytes: u64,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Window {
    /// The window that needs no permit. It buffers at most 128 KiB, which is no more than an
    /// ordinary download holds for a slow client.
    pub(super) const SMALL: Self = Self {
        keys: 32,
        bytes: 128 << 10,
        _permit: None,
    };
}

impl Default for BatchMemory {
    fn default() -> Self {
        Self {
            windows: Arc::new(Semaphore::new(scaled(LARGE_WINDOWS))),
            lists: Arc::new(Semaphore::new(
                scaled(LISTS_BYTES).max(MIN_LISTS_BUDGET_BYTES),
            )),
        }
    }
}

impl BatchMemory {
    /// Returns a large window if one is free, and a small one otherwise.
    pub(super) fn window(&self) -> Window {
        match Arc::clone(&self.windows).try_acquire_owned() {
            Ok(permit) => Window {
                keys: 256,
                bytes: 1 << 20,
                _permit: Some(permit),
            },
            Err(_) => Window::SMALL,
        }
    }

    /// Reserves memory for a request's key list until the returned permit is dropped. Returns
    /// `None` for a short list, which needs no reservation. Fails with `SlowDown` if too little
    /// memory is free.
    pub(super) fn reserve_list(
        &self,
        objects: &[ObjectToGet],
    ) -> Result<Option<OwnedSemaphorePermit>, S3Error> {
        let keys: usize = objects.iter().map(|it| it.key.as_bytes().len()).sum();
        let bytes = keys + size_of_val(objects);
        if bytes <= SHORT_LIST_BYTES {
            return Ok(None);
        }
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permit = Arc::clone(&self.lists).try_acquire_many_owned(bytes);
        let reason = "too many long GetObjects requests are in progress; retry, or send fewer keys";
        permit
            .map(Some)
            .map_err(|_| S3Error::slow_down(AbortReason::Memory, reason, 1))
    }
}

#[cfg(test)]
mod tests {
    use holdfast_s3::error::ErrorCode;
    use holdfast_s3::name::ObjectKey;

    use super::*;

    #[test]
    fn memory_is_bounded_and_short_requests_are_never_refused() {
        let memory = BatchMemory::default();
        let object = ObjectToGet {
            key: ObjectKey::parse(&"k".repeat(1024)).unwrap(),
            range: None,
        };
        let list = vec![object; 5000];
        let lists = std::iter::from_fn(|| memory.reserve_list(&list).ok());
        let held: Vec<_> = lists.map(|list| (list, memory.window())).collect();
        assert_eq!(held.len(), 6);
        let refused = memory.reserve_list(&list).unwrap_err();
        assert_eq!(refused.code(), ErrorCode::SlowDown);
        assert_eq!(refused.abort_reason(), Some(AbortReason::Memory));
        assert!(memory.reserve_list(&list[..100]).is_ok());
        let windows: Vec<_> = (0..11).map(|_| memory.window()).collect();
        assert_eq!((windows[9].keys, windows[10].keys), (256, 32));
        drop(held);
        assert!(memory.reserve_list(&list).is_ok());
        assert_eq!(memory.window().keys, 256);
    }
}
