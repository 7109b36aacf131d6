//! Captures the warnings that PostgreSQL sends with a response.
//!
//! A COMMIT whose wait for a standby was cancelled succeeds like any other, except for a warning.
//! sqlx logs warnings and then drops them. This module therefore intercepts the log events of a
//! single statement, regardless of the process's log settings. That costs no round trip.

use std::cell::RefCell;
use std::fmt::{self, Debug};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::LazyLock;

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, dispatcher};

/// The log target that sqlx uses for notices.
const TARGET: &str = "sqlx::postgres::notice";

/// One shared dispatcher, because creating a dispatcher rebuilds the interest cache of every log
/// call site.
static DISPATCHER: LazyLock<Dispatch> = LazyLock::new(|| Dispatch::new(WarningSubscriber));

thread_local! {
    /// The warning captured while a future was polled on this thread.
    static CAPTURED_WARNING: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Awaits a statement, and returns its result and the last warning that came with it. The kind of
/// warning is unknown, because sqlx drops its code and its text is in the server's language.
pub(super) async fn with_warning<F: Future>(statement: F) -> (F::Output, Option<String>) {
    let mut statement = pin!(statement);
    let mut last_warning = None;
    let response = poll_fn(|context| {
        let polled = dispatcher::with_default(&DISPATCHER, || statement.as_mut().poll(context));
        if let Some(warning) = CAPTURED_WARNING.take() {
            last_warning = Some(warning);
        }
        polled
    })
    .await;
    (response, last_warning)
}

/// A subscriber that receives only PostgreSQL's warnings.
struct WarningSubscriber;

impl Subscriber for WarningSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == TARGET && *metadata.level() <= Level::WARN
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = Text(String::new());
        event.record(&mut text);
        CAPTURED_WARNING.set(Some(text.0));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// The message of an event.
struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "message" {
            // Writing to a string can't fail.
            let _ = fmt::write(&mut self.0, format_args!("{value:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_warning_is_captured_regardless_of_log_settings() {
        let silent = tracing::subscriber::NoSubscriber::default();
        let _silence = tracing::subscriber::set_default(silent);
        for _ in 0..2 {
            let statement = async {
                tracing::warn!(target: TARGET, "first");
                tokio::task::yield_now().await;
                tracing::info!(target: TARGET, "only information");
                tracing::warn!("of somebody else");
                7
            };
            assert_eq!(with_warning(statement).await, (7, Some("first".to_owned())));
            assert_eq!(with_warning(async { 8 }).await, (8, None));
        }
    }
}
