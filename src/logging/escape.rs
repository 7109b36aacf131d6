//! Escapes every message and field of the log, and hides the tokens of share links, so that no call
//! site has to.

use std::{fmt, io};

use holdfast_gateway::audit::{is_unprintable, printable_json};
use holdfast_net::server::without_share_token;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

/// Formats the fields of events and spans for the text log.
pub(super) struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut EscapedText(writer)), fields)
    }
}

struct EscapedText<'w>(Writer<'w>);

impl fmt::Write for EscapedText<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut start = 0;
        for (at, found) in text.match_indices(is_unprintable) {
            write!(self.0, "{}{}", &text[start..at], found.escape_default())?;
            start = at + found.len();
        }
        self.0.write_str(&text[start..])
    }
}

/// Standard error for the log. Each write is one complete line.
pub(super) struct LogWriter {
    pub(super) is_json: bool,
}

impl io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = without_share_token(&text);
        let bytes = text.as_bytes();
        let escaped = self.is_json.then(|| printable_json(bytes)).flatten();
        io::stderr().write_all(escaped.as_deref().unwrap_or(bytes))?;
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
