//! Redacts the arguments of a change for the audit log.

use holdfast_net::HttpUrl;
use serde_json::Value;

/// Maximum length of one argument in the log. It is large enough for the longest bucket policy.
const MAX_LEN: usize = 32 << 10;
/// An argument whose name contains one of these is hidden, at any depth.
const SECRET_NAMES: [&str; 5] = ["secret", "token", "password", "signature", "credential"];

/// Returns `value` with secrets removed, truncated if it is too long.
pub(super) fn sanitize(name: &str, mut value: Value) -> Value {
    redact(name, &mut value);
    match value.to_string() {
        text if text.len() > MAX_LEN => format!("{text:.MAX_LEN$}...").into(),
        _ => value,
    }
}

fn redact(name: &str, value: &mut Value) {
    let name = name.to_ascii_lowercase();
    match value {
        Value::Null | Value::Bool(_) => {}
        _ if SECRET_NAMES.iter().any(|it| name.contains(it)) => *value = "REDACTED".into(),
        // Keep only a URL's host and port, because the path of a webhook is often its only
        // credential.
        Value::String(url) if name.ends_with("url") => {
            *url = HttpUrl::parse(url)
                .map_or_else(|_| "REDACTED".to_owned(), |it| it.authority().to_owned());
        }
        Value::Array(items) => items.iter_mut().for_each(|it| redact(&name, it)),
        Value::Object(fields) => fields.iter_mut().for_each(|(name, it)| redact(name, it)),
        Value::String(_) | Value::Number(_) => {}
    }
}
