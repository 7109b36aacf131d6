//! Handles health checks that a PostgreSQL server refuses to run. A server with its own kind of
//! storage, such as Aurora, has no log positions, and a managed one may hide them. Such a check is
//! skipped, which is logged once.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Whether the server lacks a function, or does not let this role or this configuration use it.
pub(crate) fn is_refusal(error: &sqlx::Error) -> bool {
    let code = error.as_database_error().and_then(|it| it.code());
    matches!(code.as_deref(), Some("0A000" | "42501" | "42883" | "55000"))
}

/// Logs that `check` is skipped, if `error` is a refusal. Returns whether it is.
pub(crate) fn skip(check: &'static str, error: &sqlx::Error) -> bool {
    static LOGGED: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    if is_refusal(error) && LOGGED.lock().insert(check) {
        tracing::warn!(%error, "skipping the check of {check}, because PostgreSQL refuses it");
    }
    is_refusal(error)
}
