//! Handles stop signals. The first starts a graceful shutdown, and the second exits immediately.

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Listens for SIGINT and SIGTERM. The first signal cancels the token. The second exits the process
/// with 128 plus the signal's number. Must be called within a tokio runtime.
pub(crate) fn on_signals() -> anyhow::Result<CancellationToken> {
    let mut signals = Signals {
        interrupt: signal(SignalKind::interrupt())?,
        terminate: signal(SignalKind::terminate())?,
    };
    let stop = CancellationToken::new();
    let stopping = stop.clone();
    tokio::spawn(async move {
        let first = signals.next().await;
        tracing::info!(
            "{} received: finishing requests in flight; a second signal stops immediately",
            first.name
        );
        stopping.cancel();
        let second = signals.next().await;
        tracing::warn!("{} received again: stopping immediately", second.name);
        std::process::exit(128 + second.number);
    });
    Ok(stop)
}

/// Cancels `stop` once `cause` is cancelled.
pub(crate) fn when_cancelled(cause: &CancellationToken, stop: &CancellationToken) {
    let (cause, stop) = (cause.clone(), stop.clone());
    tokio::spawn(async move {
        cause.cancelled().await;
        stop.cancel();
    });
}

struct Signals {
    interrupt: Signal,
    terminate: Signal,
}

struct ReceivedSignal {
    name: &'static str,
    number: i32,
}

impl Signals {
    async fn next(&mut self) -> ReceivedSignal {
        let (name, kind) = tokio::select! {
            _ = self.interrupt.recv() => ("SIGINT", SignalKind::interrupt()),
            _ = self.terminate.recv() => ("SIGTERM", SignalKind::terminate()),
        };
        ReceivedSignal {
            name,
            number: kind.as_raw_value(),
        }
    }
}
