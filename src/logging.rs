//! Logging to standard error, as text or (with HOLDFAST_LOG_FORMAT=json) as JSON.
//!
//! HOLDFAST_LOG selects the events, in tracing's filter syntax (`info`,
//! `holdfast_gateway=debug,info`). Secrets are never logged, because the types that hold them don't
//! print them.

mod escape;

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::fmt::format::FmtSpan;
use tracing_subscriber::fmt::writer::MakeWriterExt;

use self::escape::{EscapedFields, LogWriter};

/// Initializes logging. Must be called once, before anything logs.
pub(crate) fn start() -> anyhow::Result<()> {
    let filter = filter(std::env::var("HOLDFAST_LOG").ok().as_deref())?;
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // Otherwise a failed write to standard error is reported on standard error, which panics in
        // requests and in the signal task.
        .log_internal_errors(false)
        .with_span_events(FmtSpan::NONE);
    match std::env::var("HOLDFAST_LOG_FORMAT").as_deref() {
        Ok("json") => builder
            .json()
            .flatten_event(true)
            .with_writer(|| LogWriter { is_json: true })
            .init(),
        Ok("text" | "") | Err(_) => builder
            .with_ansi(std::io::stderr().is_terminal())
            .with_target(false)
            .fmt_fields(EscapedFields)
            .with_writer((|| LogWriter { is_json: false }).with_filter(is_shown))
            .init(),
        Ok(other) => anyhow::bail!("HOLDFAST_LOG_FORMAT is `text` or `json`, not `{other}`"),
    }
    Ok(())
}

/// While this value exists, the text log shows only warnings and errors, so that the first output
/// of a new store is its banner. It changes nothing for the JSON log, or when HOLDFAST_LOG is set.
pub(crate) struct QuietGuard(());

static IS_QUIET: AtomicBool = AtomicBool::new(false);

impl QuietGuard {
    pub(crate) fn begin() -> Self {
        let filter = std::env::var("HOLDFAST_LOG").unwrap_or_default();
        IS_QUIET.store(filter.trim().is_empty(), Ordering::Relaxed);
        Self(())
    }
}

impl Drop for QuietGuard {
    fn drop(&mut self) {
        IS_QUIET.store(false, Ordering::Relaxed);
    }
}

fn is_shown(event: &tracing::Metadata<'_>) -> bool {
    *event.level() <= tracing::Level::WARN || !IS_QUIET.load(Ordering::Relaxed)
}

/// Parses the log filter. The default is `info`, except for noisy libraries.
fn filter(configured: Option<&str>) -> anyhow::Result<EnvFilter> {
    let text = configured
        .map(str::trim)
        .filter(|text| !text.is_empty())
        .unwrap_or(DEFAULT_FILTER);
    // A single word that is not a level would be parsed as a module, and would silence all other
    // modules, including their errors.
    let is_word = !text.contains(['=', ',', ':', '[']) && !text.starts_with("holdfast");
    if is_word && text.parse::<LevelFilter>().is_err() {
        anyhow::bail!(
            "HOLDFAST_LOG: `{text}` is not a log level (error, warn, info, debug, trace, off); for one \
             module write MODULE=LEVEL"
        );
    }
    EnvFilter::try_new(with_gateway_crates(text))
        .with_context(|| format!("HOLDFAST_LOG is not a valid filter: `{text}`"))
}

/// Extends a filter for the gateway to the other crates that serve its requests.
fn with_gateway_crates(text: &str) -> String {
    let levels = text
        .split(',')
        .filter_map(|it| it.trim().strip_prefix("holdfast_gateway"));
    let levels = levels.filter(|rest| rest.is_empty() || rest.starts_with('='));
    levels.fold(text.to_owned(), |all, level| {
        format!("{all},holdfast_net{level},holdfast_admin{level},holdfast_iam{level}")
    })
}

/// sqlx logs each slow statement at WARN with its text. The metadata crate logs the relevant cases
/// itself.
const DEFAULT_FILTER: &str = "info,sqlx=error,async_nats=off,rskafka=off,rustls=off";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_filters_are_parsed_and_invalid_ones_rejected() {
        assert_eq!(
            filter(None).unwrap().to_string(),
            filter(Some(" ")).unwrap().to_string()
        );
        assert!(filter(Some("holdfast_gateway=debug,warn")).is_ok());
        assert!(filter(Some("holdfast=loud")).is_err());
        for (configured, added) in [
            (
                "warn, holdfast_gateway=info",
                ",holdfast_net=info,holdfast_admin=info,holdfast_iam=info",
            ),
            ("holdfast_gateway::pipeline=debug", ""),
        ] {
            assert_eq!(
                with_gateway_crates(configured),
                format!("{configured}{added}")
            );
        }
        assert!(filter(Some("WARN")).is_ok() && filter(Some("holdfast_gateway")).is_ok());
        let refused = filter(Some("debgu")).unwrap_err().to_string();
        assert!(refused.contains("`debgu` is not a log level"), "{refused}");
    }
}
