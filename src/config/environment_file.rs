//! Parses the files of variables that Holdfast writes itself: `/etc/holdfast/environment` and the
//! root key's file. MinIO's files have other rules, which `minio_server::env_file` implements.

use std::collections::BTreeMap;

/// The `NAME=value` lines of a systemd `EnvironmentFile`. The last line for a name wins, and an
/// empty value unsets it.
pub(crate) fn assignments(text: &str) -> BTreeMap<String, String> {
    let assignment = |line: &str| {
        let (name, value) = line.split_once('=')?;
        Some((name.trim().to_owned(), unquote(value.trim())))
    };
    let lines = text.lines();
    let mut variables: BTreeMap<_, _> = lines.filter_map(assignment).collect();
    variables.retain(|_, value| !value.is_empty());
    variables
}

/// Removes the quotes of a value. Within single quotes, every character is literal. Within double
/// quotes, a backslash escapes only ``"\`$``. Without quotes, it escapes any character.
fn unquote(value: &str) -> String {
    let within = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    if let Some(literal) = within('\'') {
        return literal.to_owned();
    }
    let quoted = within('"');
    let mut characters = quoted.unwrap_or(value).chars().peekable();
    let mut plain = String::new();
    while let Some(character) = characters.next() {
        let escaped = characters
            .next_if(|next| character == '\\' && (quoted.is_none() || "\"\\`$".contains(*next)));
        plain.push(escaped.unwrap_or(character));
    }
    plain
}
