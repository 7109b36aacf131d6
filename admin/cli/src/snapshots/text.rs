//! Formatting that the history commands share.

use std::fmt::Write as _;

use holdfast_admin_api::status::CountView;
use holdfast_admin_api::units::{bytes, count};
use holdfast_model::audit::is_unprintable;
use holdfast_model::timestamp::Timestamp;
use serde::Serialize;

/// Escapes an object key for a terminal. Any S3 client can choose a key, so control characters,
/// line separators and changes of the writing direction are escaped. The backslash is escaped too,
/// which keeps the result unambiguous.
pub(crate) fn printable(key: &str) -> String {
    let mut text = String::with_capacity(key.len());
    for c in key.chars() {
        if is_unprintable(c) || c == '\\' {
            text.extend(c.escape_default());
        } else {
            text.push(c);
        }
    }
    text
}

/// Quotes `word` as one argument of a shell command, and escapes its unprintable characters.
pub(crate) fn shell_quoted(word: &str) -> String {
    if !word.contains(is_unprintable) {
        return holdfast_types::shell_word(word);
    }
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    let mut text = "$'".to_owned();
    for byte in word.bytes() {
        if is_plain(byte.into()) {
            text.push(byte.into());
        } else {
            let _infallible = write!(text, "\\x{byte:02x}");
        }
    }
    text + "'"
}

/// Formats a duration without rounding, in the syntax of the flags: `7d`, `36h`.
pub(crate) fn exact(seconds: u64) -> String {
    let mut units = [(86_400, 'd'), (3600, 'h'), (60, 'm')].into_iter();
    let unit = units.find(|(factor, _)| seconds > 0 && seconds.is_multiple_of(*factor));
    let (factor, unit) = unit.unwrap_or((1, 's'));
    format!("{}{unit}", seconds / factor)
}

/// Formats a time as `2026-12-26T09:15:00Z`, which commands accept in place of a snapshot's name.
pub(crate) fn time(ms: u64) -> String {
    Timestamp::from_ms(ms).iso8601().replace(".000Z", "Z")
}

/// Formats a count of versions, such as `1.50 GiB in 3 versions`.
pub(super) fn versions(versions: CountView) -> String {
    let (size, number) = (bytes(versions.bytes), count(versions.count, "version"));
    format!("{size} in {number}")
}

/// Formats one line for each label and its value.
pub(super) fn fields(fields: &[(&str, String)]) -> String {
    let width = fields.iter().map(|it| it.0.len()).max().unwrap_or(0);
    let line = |(label, value): &(&str, String)| format!("{label:width$}  {value}\n");
    fields.iter().map(line).collect()
}

/// Writes a JSON object whose first field is an array, a page at a time, so that memory does not grow with the array.
pub(super) struct JsonPages {
    /// The text before the array's first element, until it has been written.
    opening: Option<String>,
}

impl JsonPages {
    pub(super) fn new(field: &str) -> Self {
        Self {
            opening: Some(format!("{{\"{field}\":[")),
        }
    }

    pub(super) fn page<T: Serialize>(&mut self, elements: &[T]) -> serde_json::Result<String> {
        let mut text = String::new();
        for element in elements {
            text.push_str(self.opening.take().as_deref().unwrap_or(","));
            text.push_str(&serde_json::to_string(element)?);
        }
        Ok(text)
    }

    /// Closes the array and appends the fields of `rest`, which must be an object with at least one
    /// field.
    pub(super) fn end(self, rest: &serde_json::Value) -> String {
        let rest = rest.to_string();
        format!("{}],{}\n", self.opening.unwrap_or_default(), &rest[1..])
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_key_cannot_control_the_terminal() {
        assert_eq!(printable("é/a b'.txt"), "é/a b'.txt");
        let escaped = printable("a\n\u{1b}[2J\u{202e}\\n");
        assert_eq!(escaped, r"a\n\u{1b}[2J\u{202e}\\n");
    }

    #[test]
    fn shell_quoting_yields_one_argument() {
        assert_eq!(shell_quoted("raw/2026-"), "raw/2026-");
        assert_eq!(shell_quoted("it's $x"), r"'it'\''s $x'");
        assert_eq!(shell_quoted("a\n'é"), r"$'a\x0a\x27\xc3\xa9'");
    }

    #[test]
    fn durations_and_times_are_formatted_in_the_syntax_of_flags() {
        for text in ["7d", "36h", "90m", "61s"] {
            assert_eq!(exact(crate::text::units::seconds(text).unwrap()), text);
        }
        assert_eq!(time(1_709_208_059_999), "2024-02-29T12:00:59Z");
    }

    #[test]
    fn pages_form_one_document() {
        for pages in [vec![], vec![vec![], vec![1, 2], vec![], vec![3]]] {
            let mut json = JsonPages::new("all");
            let mut text: String = pages.iter().map(|it| json.page(it).unwrap()).collect();
            text.push_str(&json.end(&json!({"next": null})));
            let read: Value = serde_json::from_str(&text).unwrap();
            assert_eq!(read, json!({"all": pages.concat(), "next": null}));
        }
    }
}
