//! Finds the arrival time of requests that waited while the process was frozen, as in a paused
//! container or on a machine that swaps.
//!
//! The kernel timestamps each packet. Reading the timestamp takes a system call, so sockets do that
//! only just after a freeze.

use std::io::{self, IoSliceMut};
use std::os::fd::AsRawFd as _;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use nix::sys::socket::sockopt::ReceiveTimestampns;
use nix::sys::socket::{ControlMessageOwned, MsgFlags, recvmsg, setsockopt};
use nix::sys::time::TimeSpec;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

const TICK: Duration = Duration::from_millis(250);
/// A gap between ticks that is longer than this counts as a freeze.
const MIN_FREEZE: Duration = Duration::from_secs(1);
/// How long a process takes to read the requests that arrived while it was frozen.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// This time and the next two are milliseconds since [`STARTED`]. Only the ticking thread writes
/// them. A `FREEZE_END` of 0 means that there was no freeze.
static LAST_TICK: AtomicU64 = AtomicU64::new(0);
static FREEZE_START: AtomicU64 = AtomicU64::new(0);
static FREEZE_END: AtomicU64 = AtomicU64::new(0);

/// When the detection started. The first use starts a thread that records a tick every [`TICK`]. It
/// is a thread because a task would also be late when the runtime is only busy.
static STARTED: LazyLock<std::time::Instant> = LazyLock::new(|| {
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(TICK);
            let (last, now) = (LAST_TICK.load(Ordering::SeqCst), now_ms());
            if between(last, now) > MIN_FREEZE {
                FREEZE_START.store(last, Ordering::SeqCst);
                FREEZE_END.store(now, Ordering::SeqCst);
            }
            LAST_TICK.store(now, Ordering::SeqCst);
        }
    });
    std::time::Instant::now()
});

/// The time at which a request reached this machine. It is a request extension, set only on
/// requests that are read just after a freeze.
#[derive(Debug, Clone, Copy)]
pub struct ArrivedAt(pub Instant);

fn now_ms() -> u64 {
    STARTED.elapsed().as_millis() as u64
}

const fn between(from_ms: u64, to_ms: u64) -> Duration {
    Duration::from_millis(to_ms.saturating_sub(from_ms))
}

/// Starts detecting freezes, and enables packet timestamps on the listener. Its connections inherit
/// the option.
pub(super) fn watch(listener: &TcpListener) -> io::Result<()> {
    LazyLock::force(&STARTED);
    Ok(setsockopt(listener, ReceiveTimestampns, &true)?)
}

/// Returns the time since the last freeze began, if that freeze ended at most `recent` ago.
pub fn freeze_within(recent: Duration) -> Option<Duration> {
    let (now, last) = (now_ms(), LAST_TICK.load(Ordering::SeqCst));
    // After a freeze, a request may run before the ticking thread does.
    if between(last, now) > MIN_FREEZE {
        return Some(between(last, now));
    }
    let end = FREEZE_END.load(Ordering::SeqCst);
    (end > 0 && between(end, now) <= recent)
        .then(|| between(FREEZE_START.load(Ordering::SeqCst), now))
}

/// When a socket's next bytes arrived, if the process was just frozen.
pub(super) fn arrival_of_input(stream: &TcpStream) -> Option<Instant> {
    let frozen = freeze_within(CATCH_UP_TIME)?;
    // The kernel's timestamp is wall-clock time, and the clock may have been set since. So cap the
    // age at the time since the freeze began.
    let unread = unread_age(stream).map_or(frozen, |it| it.min(frozen));
    Instant::now().checked_sub(unread)
}

/// Returns how long the socket's next bytes have been waiting, or `None` if the kernel has no
/// timestamp.
fn unread_age(stream: &TcpStream) -> Option<Duration> {
    let (mut byte, mut control) = ([0], nix::cmsg_space!(TimeSpec));
    let mut buffers = [IoSliceMut::new(&mut byte)];
    let (socket, flags) = (stream.as_raw_fd(), MsgFlags::MSG_PEEK);
    let Ok(peeked) = recvmsg::<()>(socket, &mut buffers, Some(&mut control[..]), flags) else {
        // Nothing is waiting.
        return Some(Duration::ZERO);
    };
    let Some(ControlMessageOwned::ScmTimestampns(stamp)) = peeked.cmsgs().ok()?.next() else {
        return None;
    };
    let arrived = SystemTime::UNIX_EPOCH + Duration::from(stamp);
    Some(arrived.elapsed().unwrap_or_default())
}
