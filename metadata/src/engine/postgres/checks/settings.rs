//! The server settings that are required so that acknowledged commits cannot be lost.

use sqlx::PgConnection;

/// The oldest server version with all required features (64-bit transaction ids in SQL).
const OLDEST_SERVER: i64 = 13_00_00;

/// Reads the settings, and the current time in milliseconds since 1970.
const READ_SETTINGS: &str = "SELECT current_setting('server_version_num'), current_setting('fsync'), \
     current_setting('full_page_writes'), current_setting('synchronous_commit'), \
     current_setting('server_encoding'), current_setting('synchronous_standby_names'), \
     CAST(EXTRACT(EPOCH FROM clock_timestamp()) * 1000 AS BIGINT), \
     COALESCE(current_setting('holdfast.single_site', true), ''), \
     COALESCE(current_setting('holdfast.server', true), '')";

/// A server's settings and time, in the column order of [`READ_SETTINGS`].
pub(crate) struct ServerSettings(
    (
        String,
        String,
        String,
        String,
        String,
        String,
        i64,
        String,
        String,
    ),
);

impl ServerSettings {
    pub(crate) async fn at(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        sqlx::query_as(READ_SETTINGS)
            .fetch_one(connection)
            .await
            .map(Self)
    }

    /// Returns the server's time, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.0.6.try_into().unwrap_or(0)
    }

    /// `synchronous_standby_names`.
    pub(crate) fn standbys(&self) -> &str {
        &self.0.5
    }

    /// Returns `holdfast.single_site`, the name of the server that may commit without a standby, if
    /// it is set.
    pub(crate) fn single_site(&self) -> Option<&str> {
        Some(self.0.7.as_str()).filter(|it| !it.is_empty())
    }

    /// Whether an operator has let this server commit without a standby, after losing the other
    /// regions (a *takeover*). A takeover puts the server's name into `holdfast.single_site`.
    /// `cluster init` has put that name into `holdfast.server`, so the two are compared.
    pub(crate) fn has_taken_over(&self) -> bool {
        self.single_site() == Some(self.0.8.as_str())
    }

    /// Returns the reason why commits could be lost, if there is one. With `needs_standby`, the
    /// leader can be replaced at any time, so a standby must have every commit.
    pub(crate) fn durability_problem(&self, needs_standby: bool) -> Option<String> {
        let (version, fsync, full_page_writes, synchronous_commit, encoding, standbys, ..) =
            &self.0;
        if version.parse::<i64>().unwrap_or(0) < OLDEST_SERVER {
            return Some(format!(
                "PostgreSQL {version} is too old: version 13 or newer is required"
            ));
        }
        for (name, found, safe) in [
            ("fsync", fsync, ["on", "on"]),
            ("full_page_writes", full_page_writes, ["on", "on"]),
            (
                "synchronous_commit",
                synchronous_commit,
                ["on", "remote_apply"],
            ),
            ("server_encoding", encoding, ["UTF8", "UTF8"]),
        ] {
            if !safe.contains(&found.as_str()) {
                return Some(format!(
                    "PostgreSQL's {name} is `{found}`; it must be `{}`",
                    safe[0]
                ));
            }
        }
        (needs_standby && standbys.trim().is_empty()).then(|| {
            "PostgreSQL's synchronous_standby_names is empty: losing the leader would lose \
             acknowledged writes"
                .to_owned()
        })
    }
}
