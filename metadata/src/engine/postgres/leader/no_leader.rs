//! The reasons why no PostgreSQL leader can be used, as reported in the log, to clients and at
//! startup.

use super::{OFFLINE, isolation};
use crate::config::postgres_url;
use crate::engine::postgres::checks::pooler;
use crate::engine::servers::ConnectFailure;
use crate::error::OpenError;

/// Why no leader is available.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NoLeader {
    /// The error from the only server, or from the last of several.
    #[error(transparent)]
    Failed(sqlx::Error),
    /// The server's certificate was rejected. Replace it, or correct the address.
    #[error("{0}")]
    Certificate(String),
    /// The address leads to a connection pooler, and must be corrected.
    #[error("{}", pooler::UNSUPPORTED)]
    Pooler,
    /// The server refuses the functions that report its timeline. The operator must allow them, or
    /// correct `failover`.
    #[error(
        "PostgreSQL does not report its timeline ({0}), so Holdfast can't follow a failover to a standby safely. \
         If the service fails over on shared storage, as Aurora does, name one host and set [metadata] \
         failover = \"shared-storage\""
    )]
    NoTimeline(sqlx::Error),
    /// The server lacks what was committed on a later timeline.
    #[error(
        "PostgreSQL's leader is on timeline {found}, but this process has used timeline {used}, \
         so the server lacks acknowledged writes. Bring back the previous leader. If you \
         restored an older state on purpose, restart this process"
    )]
    OlderTimeline {
        /// The server's timeline.
        found: i64,
        /// The highest timeline that this process has used.
        used: i64,
    },
    /// No server responded in time.
    #[error("PostgreSQL is not responding")]
    Silent,
    /// Most servers do not respond.
    #[error("{}", isolation::CUT_OFF)]
    CutOff,
    /// All servers that responded are standbys.
    #[error("PostgreSQL has no leader: all reachable servers are standbys")]
    Standbys,
    /// Two servers claim to lead on the same timeline. One must be stopped.
    #[error("two PostgreSQL servers both claim to be the leader: stop one of them")]
    TwoLeaders,
    /// The servers have different system identifiers. The URL must be corrected.
    #[error("the URL names PostgreSQL servers that do not belong to the same replication cluster")]
    DifferentSystems,
    /// All servers were recreated since this process started.
    #[error(
        "PostgreSQL was replaced by another installation since this process started. If that has \
         Holdfast's data, restart this process"
    )]
    Replaced,
}

impl NoLeader {
    /// The reason for clients, which names no host or role.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Failed(error) => {
                ConnectFailure::of(error).map_or(OFFLINE, ConnectFailure::reason)
            }
            Self::Certificate(_) => ConnectFailure::Certificate.reason(),
            Self::Pooler => pooler::UNSUPPORTED,
            _ => OFFLINE,
        }
    }
}

impl From<sqlx::Error> for NoLeader {
    fn from(error: sqlx::Error) -> Self {
        if pooler::is_cause_of(&error) {
            return Self::Pooler;
        }
        postgres_url::explain_certificate(&error).map_or(Self::Failed(error), Self::Certificate)
    }
}

impl From<NoLeader> for OpenError {
    fn from(error: NoLeader) -> Self {
        match error {
            // Report this as temporary, because other processes soon shrink their connection pools.
            NoLeader::Failed(error)
                if ConnectFailure::of(&error) == Some(ConnectFailure::TooManyConnections) =>
            {
                Self::LeaderOffline(error.to_string())
            }
            NoLeader::Failed(error) => Self::Database(error),
            NoLeader::Silent | NoLeader::CutOff | NoLeader::Standbys => {
                Self::LeaderOffline(error.to_string())
            }
            error => Self::NoLeader(error.to_string()),
        }
    }
}
