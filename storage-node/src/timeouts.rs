//! A timeout for accesses to drives that no open store monitors. At startup, each folder's identity
//! and metadata journal are read before a store exists.
//!
//! A hung disk blocks its caller without an error. Each access therefore runs on its own thread,
//! and the caller stops waiting after the timeout. Further accesses to that path fail at once until
//! the blocked calls return. A hung disk thus costs one thread for each access that was running,
//! and one timeout.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

/// The timeout of one access. A sleeping disk needs ten seconds to spin up.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(20);

/// The paths with timed-out accesses that are still blocked, and the number of those accesses.
static BLOCKED: Mutex<BTreeMap<String, usize>> = Mutex::new(BTreeMap::new());

fn blocked_paths() -> MutexGuard<'static, BTreeMap<String, usize>> {
    BLOCKED.lock()
}

/// Returns whether an access to `location` has timed out and is still blocked.
pub(crate) fn is_unresponsive(location: &str) -> bool {
    blocked_paths().contains_key(location)
}

/// Runs `access`, which accesses the disk at `location`, with a timeout and returns its result.
///
/// # Errors
/// `TimedOut` if the disk does not respond, although the access may still complete later. Another
/// error if the thread can't be started or panics.
pub(crate) fn run_with_timeout<T: Send + 'static>(
    location: &str,
    access: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    run_with_limit(location, ACCESS_TIMEOUT, access)
}

fn run_with_limit<T: Send + 'static>(
    location: &str,
    limit: Duration,
    access: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "its disk is not responding");
    if is_unresponsive(location) {
        return Err(timed_out());
    }
    let (done, receiver) = mpsc::sync_channel(1);
    let is_abandoned = Arc::new(AtomicBool::new(false));
    let (path, abandoned) = (location.to_owned(), Arc::clone(&is_abandoned));
    let thread = std::thread::Builder::new().name("look-at-drive".to_owned());
    thread.spawn(move || {
        let result = catch_unwind(AssertUnwindSafe(access));
        // Hold the lock, so that the result is either delivered in time or arrives after the
        // timeout was recorded.
        let mut blocked = blocked_paths();
        if abandoned.load(Ordering::SeqCst) {
            release(&mut blocked, &path);
        }
        // A panic was already logged, and the caller may have stopped waiting.
        let _ = result.map(|result| done.send(result));
    })?;
    match receiver.recv_timeout(limit) {
        Ok(result) => return Ok(result),
        Err(RecvTimeoutError::Disconnected) => {
            return Err(io::Error::other("the drive check panicked"));
        }
        Err(RecvTimeoutError::Timeout) => {}
    }
    let mut blocked = blocked_paths();
    if let Ok(result) = receiver.try_recv() {
        return Ok(result);
    }
    is_abandoned.store(true, Ordering::SeqCst);
    *blocked.entry(location.to_owned()).or_default() += 1;
    drop(blocked);
    tracing::warn!(
        "{location} has not responded for {limit:?}: continuing without it until it does"
    );
    Err(timed_out())
}

fn release(blocked: &mut BTreeMap<String, usize>, location: &str) {
    if let Some(count) = blocked.get_mut(location) {
        *count -= 1;
        if *count == 0 {
            blocked.remove(location);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hung_path_fails_fast_until_its_access_returns() {
        assert_eq!(run_with_timeout("here", || 7).unwrap(), 7);
        let (unblock, blocker) = mpsc::channel::<()>();
        let hanging = run_with_limit("there", Duration::from_millis(1), move || blocker.recv());
        assert_eq!(hanging.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert!(is_unresponsive("there"));
        let again: io::Result<()> = run_with_timeout("there", || panic!("asked while it hangs"));
        assert_eq!(again.unwrap_err().kind(), io::ErrorKind::TimedOut);
        assert_eq!(run_with_timeout("elsewhere", || 7).unwrap(), 7);
        unblock.send(()).unwrap();
        while is_unresponsive("there") {
            std::thread::yield_now();
        }
        assert_eq!(run_with_timeout("there", || 7).unwrap(), 7);
    }
}
